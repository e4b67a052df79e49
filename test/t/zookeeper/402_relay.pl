# The relay's port exists only with TLS or SASL. The relay forwards large packets, needs few
# descriptors, and does not let a refused holder keep its lock.

use strict;
use warnings;

use IO::Socket::INET;
use PostgreSQL::Test::Utils;
use Test::More;
use ZkSecureTest;
use ZkTest;

zookeeper_only('the relay is for ZooKeeper');

my $patience = $PostgreSQL::Test::Utils::timeout_default;
my $zk = secure_ensemble(tls => 1, sasl => 'digest-md5', named => 0);
my $security = $zk->security;
my $node = secure_server('a', $zk);
connects($node, 'at first');

my $connects = session_field($node, 'connects');
my $holder = ZkTest::Session->new($node);
$holder->query(q{SELECT zk_locks_acquire(array_agg(repeat('b', 100) || '/' || repeat('c', 100) || i)) FROM generate_series(1, 200) i}, $patience);
is(sql($node, q{SELECT count(*) FROM zk_locks WHERE name LIKE 'bb%' AND state = 'held'}), 200, 'batches that exceed a TLS record');
$holder->quit;

# The worker lowers its limit of descriptors to three while it replaces the library's handle.
my $worker = worker_of($node);
my ($limit) = slurp_file("/proc/$worker/limits") =~ /^Max open files\s+(\w+)/m;
system_or_bail('prlimit', '--pid', $worker, '--nofile=3:');
my $heartbeats = session_field($node, 'heartbeats');
ok(eventually(sub { session_field($node, 'heartbeats') > $heartbeats + 3 }), 'heartbeats pass with a limit of three descriptors');
system_or_bail('prlimit', '--pid', $worker, "--nofile=$limit:");
is(session_field($node, 'connects'), $connects, 'all on one connection');

my $file = $security->secret('holder.credentials', 'zklock:' . ZkSecurity::PASSWORD);
my $other = secure_server('b', $zk, "zklock.hosts = '" . $zk->direct_hosts . q{'});
restart_with($node, "zklock.credentials_file = '$file'\nzklock.session_timeout = 6s");
connects($_, 'with its own password, ' . $_->name) foreach $node, $other;
$security->secret('holder.credentials', 'zklock:revoked');
lose_session_at_reconnect($zk, $node, $other, 'a refused password');
$security->secret('holder.credentials', 'zklock:' . ZkSecurity::PASSWORD);
connects($node, 'the right password again');
like(log_since($node, 0), qr/reinitializing the client library/, "the library's handle was replaced meanwhile");
ok(eventually(sub { listening($node) == 1 }), 'the ports of the earlier handles are closed');
keeps_secrets($node, ZkSecurity::PASSWORD, 'revoked');

# No other part of the worker may greet such an address in clear text.
my $listener = IO::Socket::INET->new(LocalAddr => '127.0.0.1', Listen => 10, Timeout => $patience) or die "cannot listen: $!";
restart_with($other, "zklock.session_timeout = 6s\nzklock.hosts = 'zookeepers://127.0.0.1:" . $listener->sockport . q{'});
my @lengths = map {
	my $socket = $listener->accept or die 'the worker does not connect';
	sysread $socket, my $bytes, 4096;
	$bytes =~ /^\x16\x03/ ? length $bytes : 0;
} 1 .. 10;
is_deeply([ grep { $_ < 100 } @lengths ], [], 'an address in zookeepers:// gets only TLS');
close $listener;

restart_with($other, "zklock.sasl = off\nzklock.hosts = '127.0.0.1:" . $zk->port(1, 'client') . q{'});
ok(eventually(sub { session_field($other, 'connects') > 0 }), 'without TLS and SASL, the library connects');
is(scalar(listening($other)), 0, 'and there is no relay');

$_->stop foreach $node, $other;
done_testing();
