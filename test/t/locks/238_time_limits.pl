# The documented limits of calls that get no response from the coordinator: a second for a try, two
# seconds for a query, and the timeout of a waiting acquire. The backend enforces them, whatever the
# fault is. Other files check the errors for each fault, and leave the times to this one.
#
# This file runs alone. Each limit has a margin for the statement itself.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 60s');
my $holder = ZkTest::Session->new($node);
my $token = $holder->query(q{SELECT zk_lock_acquire('held'), zk_semaphore_acquire('full', 1)}) =~ s/\|.*//r;

# Check that a call fails with this SQLSTATE in less than this many seconds.
sub fails_within
{
	my ($state, $call, $code, $seconds) = @_;
	my ($answer, $took) = timed_query($node, "SELECT $call");
	like($answer, qr/ERROR:  $code/, "$state: $call: the error");
	cmp_ok($took, '<', $seconds, "$state: $call: the time");
	return;
}

fails_within('taken', q{zk_lock_acquire('held', timeout => '700 ms')}, '55P03', 1.5);
fails_within('taken', q{zk_semaphore_acquire('full', 1, '500 ms')}, '55P03', 2);

foreach my $fault (qw(freeze_node kill_node))
{
	$zk->$fault(1);
	fails_within($fault, q{zk_lock_try_acquire('x')}, 'ZK003', 1.2);
	fails_within($fault, q{zk_lock_acquire('x', timeout => '1500 ms')}, 'ZK003', 1.9);
	fails_within($fault, q{zk_lock_queue('held')}, 'ZK003', 4);
	fails_within($fault, "zk_fence_check('r', $token + 1000)", 'ZK003', 4);
}

$node->stop('immediate');
done_testing();
