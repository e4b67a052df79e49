# Whoever waits in a long queue of etcd asks for the one before it, not for all of them; and a server asks from time to time
# how long the queue is, once for all of its backends that wait there.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use ZkTest;

etcd_only('what a look at a queue costs: ZooKeeper has one kind of look');

use constant {
	STRANGERS => 2000,
	WAITERS => 20,
	LIST => 2000 * 40,    # bytes of their keys, at least
};

my $etcd = coordinator()->start;
my $node = zk_server('a', $etcd);
my $directory = lock_directory('long');

# Keys of others, in their order.
foreach my $hundred (0 .. STRANGERS / 100 - 1)
{
	$etcd->txn([], [ map { EtcdCli::put_op(sprintf('%s/stranger-%05d', $directory, $hundred * 100 + $_), '') } 0 .. 99 ]);
}

# So many bytes of answers has etcd sent.
sub sent
{
	return $etcd->metric(1, 'etcd_network_client_grpc_sent_bytes_total') || die 'there are no metrics';
}

sub ahead { return sql($node, q{SELECT string_agg(ahead::text, ' ' ORDER BY ahead) FROM zk_locks WHERE name = 'long'}); }
sub expected { my ($strangers) = @_; return join ' ', map { $strangers + $_ } 0 .. WAITERS - 1; }

# One after the other, so that it is known how many each has before it.
my ($observer, @waiters) = map { ZkTest::Session->new($node) } 0 .. WAITERS;
my $before = sent();
foreach my $n (0 .. WAITERS - 1)
{
	$waiters[$n]->send(q{SELECT zk_lock_acquire('long')});
	poll_until(sub { $observer->query(q{SELECT count(*) FROM zk_locks WHERE name = 'long' AND ahead IS NOT NULL}) > $n }) // die 'no waiter';
}
my $cost = sent() - $before;
is(ahead(), expected(STRANGERS), 'each knows how many are before it');
# their first look may meet the one that counts for all
cmp_ok($cost, '<', 3 * LIST, WAITERS . " waiters have come to a queue of @{[ STRANGERS ]}, for $cost bytes");

# Half of them leave, without anybody who waits for one of these.
$etcd->v3_ok('kv/deleterange', { key => EtcdCli::b64("$directory/stranger-00000"), range_end => EtcdCli::b64(sprintf '%s/stranger-%05d', $directory, STRANGERS / 2) });
$before = sent();
ok(defined poll_until(sub { ahead() eq expected(STRANGERS / 2) }), 'half of them leave: all who wait see that') or diag ahead();
$cost = sent() - $before;
cmp_ok($cost, '<', 3 * LIST, "for $cost bytes");

# All others: the first waiter has the lock, then the next.
$etcd->v3_ok('kv/deleterange', { key => EtcdCli::b64("$directory/stranger-"), range_end => EtcdCli::b64("$directory/stranger.") });
my $served = 0;
foreach my $waiter (@waiters)
{
	last unless ($waiter->wait(BEFORE_RECHECK) // 'nothing') =~ /^\d+$/ && !grep { $_->answered } @waiters[ $served + 1 .. $#waiters ];
	$waiter->query(q{SELECT zk_lock_release('long')});
	$served++;
}
is($served, WAITERS, 'the others leave: all who wait have the lock in turn, each alone');

$_->quit foreach $observer, @waiters;
$node->stop;
done_testing();
