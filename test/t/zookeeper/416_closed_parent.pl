# The parent of zklock.root is closed, as on a shared ensemble. That is no trouble while the root exists.
# A closed directory below the root survives the requests that it refuses.
# test/unit/test_ensemble.c has the requests whose directories are removed meanwhile.

use strict;
use warnings;

use Test::More;
use ZkSecureTest;
use ZkTest;

zookeeper_only('ACLs of ZooKeeper');

my $zk = coordinator(tick => 500, proxy => 1)->start;
$zk->create($_, '') foreach '/apps', '/apps/zklock';
$zk->zkcli_sh('setAcl', '/apps', 'world:anyone:r');
my $node = zk_server('a', $zk, conf => "zklock.root = '/apps/zklock'\nzklock.session_timeout = 30s\ninclude_if_exists = 'changes.conf'");
like(sql($node, q{SELECT zk_lock_acquire('new/directory')}), qr/^\d+$/, 'a lock in a new directory is granted');

# The worker creates its member node and all its parents again. No new lease clears the trouble then.
my ($member) = grep { /^a-/ } $zk->ls('/apps/zklock/.zklock');
$zk->delete("/apps/zklock/.zklock/$member");
ok(eventually(sub { defined $zk->get("/apps/zklock/.zklock/$member") }), 'the member node is back');
my $heartbeats = session_field($node, 'heartbeats');
eventually(sub { session_field($node, 'heartbeats') > $heartbeats }) or die 'there are no heartbeats';
is(session_field($node, 'trouble'), '', 'the refusal to create the root again is no trouble');

# The worker looks after unused directories once a second.
sub stays_closed
{
	my ($name, $answer) = @_;
	like($answer, qr/ERROR:  42501/, "$name: the request is refused");
	sleep 3;
	return like((timed_query($node, "SELECT zk_lock_acquire('$name/run')"))[0], qr/42501/, "$name: so is the next one");
}

my $session = ZkTest::Session->new($node);
foreach my $name (qw(answered lost adopted))
{
	$zk->create("/apps/zklock/$name", '');
	$zk->zkcli_sh('setAcl', "/apps/zklock/$name", 'world:anyone:r');
}
stays_closed('answered', $session->query(q{SELECT zk_lock_acquire('answered/run')}));

$zk->proxy(1, 'lose_reply', 19);
stays_closed('lost', $session->query(q{SELECT zk_lock_acquire('lost/run')}));

$zk->proxy(1, 'drop_replies');
$session->send(q{SELECT zk_lock_acquire('adopted/run')});
session_becomes($node, 'locks_used = 1 AND requests_in_flight > 1', 't', 'a request is under way');
kill 'TERM', worker_of($node);
$zk->proxy(1, $_) foreach qw(cut pass);
stays_closed('adopted', $session->wait);
$session->quit;

restart_with($node, "zklock.root = '/apps/missing'");
refuses($node, qr/^ZooKeeper does not permit creating zklock\.root/, 'a root that cannot be created');

$node->stop;
done_testing();
