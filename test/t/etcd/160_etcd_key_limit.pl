# Recent versions of etcd need quadratic time to move the keys of a user other than root. zklock warns
# before a server has too many, and only then.

use strict;
use warnings;

use Test::More;
use ZkProcess qw(write_file);
use ZkTest;

etcd_only('roles of etcd');

my %first_quadratic = (4 => 44, 5 => 30, 6 => 11);
my (undef, $minor, $patch) = EtcdCluster::version() =~ /(\d+)/g;
my $quadratic = $patch >= ($first_quadratic{$minor} // 0);

my $etcd = coordinator(nodes => 3, etcd => { args => [ '--bcrypt-cost', 4 ] })->start;
my $file = PostgreSQL::Test::Utils::tempdir() . '/credentials';
write_file($file, "zk:secret\n");
chmod 0600, $file;
$etcd->add_user('zk', 'secret', '/zklock/');
my $node = zk_server('a', $etcd, conf => "zklock.max_locks = 4096\nzklock.credentials_file = '$file'");
my $holder = ZkTest::Session->new($node);

sub warnings_logged { return scalar(() = log_since($node, 0) =~ /zklock: 600 locks and waits may be too many/g); }

# The number of keys is checked every second.
sub wait_for_checks
{
	my $beats = heartbeats($etcd, $node);
	poll_until(sub { heartbeats($etcd, $node) >= $beats + 6 }) // die 'no heartbeats';
	return;
}

is($holder->query(q{SELECT count(zk_lock_acquire('lock ' || i)) FROM generate_series(1, 600) i}), 600, '600 locks at T = 10 s');
wait_for_checks();
is(warnings_logged(), 0, 'no warning without authentication');

$etcd->enable_auth('root');
if ($quadratic)
{
	ok(defined poll_until(sub { warnings_logged() }), 'a warning when the user has a limited role');
	ok(defined poll_until(sub { sql($node, 'SELECT trouble FROM zk_session') =~ /too many to keep/ }), 'zk_session has it, too');
}
wait_for_checks();
is(warnings_logged(), $quadratic ? 1 : 0, $quadratic ? 'it is logged once' : 'no warning on a version that moves keys in linear time');

# The server must be able to keep as many keys as it takes to get the warning.
my $replacements = sql($node, 'SELECT lease_replacements FROM zk_session');
$etcd->move_leader(($etcd->followers)[0]);
poll_until(sub { sql($node, 'SELECT lease_replacements FROM zk_session') > $replacements }) // die 'the lease is not replaced';
wait_for_checks();
is(sql($node, q{SELECT count(*) FROM zk_locks WHERE state = 'held'}), 600, 'all locks survive a move of the leadership');

$node->restart;
my $status = qr/zklock: etcd (?:3\.\S+ at|does not show its status)/;
ok(defined poll_until(sub { log_since($node, 0) =~ /.*worker started.*?$status/s && (() = log_since($node, 0) =~ /$status/g) >= 2 }),
	'the log has the version, or says that the user may not see it');
$node->stop('immediate');
done_testing();
