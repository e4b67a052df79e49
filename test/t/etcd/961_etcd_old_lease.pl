# The session ends while a commit waits for a standby. Its etcd lease, and with it the lock's key, stay until
# the deadline on which that commit has relied.

use strict;
use warnings;

use Test::More;
use ZkTest;

etcd_only('an etcd lease can outlast its session');

my $etcd = coordinator()->start;
my $node = zk_server('a', $etcd, conf => <<'END');
zklock.session_timeout = 60s
synchronous_standby_names = 'absent'
synchronous_commit = local
wal_level = replica
max_wal_senders = 1
END
my ($holder, $next) = map { ZkTest::Session->new($node) } 1, 2;
like($holder->query(q{CREATE TABLE work (); SELECT zk_lock_acquire('x')}), qr/^\d+$/, 'the lock is granted');
my @keys = contenders($etcd, 'x');
$holder->send('SET synchronous_commit = on; INSERT INTO work DEFAULT VALUES');
poll_until(sub { sql($node, q{SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'}) })
  // die 'the commit does not wait';

$etcd->delete(ROOT . '/.zklock/' . members($etcd, 'a'));
wait_for_loss($node, 'x') // die 'the session does not end';
wait_for_lease($node);

# A busy machine can use up the second before etcd has said that the lock is taken.
my $answer;
poll_until(sub { ($answer = $next->query(q{SELECT zk_lock_acquire('x', timeout => '1 s')})) !~ /ERROR:  ZK003/ });
like($answer, qr/ERROR:  55P03/, 'the lock is not granted before the deadline');
is((queue($etcd, 'x'))[0], $keys[0], 'the key of the committing holder is still there');
ok(!$holder->answered, 'and its commit still waits');

$node->stop('immediate');
done_testing();
