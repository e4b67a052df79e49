# The lease counts from the requests of heartbeats and handshakes, so slow replies shorten it. A slow machine
# only shortens it further.

use strict;
use warnings;

use List::Util qw(max);
use Test::More;
use ZkTest;

zookeeper_only('etcd has another rule for its lease');

# T less epsilon is 18 s, and half a tick is 1 s; see src/zookeeper/lease.h.
my $zk = coordinator(tick => 2000, proxy => 1)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 20s');
my $observer = ZkTest::Session->new($node);

sub session { my ($column) = @_; return $observer->query("SELECT $column FROM zk_session"); }

# Returns the longest rest of the lease, in seconds, until so many more heartbeats are answered.
sub longest_lease
{
	my ($heartbeats) = @_;
	my $until = session('heartbeats') + $heartbeats;
	my $longest = 0;
	poll_until(
		sub {
			my ($seconds, $count) = split /\|/, session('extract(epoch FROM lease_left), heartbeats');
			$longest = max($longest, $seconds || 0);
			return $count >= $until;
		}) // die 'no heartbeat is answered';
	return $longest;
}

# The chain has four round trips of a second each, and half a tick. That leaves 13 s. A new connection
# begins with more, so the measurement is repeated if the worker has connected meanwhile.
$zk->proxy(1, 'delay', 500);
my $longest;
foreach (1 .. SURVIVAL_ATTEMPTS)
{
	my $offset = -s $node->logfile;
	longest_lease(12);

	# Pauses of the machine can use up the whole lease for a while.
	poll_until(sub { ($longest = longest_lease(6)) > 0 });
	last if log_since($node, $offset) !~ /trying the next server|connecting again/;
	diag 'the worker has left a silent connection, so the measurement is repeated';
}
cmp_ok($longest, '<', 14, 'the lease lacks the time of the replies');
cmp_ok($longest, '>', 0, 'and is current');

# The handshake and the first heartbeat take 0.3 s each. That leaves 17.4 s.
$zk->proxy(1, 'delay', 150);
my @after_handshake;
foreach (1 .. 3)
{
	$zk->proxy(1, 'cut');
	push @after_handshake, longest_lease(4);
}
cmp_ok(max(@after_handshake), '<', 17.45, 'after a reconnection, the lease lacks the time of the handshake');
cmp_ok(session('connects'), '>=', 4, 'the worker has reconnected each time');
note "$longest s after heartbeats, @after_handshake s after handshakes";

$observer->quit;
$node->stop;
done_testing();
