# A learner in zklock.hosts refuses every call. The worker moves on at once, and no request fails. The proxy
# gives the answer of etcd 3.6 and later, whatever version is behind it.

use strict;
use warnings;

use Test::More;
use ZkTest;

etcd_only('a learner among the members');

my $etcd = coordinator(nodes => 3, proxy => 1)->start;
# The worker leaves any failing member after T/4, which is longer than the waits below.
my $node = zk_server('a', $etcd, conf => 'zklock.session_timeout = 240s');
my ($holder, $waiter, $client) = map { ZkTest::Session->new($node) } 1 .. 3;
my $token = $holder->query(q{SELECT zk_lock_acquire('kept')});

sub refusals { my ($member) = @_; return ($etcd->proxy($member, 'status') =~ /fired=(\d+)/)[0]; }

move_to($etcd, $node, 1);
my $foreign = hold_lock($etcd, 'wanted', 'another client');
$waiter->send(q{SELECT zk_lock_acquire('wanted')});
nodes_become($etcd, 'wanted', 2) // die 'no waiter';
$etcd->proxy(2, 'learner');
$etcd->proxy(1, 'cut');
ok(defined poll_until(sub { refusals(2) > 0 }), 'the worker reaches the learner');
ok(defined poll_until(sub { ($etcd->node_of(worker_of($node)) // 0) == 3 }), 'and moves on to the next member');
$foreign->release;
like($waiter->wait, qr/^\d+$/, 'a wait that was in progress ends with the lock');
$etcd->proxy(2, 'pass');

# Each kind of request is the first that the learner refuses.
foreach my $query (q{SELECT zk_lock_acquire('new')}, q{SELECT zk_lock_try_acquire('tried')}, q{SELECT count(*) FROM zk_lock_queue('kept')})
{
	my $member = $etcd->node_of(worker_of($node));
	my $before = refusals($member);
	$etcd->proxy($member, 'learner');
	like($client->query($query), qr/^\d+$/, "succeeds: $query");
	cmp_ok(refusals($member), '>', $before, 'after a refusal');
	$etcd->proxy($member, 'pass');
}
is($holder->query(q{SELECT zk_fencing_token('kept')}), $token, 'the held lock is kept');

$_->quit foreach $holder, $waiter, $client;
$node->stop;
done_testing();
