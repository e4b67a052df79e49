# Separate etcd clusters can have the same cluster ID. They count as different clusters.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils;
use ZkTest;

etcd_only('cluster ids of etcd');

my $timeout = $PostgreSQL::Test::Utils::timeout_default;

# The ID depends only on the peer URL and the token.
my @defaults = ('--initial-advertise-peer-urls' => 'http://localhost:2380', '--initial-cluster' => 'm1=http://localhost:2380');
my ($one, $other) = map { coordinator(etcd => { args => \@defaults })->start } 1, 2;
my @ids = map { join '/', @{ $_->status(1)->{header} }{qw(cluster_id member_id)} } $one, $other;
is($ids[0], $ids[1], 'two etcds that never joined have the same cluster ID and member ID');

my $credentials = PostgreSQL::Test::Utils::tempdir() . '/credentials';
append_to_file($credentials, "locker:secret\n");
chmod 0600, $credentials;
foreach my $etcd ($one, $other)
{
	$etcd->add_user('locker', 'secret', '/zklock/');
	$etcd->enable_auth('root');
}
my $node = zk_server('a', $one, conf => "zklock.session_timeout = 10s\nzklock.credentials_file = '$credentials'");

sub set_hosts
{
	my (@lists) = @_;
	my $hosts = join ',', @lists;
	$node->append_conf('postgresql.conf', "zklock.hosts = '$hosts'");
	return;
}

$node->stop;
set_hosts($one->hosts, $other->hosts);
$node->start;
session_becomes($node, 'trouble', qr/different etcd clusters.*share the cluster ID \w+ but have not joined/,
	'zk_session names the cause');
like((timed_query($node, q{SELECT zk_lock_try_acquire('job')}))[0], qr/ZK003: .*have not joined/s, 'no lock is granted');
is(members($one) . members($other), '', 'and no session has begun');

# One member under two names is a majority of three entries.
my $alias = $one->hosts =~ s/127\.0\.0\.1/localhost/r;
set_hosts($other->hosts, $one->hosts, $alias);
$node->reload;
wait_for_lease($node, $timeout);
my $holder = ZkTest::Session->new($node);
my $token = $holder->query(q{SELECT zk_lock_acquire('job')});
is(scalar contenders($one, 'job'), 1, 'the same member under two names is one cluster');
session_becomes($node, 'trouble IS NULL', qr/^t$/, 'and the trouble ends');

# A changed list begins with its first entry.
set_hosts($other->hosts, $alias, $one->hosts);
my $connects = sql($node, 'SELECT connects FROM zk_session');
$node->reload;
session_becomes($node, "connects > $connects AND state = 'connected'", qr/^t$/, 'the worker connects again');
is($holder->query(q{SELECT zk_fencing_token('job')}), $token, 'it skips the stray member and keeps the lock');
is(members($other), '', 'the stray member has no session');
$holder->quit;

# A member that is split off keeps the cluster ID, its own member ID, and the session's key.
my $etcd = coordinator(nodes => 3, proxy => 1)->start;
$etcd->move_leader(1);
set_hosts($etcd->hosts);
$node->restart;
wait_for_lease($node, $timeout);
move_to($etcd, $node, 1);
my $offset = -s $node->logfile;
$etcd->kill_node(3);
# Its former peers must not reach it, or they would learn that it has removed them.
$etcd->{args_of}{3} = [ '--force-new-cluster', '--listen-peer-urls' => "http://127.0.0.1:$etcd->{port}{3}{peer_front}" ];
$etcd->start_node(3, wait => 0);
poll_until(sub { ($etcd->mode(3) // '') eq 'leader' }, $timeout) // die 'member 3 does not start';
$etcd->proxy(1, 'cut');
ok(defined poll_until(sub { log_since($node, $offset) =~ /\Q@{[ $etcd->hosts(3) =~ s{.*\/}{}r ]}\E is in \w+ \(a separate cluster with the same ID\)/ }, $timeout),
	'a later survey finds a member that was split off');

shut_out($etcd, 1, 2);
session_becomes($node, 'trouble', qr/does not respond.*reload/, 'the server does not move there when it is cut off');
$offset = -s $node->logfile;
sql($node, 'SELECT pg_terminate_backend(worker_pid) FROM zk_session');
ok(defined poll_until(sub { log_since($node, $offset) =~ /worker started.*only members of another etcd cluster respond/s }, $timeout),
	'nor does the next worker');

$node->stop('immediate');
done_testing();
