# With TLS, SASL and zklock.acl = creator, the worker talks only to the right node, its relay serves no
# other process, and no other client reads a znode of zklock.

use strict;
use warnings;

use File::Basename qw(dirname);
use IO::Select;
use IO::Socket::INET;
use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;
use ZkSchedules qw(schedule_hourly run_due);
use ZkSecureTest;
use ZkTest;

zookeeper_only('the relay and ACLs are for ZooKeeper');

# The exit code of zkcli for an error of ZooKeeper other than a missing znode
use constant REFUSED => 7;

# The test's own client has no login.
my $zk = secure_ensemble(tls => 1, sasl => 'digest-md5', extra => { sessionRequireClientSASLAuth => 'false' });
my $security = $zk->security;
my $acl = "zklock.acl = creator\n";
my $node = secure_server('a', $zk, $acl . $security->tls_settings(ca => 'other'));

# Asserts that the worker reports this trouble, and has never reached the session handshake.
sub distrusts
{
	my ($pattern, $what) = @_;
	my $state;
	eventually(sub { ($state = session_field($node, 'connects, trouble')) =~ /^[1-9]|$pattern/ });
	return like($state, qr/^0\|.*$pattern/, "the worker refuses $what");
}

distrusts(qr/certificate was not accepted/, 'another CA');
foreach my $case (
	[ 'other.test', 'secure', qr/[Hh]ostname mismatch/, 'the certificate of another name' ],
	[ '127.0.0.1', 'secure', qr/IP address mismatch/, 'a certificate without the address' ],
	[ 'zk1.test', 'client', qr/without TLS/, 'a port without TLS' ])
{
	my ($host, $kind, $pattern, $what) = @$case;
	restart_with($node, "${acl}zklock.hosts = 'zookeepers://$host:" . $zk->port(1, $kind) . q{'});
	distrusts($pattern, $what);
}

my $credentials = $security->secret('credentials', "zklock:wrong-password\n");
restart_with($node, $acl);
refuses($node, qr/refused the SASL user name or password/, 'a wrong password');
chmod 0640, $credentials;
refuses($node, qr/credentials_file is accessible by others/, 'credentials that the group can read');
$security->secret('credentials', 'zklock:' . ZkSecurity::PASSWORD . "\n");
restart_with($node, $acl);
connects($node, 'the right settings');

# Each kind of znode.
my ($holder, $waiter) = map { ZkTest::Session->new($node) } 1, 2;
answer_becomes($holder, schedule_hourly('job'), qr/\A(?!.*ERROR)/s, 'a job is scheduled');
answer_becomes($holder, run_due('job', 'SELECT 1 / 0'), qr/ERROR:  22012/, 'it fails');
answer_becomes($holder, run_due('job', 'SELECT'), qr/\A(?:done|not due)/, 'and succeeds');
$holder->query(q{SELECT zk_lock_acquire('nested/lock'), zk_semaphore_acquire('pool', 2)});
$waiter->query(q{SELECT zk_locks_acquire('{b0, b1, b2}', 'read')});

# Requests for existing directories form a batch if the worker finds them together.
my @readers = map { ZkTest::Session->new($node) } 0 .. 2;
my $worker = worker_of($node);
kill 'STOP', $worker;
$readers[$_]->send("SELECT zk_lock_acquire('b$_', 'read')") foreach 0 .. 2;
answer_becomes($holder, q{SELECT count(*) FROM zk_locks WHERE name ~ '^b'}, 6, 'three requests wait for the worker');
kill 'CONT', $worker;
$_->wait foreach @readers;
$waiter->send(q{SELECT zk_lock_acquire('nested/lock', timeout => '1 h')});

# Returns a path and its ancestors, without the top.
sub lineage
{
	my ($path) = @_;
	return $path eq '/' ? () : (lineage(dirname($path)), $path);
}

my $dump;
ok(eventually(sub { ($dump = $zk->four_letter_word(1, 'dump') // '') =~ m{/waits/} }), 'the server publishes its waits');
my @records = map { ROOT . "/$_/job" } qw(.zklock/jobs .zklock/ticks .zklock-done .zklock-fail);
my @ephemerals = grep { !m{/(?:job|granted|locks)/} } $dump =~ m{^\s*(/zklock/\S+)$}mg;
foreach my $path (uniq map { lineage($_) } @records, sort @ephemerals)
{
	my $code;
	eventually(sub { ($code) = $zk->zkcli([ 'get', $path ]); $code == 0 || $code == REFUSED });
	is($code, REFUSED, "a client without a login cannot read $path");
}
$_->quit foreach $holder, $waiter, @readers;

my @addresses = listening($node);
like("@addresses", qr/^(?:0100007F|7F000001):\w{4}$/, 'the worker has one port, on loopback');
my $port = hex((split /:/, $addresses[0])[1]);

# Send a session handshake to the port. Returns what comes back.
sub call_port
{
	my $socket = IO::Socket::INET->new("127.0.0.1:$port") or die "cannot connect: $!";
	local $SIG{PIPE} = 'IGNORE';
	syswrite $socket, pack 'N/a', pack 'x12 N x8 N/a x', 10000, "\0" x 16;
	IO::Select->new($socket)->can_read($PostgreSQL::Test::Utils::timeout_default) or die 'the relay keeps the connection open';
	sysread $socket, my $bytes, 100;
	return $bytes // '';
}

my $connects = session_field($node, 'connects');
is(join('', map { call_port() } 1 .. 200), '', 'another process gets no byte while the worker is connected');
is(session_field($node, 'connects'), $connects, "and does not disturb the worker's connection");

# The library pauses before it connects again. The relay is idle then, and the server is in reach.
my $received = '';
reconnects($node, sub { $zk->proxy(1, 'cut'); $received .= call_port() foreach 1 .. 200 }, 'calls during a reconnection')
  foreach 1 .. 3;
is($received, '', 'another process gets no byte then either');

keeps_secrets($node, ZkSecurity::PASSWORD, 'wrong-password');
$node->stop;
done_testing();
