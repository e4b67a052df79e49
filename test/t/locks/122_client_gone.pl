# A client that is gone does not keep its place: whatever its backend waits for, with the settings as
# they are, its connection ends within two seconds, and what it held or had asked for is free.
#
# This file runs alone: it checks those two seconds.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils;
use Time::HiRes qw(time);
use ZkTest;

use constant LIMIT => 2;

my $zk = coordinator(tick => 500, proxy => 1)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 30s');
is(sql($node, 'SHOW client_connection_check_interval'), 0, 'PostgreSQL by itself does not look');
my $holder = ZkTest::Session->new($node, name => 'holder');

sub is_gone
{
	my ($waiter, $what) = @_;
	my $backend = $waiter->backend;
	my $offset = -s $node->logfile;
	$waiter->kill_client;
	my $took = poll_until(sub { !kill 0, $backend });
	cmp_ok($took // 99, '<', LIMIT, "$what: its backend has ended");
	like(log_since($node, $offset), qr/FATAL:  08006: connection to client lost/, "$what: and says why");
	return;
}

# In a queue. Those who wait behind it are not held up, and it is granted nothing.
$holder->query(q{SELECT zk_lock_acquire('b'), zk_semaphore_acquire('pool', 1)});
foreach my $case (
	[ 'a wait for a lock', q{SELECT zk_lock_acquire('b')}, 'b' ],
	[ 'a wait for a lock of the transaction', q{BEGIN; SELECT zk_xact_lock_acquire('b')}, 'b' ],
	[ 'a wait without a snapshot', q{CALL zk_lock_wait('b')}, 'b' ],
	[ 'a wait for several locks', q{SELECT zk_locks_acquire(ARRAY['b', 'a'])}, 'b' ])
{
	my ($what, $sql, $lock) = @$case;
	my $waiter = ZkTest::Session->new($node, name => $what);
	$waiter->send($sql);
	ok(defined nodes_become($zk, $lock, 2), "$what: has a place in the queue");
	my $start = time;
	is_gone($waiter, $what);
	ok(defined nodes_become($zk, $lock, 1, LIMIT), "$what: its place is free");
	ok(defined nodes_become($zk, 'a', 0, LIMIT), "$what: and what it had been granted") if $what =~ /several/;
	cmp_ok(time - $start, '<', LIMIT + 0.5, "$what: in time");
}
{
	my $waiter = ZkTest::Session->new($node);
	$waiter->send(q{SELECT zk_semaphore_acquire('pool', 1)});
	ok(defined poll_until(sub { sql($node, q{SELECT count(*) FROM zk_locks WHERE name ~ '^pool' AND pid = } . $waiter->backend) eq '2' }),
		'a semaphore: waits for a lease, and has the turn');
	is_gone($waiter, 'a semaphore');
	ok(defined poll_until(sub { sql($node, q{SELECT count(*) FROM zk_locks WHERE name ~ '^pool'}) eq '1' }, LIMIT), 'a semaphore: nothing of it is left');
}

# Nobody answers: inquiries, a lock that nobody has, and the mark of a token that is presented.
# The token is above all that were given out when the worker last heard of the coordinator.
my $token = $holder->query(q{SELECT zk_lock_acquire('fenced')});
my %asking = (
	'a look at a queue' => q{SELECT * FROM zk_lock_queue('b')},
	'a lock that is taken away' => q{SELECT zk_lock_break('b', '20 s')},
	'a lock that is free' => q{SELECT zk_lock_acquire('free')},
	'a token that is presented' => 'SELECT zk_fence_check(\'fenced\', ' . ($token + 1_000_000_000) . ')',
);
# An inquiry gives up after two seconds: its client has to be gone within the first.
my $observer = ZkTest::Session->new($node);
$zk->proxy(1, 'freeze');
foreach my $what (sort keys %asking)
{
	my $session = ZkTest::Session->new($node, name => $what);
	$session->send($asking{$what});
	my $query = "SELECT wait_event_type || ' ' || state FROM pg_stat_activity WHERE pid = " . $session->backend;
	ok(defined poll_until(sub { $observer->query($query) eq 'Extension active' }), "$what: waits for $coordinator") or diag sql($node, $query);
	is_gone($session, $what);
}
$zk->proxy(1, 'pass');
$observer->quit;

# A client that is there is left alone, and one look a second is all that it costs.
SKIP:
{
	my ($strace) = grep { -x } map { "$_/strace" } split /:/, $ENV{PATH};
	skip 'no strace', 3 if !$strace || instrumented();
	wait_for_lease($node);
	my $waiter = ZkTest::Session->new($node);
	# PostgreSQL 19 logs long waits unless told otherwise
	$waiter->query('SET log_lock_waits = off');
	$waiter->send(q{SELECT zk_lock_acquire('b', timeout => '60 s')});
	ok(defined nodes_become($zk, 'b', 2), 'a client that is there waits');
	my $trace = PostgreSQL::Test::Utils::tempdir('strace') . '/calls';
	system 'timeout', '--signal=INT', '5', $strace, '-qq', '-o', $trace, '-p', $waiter->backend;
	my @calls = split /\n/, slurp_file($trace);
	# one to sleep, one to look, and what begins or ends with the trace
	cmp_ok(scalar @calls, '<=', 5 * 2 + 3, 'looking_after_the_client_takes_one_system_call_a_second') or diag join "\n", @calls;
	ok(!$waiter->answered, 'it waits on');
	$waiter->kill_client;
}

$holder->quit;
$node->stop;
done_testing();
