# A loss stops what pg_cancel_backend() stops, including programs that the statement has started.
# A loop that keeps catching the loss is ended, also when it rolls back in its handler.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkTest;

my $zk = coordinator(tick => 500, proxy => 1)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 4s');
my $directory = PostgreSQL::Test::Utils::tempdir('programs');
sql($node, <<'END');
CREATE TABLE work (what text);
CREATE TABLE checked (what text);
CREATE FUNCTION discard_row() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM FROM work; RETURN NULL; END $$;
CREATE TRIGGER discard_row BEFORE INSERT ON checked FOR EACH ROW EXECUTE FUNCTION discard_row();
CREATE EXTENSION file_fdw;
CREATE SERVER files FOREIGN DATA WRAPPER file_fdw;
END

# In each statement, @ is replaced by a command that records the process id of the program.
my %statements = (
	'COPY TO' => q{COPY (SELECT 1) TO PROGRAM '@; exec sleep 300'},
	'COPY FROM' => q{COPY work FROM PROGRAM '@; exec sleep 300'},
	'COPY TO, pipe full' => q{COPY (SELECT generate_series(1, 1000000)) TO PROGRAM '@; exec sleep 300'},
	'program that exits with 0' => q{COPY work FROM PROGRAM 'trap "exit 0" INT; @; while :; do sleep 1; done'},
	'trigger that runs statements' => q{COPY checked FROM PROGRAM '@; yes; exec sleep 300'},
	'WHEN OTHERS' =>
	  q{DO $$ BEGIN COPY (SELECT 1) TO PROGRAM '@; exec sleep 300'; EXCEPTION WHEN OTHERS THEN PERFORM pg_sleep(300); END $$},
	'file_fdw' => q{CREATE FOREIGN TABLE output_# (line text) SERVER files OPTIONS (program '@; exec sleep 300'); TABLE output_#});

my $number = 0;

# Start a statement under a lock, and wait until its program runs.
sub start_program
{
	my ($statement) = @_;
	my $lock = 'program' . ++$number;
	my $file = "$directory/$number";
	my $holder = ZkTest::Session->new($node);
	# the quotes keep a DO block from ending at the shell's process id
	$statement =~ s/\$\$/\$do\$/g;
	$statement =~ s/@/echo \$\$ >$file/;
	$statement =~ s/#/$number/g;
	$holder->query("BEGIN; SELECT zk_xact_lock_acquire('$lock'); INSERT INTO work VALUES ('x')");
	$holder->send($statement);
	poll_until(sub { -s $file }) // die "does not run: $statement";
	return { lock => $lock, holder => $holder, program => slurp_file($file) + 0 };
}

foreach my $fault ('node deleted', 'lapse')
{
	wait_for_full_lease($node);
	my %runs = map { ($_ => start_program($statements{$_})) } keys %statements;
	if ($fault eq 'lapse') { $zk->proxy(1, 'freeze'); }
	else { lose($zk, $_->{lock}) foreach values %runs; }
	foreach my $what (sort keys %runs)
	{
		my ($lock, $holder, $program) = @{ $runs{$what} }{qw(lock holder program)};
		ok(defined poll_until(sub { (process_state($program) // 'Z') =~ /^Z?$/ }), "$fault, $what: the program is stopped")
		  or kill 'KILL', $program;
		like($holder->wait // 'no answer', qr/ERROR:  ZK001: lock "$lock" is lost/, "$fault, $what: ZK001");
		is($holder->query('ROLLBACK; SELECT 1'), 1, "$fault, $what: the connection is usable");
		$holder->quit;
	}
	$zk->proxy(1, 'pass');
}
wait_for_full_lease($node);

# Without a loss, a program's failure is reported as it is.
like(ZkTest::Session->new($node)->query(q{SELECT zk_lock_acquire('kept'); COPY (SELECT 1) TO PROGRAM 'cat >/dev/null; exit 3'}),
	qr/ERROR:  38000: program /, 'a program that fails under a lock that is held');

# Each procedure repeats a statement and a commit, and rolls back after any error.
my %loops = (
	plperl => <<'END',
for (1 .. $_[1]) {
	eval { spi_exec_query($_[0]); spi_commit(); 1 } or spi_rollback();
	select undef, undef, undef, 0.05;
}
END
	plpython3u => <<'END');
import time
for _ in range(rounds):
    try:
        plpy.execute(statement)
        plpy.commit()
    except Exception:
        plpy.rollback()
    time.sleep(0.05)
END

foreach my $language (sort keys %loops)
{
  SKIP:
	{
		skip "$language is not installed", 6
		  unless sql($node, "SELECT count(*) FROM pg_available_extensions WHERE name = '$language'");
		sql($node, "CREATE EXTENSION $language; "
			  . "CREATE PROCEDURE retry_$language(statement text, rounds int) LANGUAGE $language AS \$\$\n$loops{$language}\$\$");
		foreach my $fault ('node deleted', 'lapse')
		{
			my $lock = "$language, $fault";
			my $holder = ZkTest::Session->new($node);
			wait_for_full_lease($node);
			$holder->query("SELECT zk_lock_acquire('$lock')");
			$holder->send("CALL retry_$language(\$\$INSERT INTO work VALUES ('$lock')\$\$, 10000)");
			poll_until(sub { rows($node, $lock) > 0 }) // die "$lock: the loop does not run";
			if ($fault eq 'lapse') { $zk->proxy(1, 'freeze'); }
			else { lose($zk, $lock); }
			like($holder->wait // 'no answer', qr/(?:FATAL|ERROR):  ZK001: .*lock "$lock" is lost/, "$lock: the loop is ended");
			$zk->proxy(1, 'pass');
			$holder->kill_client;
			ok(defined poll_until(sub { !kill 0, $holder->backend }), "$lock: the backend exits");
		}

		# The rollback releases a transaction-level lock, so the next round may acquire it again.
		my $lock = "$language again";
		my $holder = ZkTest::Session->new($node);
		wait_for_full_lease($node);
		my $blocker = ZkTest::Session->new($node);
		$blocker->query('SELECT pg_advisory_lock(1)');
		$holder->query("SELECT zk_lock_acquire('$language other')");
		$holder->send("CALL retry_$language(\$\$SELECT zk_xact_lock_acquire('$lock'); "
			  . "SELECT pg_advisory_xact_lock(1); INSERT INTO work VALUES ('$lock')\$\$, 40)");
		my $waits = sub { sql($node, q{SELECT max(virtualtransaction) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted}) };
		poll_until($waits) // die "$lock: does not wait";
		my $first = $waits->();
		lose($zk, $lock);
		poll_until(sub { my $now = $waits->(); $now && $now ne $first }) // die "$lock: does not try again";
		$blocker->quit;
		is($holder->wait, '', "$lock: a loop that acquires the lock again goes on");
		cmp_ok(rows($node, $lock), '>', 30, "$lock: and commits");
		$holder->quit;
	}
}

$node->stop;
done_testing();
