# The parent of zklock.root is closed, as on a shared ensemble. That is no trouble while the root exists.
# test/unit/test_ensemble.c has the requests whose directories are removed meanwhile.

use strict;
use warnings;

use Test::More;
use ZkSecureTest;
use ZkTest;

zookeeper_only('ACLs of ZooKeeper');

my $zk = coordinator(tick => 500)->start;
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

restart_with($node, "zklock.root = '/apps/missing'");
refuses($node, qr/^ZooKeeper does not permit creating zklock\.root/, 'a root that cannot be created');

$node->stop;
done_testing();
