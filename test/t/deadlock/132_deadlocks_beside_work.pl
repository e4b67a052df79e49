# What looking for deadlocks does to others: nothing. Work that takes its locks in one order has none;
# work that takes them in any order goes on, since each deadlock ends; those who wait and hold nothing
# send nothing; and when a process stands still in PostgreSQL's lock manager, waits still end on time, and
# whoever needs nothing of that process commits.
#
# ZKLOCK_SECONDS (default 10) is how long each kind of work goes on.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use PostgreSQL::Test::Utils;
use ZkTest;

my $seconds = $ENV{ZKLOCK_SECONDS} // 10;
my $zk = coordinator(tick => 500)->start;
my $conf = "deadlock_timeout = 100ms\nlog_lock_waits = on";
my @nodes = map { zk_server($_, $zk, conf => $conf) } qw(a b);
my $library = shared_library('lockmanager');
sql($_, <<"END") foreach @nodes;
CREATE TABLE work (i int PRIMARY KEY, n int);
INSERT INTO work SELECT i, 0 FROM generate_series(1, 20) i;
CREATE TABLE done (i int);
CREATE FUNCTION stand_in_lock_manager(int, text) RETURNS void LANGUAGE C AS '$library';
CREATE FUNCTION job(ordered boolean) RETURNS void LANGUAGE plpgsql AS \$\$
DECLARE
	r record;
BEGIN
	FOR r IN SELECT i, random() < 0.3 AS reads FROM generate_series(1, 8) i WHERE random() < 0.5
		ORDER BY CASE WHEN ordered THEN i ELSE random() END
	LOOP
		IF r.i % 2 = 0 THEN
			PERFORM FROM work WHERE i = r.i FOR UPDATE;
		ELSE
			PERFORM zk_xact_lock_acquire('r' || r.i, CASE WHEN r.reads THEN 'read' ELSE 'write' END, '50 s');
		END IF;
		PERFORM pg_sleep(random() * 0.03);
	END LOOP;
END \$\$;
END

# Run it on all servers at the same time: how often each of these stands in their logs.
sub work
{
	my ($ordered) = @_;
	my $file = PostgreSQL::Test::Utils::tempdir('work') . '/job.sql';
	append_to_file($file, "SELECT job($ordered);\n");
	my %from = map { $_->name => -s $_->logfile } @nodes;
	my @pids = map {
		my $node = $_;
		my $pid = fork // die "fork: $!";
		if ($pid == 0)
		{
			open STDOUT, '>', '/dev/null';
			open STDERR, '>', '/dev/null';
			exec 'pgbench', '-n', '-c', 6, '-T', $seconds, '-f', $file, $node->connstr('postgres') or POSIX::_exit(127);
		}
		$pid;
	} @nodes;
	my @ends = map { waitpid $_, 0; $? } @pids;
	my %count = (ends => "@ends");
	foreach my $node (@nodes)
	{
		my $log = log_since($node, $from{ $node->name });
		foreach my $what ('40P01', '55P03', 'still waiting for lock') { $count{$what} += () = $log =~ /$what/g; }
	}
	return \%count;
}

{
	my $count = work('true');
	is($count->{ends}, '0 0', 'work in one order');
	cmp_ok($count->{'still waiting for lock'}, '>', 0, 'in which waits are long enough to look for deadlocks');
	is($count->{'40P01'}, 0, 'no_deadlock_where_there_is_none');
	$count = work('false');
	is($count->{ends}, '0 0', 'work in any order');
	cmp_ok($count->{'40P01'}, '>', 0, 'has deadlocks');
	is($count->{'55P03'}, 0, 'of which none is left to the timeout');
	note explain $count;
	is(nodes_left($zk, $PostgreSQL::Test::Utils::timeout_default), 0, 'no lock is left');
	ok(defined poll_until(sub { !$zk->ls(ROOT . '/.zklock/waits') }), 'nor anything that was told');
}

# Those who wait and hold nothing
my $holder = ZkTest::Session->new($nodes[1]);
$holder->query(q{SELECT zk_lock_acquire('x')});
{
	my @waiters = map { ZkTest::Session->new($nodes[0]) } 1 .. 10;
	$_->send(q{SELECT zk_lock_acquire('x', timeout => '60 s')}) foreach @waiters;
	poll_until(sub { sql($nodes[0], q{SELECT count(*) FROM zk_locks WHERE ahead > 0}) eq '10' }) // die 'they do not wait';
	my $told = 0;
	poll_until(sub { $told = $zk->ls(ROOT . '/.zklock/waits'); $told > 0 }, 2);
	is($told, 0, 'whoever holds nothing tells nothing');
	$_->kill_client foreach @waiters;
	sql($nodes[0], q{SELECT pg_terminate_backend(pid) FROM zk_locks});
}

# A process stands still in the lock manager. Each transaction that writes needs one of 16 parts of it.
{
	my $file = PostgreSQL::Test::Utils::tempdir('stand') . '/still';
	my ($still, $waiter) = map { ZkTest::Session->new($nodes[0]) } 1, 2;
	my @writers = map { ZkTest::Session->new($nodes[0]) } 1 .. 20;
	$_->query('INSERT INTO done VALUES (0)') foreach @writers;
	$waiter->query(q{SELECT zk_lock_acquire('own')});
	$still->send("SELECT stand_in_lock_manager(0, '$file')");
	poll_until(sub { -e $file }) // die 'does not stand there';
	$waiter->send(q{SELECT zk_lock_acquire('x', timeout => '2 s')});
	$_->send('INSERT INTO done VALUES (1)') foreach @writers;
	my $answer = $waiter->wait;
	poll_until(sub { 10 <= grep { $_->answered } @writers });
	my $written = grep { $_->answered } @writers;
	unlink $file;
	like($answer // 'none', qr/55P03/, 'the timeout ends a wait');
	cmp_ok($written, '>=', 10, 'and most of those who write have committed');
	$_->wait // die 'does not go on' foreach $still, @writers;
}

done_testing();
