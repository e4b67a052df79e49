# A restarted member has forgotten the session's token. Only the first check after the restart logs in there.

use strict;
use warnings;

use HTTP::Tiny;
use List::Util qw(sum0);
use PostgreSQL::Test::Utils;
use Test::More;
use ZkTest;

etcd_only('the check for diverged members of etcd');

my $etcd = coordinator(nodes => 3, proxy => 1)->start;
my $credentials = PostgreSQL::Test::Utils::tempdir() . '/credentials';
append_to_file($credentials, "locker:secret\n");
chmod 0600, $credentials;
$etcd->add_user('locker', 'secret', ROOT . '/');
$etcd->enable_auth('root');
$etcd->move_leader(1);

# Half of the list refuses connections, so the checks are repeated within seconds.
shut_out($etcd, 2, 3);
my $node = zk_server('a', $etcd, hosts => $etcd->hosts(1), conf => "zklock.session_timeout = 12s\nzklock.credentials_file = '$credentials'");
my $hosts = 'etcd://' . join ',', map { s{.*/}{}r } $etcd->direct_hosts(1, 3), $etcd->hosts(2, 3);
$node->append_conf('postgresql.conf', "zklock.hosts = '$hosts'");
$node->reload;

# The new connection logs in. A member that restarts before that still learns the token.
poll_until(sub { log_since($node, 0) =~ /connected again/ }) // die 'no new connection';

sub handled_by_third
{
	my ($method) = @_;
	my $metrics = HTTP::Tiny->new->get($etcd->url(3) . '/metrics')->{content};
	return sum0 $metrics =~ /^grpc_server_handled_total\{grpc_code="OK",grpc_method="$method".* (\S+)$/mg;
}

# Each check sends two transactions to a member.
sub await_check
{
	my $before = handled_by_third('Txn');
	poll_until(sub { sleep 1; handled_by_third('Txn') >= $before + 2 }) // die 'no check';
	return;
}

await_check();
$etcd->stop_node(3);
$etcd->start_node(3);

# A check that overlaps the restart can cause one more login.
await_check() foreach 1 .. 2;
my $later = handled_by_third('Authenticate');
cmp_ok($later, '>', 0, 'the restart causes a login');
await_check();
is(handled_by_third('Authenticate'), $later, 'a later check needs none');

$node->stop('immediate');
done_testing();
