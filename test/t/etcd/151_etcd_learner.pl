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

# The member that the worker uses, or 0. Its sockets do not tell, because it also surveys the other members.
sub member_in_use
{
	my ($port) = sql($node, 'SELECT coordinator_server FROM zk_session') =~ /(:\d+)$/ or return 0;
	return (grep { $etcd->hosts($_) =~ /$port$/ } $etcd->all)[0];
}

# Turn the member in use into a learner, and run the query. Return its result, and whether the learner refused a call.
sub query_learner
{
	my ($query) = @_;
	my $member;
	poll_until(sub { $member = member_in_use() }) // die 'the worker is not connected';
	my $before = refusals($member);
	$etcd->proxy($member, 'learner');
	my $result = $client->query($query);
	my $was_refused = refusals($member) > $before;
	$etcd->proxy($member, 'pass');
	return ($result, $was_refused);
}

shut_out($etcd, 2, 3);
poll_until(sub { member_in_use() == 1 }) // die 'the worker does not move to member 1';
$etcd->proxy($_, 'accept') foreach 2, 3;
my $foreign = hold_lock($etcd, 'wanted', 'another client');
$waiter->send(q{SELECT zk_lock_acquire('wanted')});
nodes_become($etcd, 'wanted', 2) // die 'no waiter';
$etcd->proxy(2, 'learner');
$etcd->proxy(1, 'cut');
ok(defined poll_until(sub { refusals(2) > 0 }), 'the worker reaches the learner');
ok(defined poll_until(sub { member_in_use() == 3 }), 'and moves on to the next member');
$foreign->release;
like($waiter->wait, qr/^\d+$/, 'a wait that was in progress ends with the lock');
$etcd->proxy(2, 'pass');

# Each kind of request is the first that the learner refuses. A try has 0.9 s and a query 2 s, which a busy
# machine can exceed while the worker reconnects. That error allows another attempt; any other fails the test.
foreach my $query (q{SELECT zk_lock_acquire('new ' || random())}, q{SELECT zk_lock_try_acquire('tried ' || random())},
	q{SELECT count(*) FROM zk_lock_queue('kept')})
{
	my ($result, $was_refused);
	poll_until(
		sub {
			($result, $was_refused) = query_learner($query);
			return $result =~ /^\d+$/ ? $was_refused : $result !~ /ZK003: .* within (?:900|2000) ms/;
		});
	like($result, qr/^\d+$/, "succeeds: $query");
	ok($was_refused, 'after a refusal');
}
is($holder->query(q{SELECT zk_fencing_token('kept')}), $token, 'the held lock is kept');

$_->quit foreach $holder, $waiter, $client;
$node->stop;
done_testing();
