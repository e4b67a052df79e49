# Cost under many backends: zk_lock_blockers reads each queue once, and jobs that claim their ticks
# at the same time wait for each other without an error.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(proxy => 1)->start;
my $node = zk_server('a', $zk, conf => "max_connections = 220\nzklock.session_timeout = 40s");
my $observer = ZkTest::Session->new($node);
my @sessions = map { ZkTest::Session->new($node) } 1 .. 200;

# Returns the result of a query, and the number of requests that the worker sent meanwhile.
sub requests_of
{
	my ($query) = @_;
	my $published = sub {
		my $heartbeats = $observer->query('SELECT heartbeats FROM zk_session');
		poll_until(sub { $observer->query('SELECT heartbeats FROM zk_session') > $heartbeats }) // die 'no heartbeat';
		return $observer->query('SELECT requests FROM zk_session');
	};
	my $before = $published->();
	my $result = $observer->query($query);
	return ($result, $published->() - $before);
}

# 40 waiters for each of two locks. Deadlock detection is kept from sending requests of its own.
{
	my @waiters = @sessions[ 0 .. 79 ];
	my $holder = $sessions[-1];
	$holder->query(q{SELECT zk_locks_acquire('{hot0,hot1}')});
	foreach my $i (0 .. $#waiters)
	{
		$waiters[$i]->query(q{SET deadlock_timeout = '1h'});
		$waiters[$i]->send("SELECT zk_xact_lock_acquire('hot' || $i % 2, timeout => '5 min')");
	}
	defined nodes_become($zk, $_, 41) or die "the waiters of $_ do not queue" foreach qw(hot0 hot1);

	my $summary = 'SELECT count(*), count(DISTINCT pid), min(blocking_pid), max(blocking_pid) FROM zk_lock_blockers';
	my ($rows, $requests) = requests_of($summary);
	is($rows, join('|', 80, 80, ($holder->backend) x 2), 'zk_lock_blockers has one row for each waiter');

	# One read is a single request on etcd, and one more for each contender on ZooKeeper. The rest is for heartbeats.
	my $one_read = on_etcd() ? 1 : 42;
	cmp_ok($requests, '<=', 2 * $one_read + 30, 'it reads each queue once');
	($rows, $requests) = requests_of("$summary WHERE name = 'hot1'");
	is($rows, join('|', 40, 40, ($holder->backend) x 2), 'a condition on the name selects its waiters');
	cmp_ok($requests, '<=', $one_read + 30, 'and only that queue is read');
	is($observer->query(<<'END'), 80, 'each row describes its own waiter');
SELECT count(*) FROM zk_lock_blockers b JOIN zk_locks l USING (name, mode, pid, username, application)
END

	$holder->query('SELECT zk_lock_release_all()');
	is(scalar(grep { ($_->wait // '') =~ /^\d+$/ } @waiters), 80, 'all waiters get their lock');
}

# Sends a query in every session at once. Returns the results that do not match.
sub unexpected
{
	my ($format, $expected) = @_;
	$sessions[$_]->send(sprintf $format, $_) foreach 0 .. $#sessions;
	return join "\n", grep { !/$expected/ } map { $_->wait // 'no answer' } @sessions;
}

$zk->proxy(1, 'delay', 30);
is(unexpected(q{SELECT zk_tick_claim('job/%d', '2026-01-01', true)}, qr/^\d+$/), '', '200 jobs claim their ticks at once');
is(unexpected(q{SELECT zk_tick_done('job/%d')}, qr/^t$/), '', 'and finish them at once');

$zk->proxy(1, 'freeze');
is(unexpected(q{SELECT zk_tick_last('job/%d')}, qr/ERROR:  ZK003/), '', 'a silent coordinator fails the queued queries too');
$zk->proxy(1, 'pass');

$_->quit foreach $observer, @sessions;
$node->stop;
done_testing();
