# BenchInstructions - count the instructions of statements that use no lock, and of a locked transaction.
#
# A server in single-user mode runs under callgrind, so the count does not depend on the load of the
# machine. Callgrind writes a profile whenever pg_backend_pid() is called, which separates the
# measured statements from the start of the server and from the warm-up.
#
# Copyright (c) 2026, zklock developers

package BenchInstructions;

use strict;
use warnings;

use Exporter 'import';
use BenchServer;

our @EXPORT_OK = qw(count_instructions count_locked_transaction statement_names STATEMENTS);

# How often each statement is counted.
use constant STATEMENTS => 1000;

my $work = $ENV{ZKLOCK_WORK};
my $marker = "SELECT pg_backend_pid()\n";
# These functions are not counted. The first flushes once a second, so its work depends on the load. That of the
# others depends on the layout of the heap, and varies by 250 instructions with the server's directory alone.
my @uncounted = ((map { "--toggle-collect=$_" } qw(pgstat_report_stat malloc free)), '--collect-atstart=yes');
my $setup = <<'END';
CREATE TABLE t (id int PRIMARY KEY, n int)
INSERT INTO t SELECT i, 0 FROM generate_series(1, 10000) i
VACUUM ANALYZE t
END
my $prepare = <<'END';
PREPARE lookup(int) AS SELECT n FROM t WHERE id = $1
PREPARE change(int) AS UPDATE t SET n = n + 1 WHERE id = $1
END
my @statements = (
	[ 'Prepared index lookup', 'EXECUTE lookup(%d)' ],
	[ 'Prepared update of one row', 'EXECUTE change(%d)' ],
	[ '`SELECT` of a constant', 'SELECT %d' ]);

# Return the names of the statements, in the order of the pages.
sub statement_names { return map { $_->[0] } @statements; }

# Run a command with the given text as its standard input. In single-user mode an SQL error does not
# change the exit status, so the log is checked.
sub run_single
{
	my ($sql, @command) = @_;
	my $file = "$work/tmp/single.sql";
	open my $out, '>', $file or die "$file: $!";
	print {$out} $sql;
	close $out or die "$file: $!";
	BenchServer::command('sh', '-c', 'exec "$@" <"$0"', $file, @command);
	die "a counted statement failed: $1\n" if BenchServer::slurp("$work/tmp/command.log") =~ /\b(ERROR: .*)/;
	return;
}

# count_instructions($bin, $preloaded): return { name => instructions per statement }. $bin is the
# directory of PostgreSQL's programs, or undef for those in PATH.
sub count_instructions
{
	my ($bin, $preloaded) = @_;
	my ($template, $data, $profile) = map { "$work/single-$_" } qw(template data profile);
	my @postgres = (($bin ? "$bin/" : '') . 'postgres', '--single', '-F');
	if (!-d $template)
	{
		BenchServer::command('initdb', '-N', '-D', $template, '-E', 'UTF8', '--locale=C');
		run_single($setup, @postgres, '-D', $template, 'postgres');
	}
	BenchServer::command('cp', '-a', $template, $data);
	unlink glob "$profile*";

	# Profiles 1 and 2 are the start and the warm-up, 3 is the marker alone, and the statements follow.
	my $repeat = sub {
		my ($statement, $count) = @_;
		return join '', map { sprintf "$statement->[1]\n", 1000 + $_ } 1 .. $count;
	};
	my $sql = join '', $prepare, $marker, (map { $repeat->($_, 20) } @statements), $marker, $marker,
	  map { $repeat->($_, STATEMENTS) . $marker } @statements;
	run_single($sql, 'valgrind', '--tool=callgrind', '--dump-before=pg_backend_pid', "--callgrind-out-file=$profile",
		@uncounted, @postgres, '-D', $data, '-c', 'shared_preload_libraries=' . ($preloaded ? 'zklock' : ''), 'postgres');
	BenchServer::command('rm', '-rf', $data);

	my ($empty, @totals) = map { BenchServer::slurp("$profile.$_") =~ /^totals: (\d+)/m ? $1 : die "callgrind wrote no profile $_\n" }
	  3 .. 3 + @statements;
	die "the library did not run\n" if $preloaded && BenchServer::slurp("$profile.4") !~ /zklock\.so/;
	return { map { $statements[$_][0] => ($totals[$_] - $empty) / STATEMENTS } 0 .. $#statements };
}

# count_locked_transaction($bin, $coordinator): return the backend's instructions for a transaction that acquires a
# lock and inserts a guarded row. It needs a worker, so the whole server runs under callgrind.
sub count_locked_transaction
{
	my ($bin, $coordinator) = @_;
	my ($program, $profile) = map { "$work/locked-$_" } qw(postgres profile);
	open my $out, '>', $program or die "$program: $!";
	print {$out} "#!/bin/sh\nexec valgrind --tool=callgrind --dump-before=pg_backend_pid --callgrind-out-file=$profile.%p ",
	  "@uncounted ", ($bin ? "$bin/" : ''), qq{postgres "\$@"\n};
	close $out or die "$program: $!";
	chmod 0755, $program;

	my $server = BenchServer->new('locked', coordinator => $coordinator, bin => $bin, program => $program, conf => "fsync = off\nautovacuum = off");
	$server->query(q{CREATE TABLE t (n int); CREATE TRIGGER guard BEFORE INSERT ON t EXECUTE FUNCTION zk_fence_guard('x')});
	my $pid;
	foreach my $count (20, STATEMENTS)
	{
		$server->query(q{BEGIN; SELECT zk_xact_lock_acquire('x'); INSERT INTO t VALUES (1); COMMIT}) foreach 1 .. $count;
		$pid = $server->query('SELECT pg_backend_pid()');
	}
	$server->stop;
	my ($total) = BenchServer::slurp("$profile.$pid.2") =~ /^totals: (\d+)/m or die "callgrind wrote no profile\n";
	unlink glob "$profile*";
	return $total / STATEMENTS;
}

1;
