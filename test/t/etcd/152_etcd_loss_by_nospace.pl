# After a change of leader a full database refuses the next lease, and the locks are lost. The log names that cause.

use strict;
use warnings;

use Test::More;
use ZkTest;

etcd_only('a loss because the database is full');

my $etcd = coordinator(nodes => 3)->start;
my $node = zk_server('a', $etcd, conf => 'zklock.session_timeout = 8s');
my $session = ZkTest::Session->new($node);
$session->query(q{SELECT zk_lock_acquire('deleted'), zk_lock_acquire('expired')});
$etcd->v3_ok('maintenance/alarm', { action => 'ACTIVATE', alarm => 'NOSPACE', memberID => $etcd->status(1)->{header}{member_id} });

lose($etcd, 'deleted', $node);
ok(defined poll_until(sub { log_since($node, 0) =~ /lock "deleted" of process \d+ is lost\n.*Its node was deleted/ }),
	'a key that is deleted while the database is full is logged as deleted');
$session->query(q{SELECT zk_lock_release('deleted')});

my $offset = -s $node->logfile;
$etcd->move_leader(($etcd->followers)[0]);
ok(defined wait_for_loss($node, 'expired'), 'after a change of leader the other lock is lost');
ok(defined poll_until(sub { log_since($node, $offset) =~ /lock "expired" of process \d+ is lost\n.*DETAIL: .*full \(NOSPACE\)/ }),
	'the loss is logged with its cause');
like($session->query('SELECT 1'), qr/ZK001: .*The etcd session ended/s, 'the holder is not told that its key was deleted');
$etcd->disarm;
wait_for_lease($node);
my $log = log_since($node, $offset);
is(scalar(() = $log =~ /could not replace the lease, because etcd's database is full/g), 1, 'the log announced the loss once');
like($log, qr/session \S+ ended.*\n.*DETAIL: .*full \(NOSPACE\)/, 'the end of the session has the same cause');
unlike($log, qr/was deleted/, 'nothing is said to have been deleted');

$session->quit;
$node->stop;
done_testing();
