# The worker exits while the relay's thread is inside OpenSSL, and does not crash. A shutdown under load
# closes the session, although the library does not wait for the reply to its request.
#
# Tier: long.

use strict;
use warnings;

use IO::Socket::INET;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes qw(sleep);
use ZkSecureTest;
use ZkTest;

zookeeper_only('the relay is for ZooKeeper');

use constant ROUNDS => 60;

my $zk = secure_ensemble(tls => 1, proxy => 0);
my $security = $zk->security;

# The relay loads the CA file after it has connected. A large file keeps it busy with that.
my $listener = IO::Socket::INET->new(LocalAddr => '127.0.0.1', Listen => 100, Timeout => $PostgreSQL::Test::Utils::timeout_default)
  or die "cannot listen: $!";
my $bundle = $security->secret('bundle.crt', slurp_file($security->authority) x 200);
my $slow = "zklock.ssl_ca_file = '$bundle'\nzklock.hosts = 'zookeepers://127.0.0.1:" . $listener->sockport . "'\n";
my $node = secure_server('a', $zk, $slow);

# With ssl = on, OpenSSL has registered its exit handler in the postmaster.
my $worker = 0;
foreach my $round (1 .. ROUNDS)
{
	restart_with($node, "${slow}ssl = off") if $round == ROUNDS / 2 + 1;
	my $previous = $worker;
	eventually(sub { ($worker = session_field($node, 'worker_pid') || $previous) != $previous }) or die 'there is no new worker';

	# The first connection may be an earlier worker's. Closing it makes this one connect again.
	close($listener->accept // die 'the worker does not connect');
	my $socket = $listener->accept or die 'the worker does not connect again';
	sleep rand 0.03;
	kill 'TERM', $worker;
}
close $listener;
ok(eventually(sub { (() = log_since($node, 0) =~ /"zklock worker" \(PID \d+\) exited with exit code 1/g) >= ROUNDS }), 'each worker has exited with code 1');

# A session that is left open would last for a minute.
restart_with($node, 'zklock.session_timeout = 60s');
my @left_open;
foreach my $round (1 .. ROUNDS)
{
	wait_for_lease($node, $PostgreSQL::Test::Utils::timeout_default);
	my $session = session_field($node, 'session_id');
	my @load = map { ZkTest::Session->new($node) } 1, 2;
	$load[$_]->send("DO \$\$ BEGIN LOOP PERFORM zk_xact_lock_acquire('load/$round/$_'); COMMIT; END LOOP; END \$\$") foreach 0, 1;
	eventually(sub { sql($node, q{SELECT count(*) FROM zk_locks WHERE name LIKE 'load/%'}) > 0 }) or die 'there is no load';
	$node->stop;
	eventually(sub { !$zk->has_session($session) }) or die 'the session does not end';
	push @left_open, $session if $zk->server_log(1) =~ /Expiring session 0x@{[ $session =~ s{^(?:0x)?0*}{}r ]}\b/;
	$node->start;
}
is_deeply(\@left_open, [], 'each shutdown under load has closed its session');

keeps_secrets($node);
$node->stop;
done_testing();
