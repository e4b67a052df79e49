# While the credentials stay valid, no change of etcd's authentication costs a lock or the connection.

use strict;
use warnings;

use Test::More;
use ZkProcess qw(write_file);
use ZkTest;

etcd_only('authentication of etcd');

my $dir = PostgreSQL::Test::Utils::tempdir();
my $credentials = "$dir/credentials";

sub use_user
{
	my ($name) = @_;
	write_file("$credentials.new", "$name:secret\n");
	chmod 0600, "$credentials.new";
	rename "$credentials.new", $credentials or die "rename: $!";
	return;
}

# A cluster with authentication, a server, and a backend that holds a lock.
sub set_up
{
	my ($name, $timeout, @args) = @_;
	my $etcd = coordinator(proxy => 1, etcd => { name => $name, args => [ '--bcrypt-cost', 4, @args ] })->start;
	$etcd->add_user('zk', 'secret', '/zklock/');
	$etcd->enable_auth('root');
	use_user('zk');
	my $node = zk_server($name, $etcd, conf => "zklock.session_timeout = ${timeout}s\nzklock.credentials_file = '$credentials'");
	my $holder = ZkTest::Session->new($node);
	$holder->query(q{SELECT zk_lock_acquire('held')});
	return ($etcd, $node, $holder, sql($node, 'SELECT connects, lapses, expiries FROM zk_session'));
}

sub goes_on
{
	my ($node, $holder, $counters, $what) = @_;
	my $beats = sql($node, 'SELECT heartbeats FROM zk_session');
	ok(defined poll_until(sub { sql($node, 'SELECT heartbeats FROM zk_session') >= $beats + 2 }), "$what: heartbeats go on");
	is($holder->query(q{SELECT zk_lock_is_held('held'), zk_xact_lock_acquire('new', timeout => '10 s') > 0}),
		't|t', "$what: the lock is held, and another one is granted");
	is(sql($node, 'SELECT connects, lapses, expiries FROM zk_session'), $counters, "$what: no new connection, no lapse");
	return;
}

{
	my ($etcd, @server) = set_up('simple', 10);
	$etcd->disable_auth;
	goes_on(@server, 'authentication disabled');

	$etcd->v3_ok('auth/enable', {});
	$etcd->{root_password} = 'root';
	$etcd->authenticate;
	goes_on(@server, 'enabled again');

	$etcd->v3_ok('auth/user/changepw', { name => 'zk', password => 'secret' });
	goes_on(@server, 'token revoked');

	$etcd->add_user('successor', 'secret', '/zklock/');
	use_user('successor');
	$etcd->v3_ok('auth/user/revoke', { name => 'zk', role => 'zk' });
	goes_on(@server, 'another user in the file, and the old one loses its role');

	# The proxy holds the login back for 3.5 s, which is between T/4 and T/2.
	$etcd->proxy(1, 'hold_at', 'authenticate');
	$etcd->v3_ok('auth/user/changepw', { name => 'successor', password => 'secret' });
	poll_until(sub { $etcd->proxy(1, 'status') =~ /^ok freeze/ }) // die 'no login';
	Time::HiRes::sleep(3.5);
	$etcd->proxy(1, 'pass');
	goes_on(@server, 'slow login');
	$server[0]->stop('immediate');
	$etcd->stop;
}

{
	write_file("$dir/key", 'the key of this test');
	my ($etcd, $node, $holder, $counters) = set_up('jwt', 10, '--auth-token', "jwt,sign-method=HS512,priv-key=$dir/key,ttl=3s");
	my @failures;
	poll_until(
		sub {
			my $answer = $holder->query(q{SELECT zk_xact_lock_try_acquire('try') > 0});
			push @failures, $answer if $answer =~ /ERROR/;
			return 0;
		},
		7);
	is_deeply(\@failures, [], 'no try fails while two JWT tokens expire');
	goes_on($node, $holder, $counters, 'expired JWT');
	is(sql($node, 'SELECT trouble FROM zk_session'), '', 'expired JWT: no trouble is reported');
	$node->stop('immediate');
}
done_testing();
