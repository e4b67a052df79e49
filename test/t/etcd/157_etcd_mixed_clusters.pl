# zklock.hosts names members of different etcd clusters. Servers with the same list must not lock in
# different ones.

use strict;
use warnings;

use Test::More;
use ZkTest;

etcd_only('cluster ids of etcd');

my $etcd = coordinator(nodes => 3, proxy => 1)->start;
my $stray = coordinator(etcd => { name => 'stray' })->start;
my $node = zk_server('a', $etcd, conf => 'zklock.session_timeout = 6s');

sub set_hosts
{
	my (@lists) = @_;
	my $hosts = join ',', @lists;
	$node->append_conf('postgresql.conf', "zklock.hosts = '$hosts'");
	return;
}

# No majority.
set_hosts($etcd->hosts(1), $stray->hosts);
$node->restart;
my $offset = -s $node->logfile;
session_becomes($node, 'trouble', qr/different etcd clusters, and none has a majority: \S+ is in \w+, \S+ is in/,
	'two clusters: zk_session names them');
like((timed_query($node, q{SELECT zk_lock_acquire('job', timeout => '3 s')}))[0], qr/ZK003: .*different etcd clusters/s, 'no lock is granted, and the error says why');
is(members($etcd) . members($stray), '', 'no session has begun in either');
cmp_ok(scalar(() = log_since($node, $offset) =~ /zklock: no lock is granted/g), '<=', 1, 'repeated surveys are not logged');
like(log_since($node, 0), qr/zklock: no lock is granted, because zklock.hosts names members of different/, 'the first one is');

# A majority, with the stray member first in the list.
set_hosts($stray->hosts, $etcd->hosts(1, 2));
$node->reload;
wait_for_lease($node);
my $holder = ZkTest::Session->new($node);
my $token = $holder->query(q{SELECT zk_lock_acquire('job')});
is(scalar contenders($etcd, 'job'), 1, 'after a reload the lock is taken in the cluster of the majority');
ok(defined poll_until(sub { log_since($node, $offset) =~ /members of another etcd cluster, which are not used/ }), 'the log names the stray member');

move_to($etcd, $node, $_) foreach 2, 1;
is($holder->query(q{SELECT zk_fencing_token('job')}), $token, 'a failover skips the stray member and keeps the lock');

shut_out($etcd, 1, 2);
ok(defined poll_until(sub { sql($node, q{SELECT coalesce(lease_left, '0') = '0' FROM zk_session}) eq 't' }), 'only the stray member can be reached: the lease lapses');
is(members($stray), '', 'and the server does not move there');
$holder->quit;

# The cluster is rebuilt at the same addresses, with another id.
$etcd->kill_all;
$etcd->empty_node($_) foreach $etcd->all;
$etcd->{name} = 'rebuilt';
$etcd->start_all;
$etcd->proxy($_, 'accept') foreach 1, 2;
wait_for_lease($node);
like(log_since($node, $offset), qr/A different etcd cluster is responding/, 'a rebuilt cluster ends the session without a reload');
isnt(members($etcd, 'a'), '', 'and has the next one');

# A reload introduces a conflict.
$holder = ZkTest::Session->new($node);
$holder->query(q{SELECT zk_lock_acquire('job')});
set_hosts($etcd->hosts(1), $stray->hosts);
$node->reload;
session_becomes($node, 'trouble', qr/none has a majority/, 'a conflict that a reload introduces is found');
like((timed_query($node, q{SELECT zk_lock_acquire('other', timeout => '1 s')}))[0], qr/ZK003/, 'and stops the grants of a running session');
$holder->quit;

# The question needs no login, and a silent member delays the start without preventing it.
$stray->enable_auth('root');
$node->restart;
session_becomes($node, 'trouble', qr/none has a majority/, 'a member that demands a login has a vote');
$stray->freeze_node(1);
ok(eval { wait_for_lease($node); 1 }, 'answers that agree decide when the other member is silent') or diag $@;
$stray->thaw_node(1);

$node->stop('immediate');
done_testing();
