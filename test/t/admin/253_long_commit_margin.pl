# An error that is due to zklock.commit_margin names it, and does not blame the coordinator.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 30s');
my $session = ZkTest::Session->new($node);
my $named = qr/ZK003: .* shorter than zklock\.commit_margin\n.* is 60000 ms\.\nHINT:  Lower/;

# The margin is reported only for a lock that the coordinator has granted within the timeout.
$session->query(q{SET zklock.commit_margin = '60s'});
like($session->query($_), qr/ERROR:  $named/, $_)
  foreach (q{SELECT zk_lock_try_acquire('a')}, q{SELECT zk_locks_acquire(ARRAY['b', 'c'], timeout => '2 s')},
	q{SELECT zk_semaphore_acquire('s', 2, timeout => '2 s')});
like($session->query(q{SELECT zk_lock_acquire('d', timeout => '4 s')}), qr/NOTICE:  $named.*ERROR:  $named/s,
	'a long wait gets a notice');

$session->query(q{RESET zklock.commit_margin});
$session->query(q{BEGIN; CREATE TABLE t (); SELECT zk_xact_lock_acquire('e'); SET LOCAL zklock.commit_margin = '60s'});
like($session->query('COMMIT'), qr/ZK001: .*zklock\.commit_margin is 60000 ms/s, 'a refused commit names it');

$node->stop('immediate');
done_testing();
