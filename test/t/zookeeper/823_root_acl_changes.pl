# New znodes follow the root's ACL while the server runs, and omit the entries that ZooKeeper no longer accepts.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkProcess qw(write_file);
use ZkSecureTest qw(eventually session_field);
use ZkTest;

zookeeper_only('ACLs');

sub providers
{
	my (@names) = @_;
	return [ map { "-Dzookeeper.authProvider.$_=org.apache.zookeeper.server.auth.${_}AuthenticationProvider" } @names ];
}

my $zk = coordinator(tick => 2000, java => providers(qw(SASL X509)))->start;
my $login = PostgreSQL::Test::Utils::tempdir() . '/login';
write_file($login, "alice:secret\n");
chmod 0600, $login;
my $node = zk_server('a', $zk, conf => "zklock.session_timeout = 60s\nzklock.credentials_file = '$login'");
my $session = ZkTest::Session->new($node);

sub as_administrator
{
	my (@commands) = @_;
	my $input = join "\n", 'addauth digest alice:secret', @commands, "quit\n";
	local $ENV{CLASSPATH} = $zk->class_path;
	IPC::Run::run([ '/usr/share/zookeeper/bin/zkCli.sh', '-server', $zk->direct_hosts ], '<', \$input, '>&', \my $output);
	return $output;
}

my $names = 0;

# Returns whom the directory of a new lock admits, or the error of the request.
sub admitted
{
	my $name = 'name' . ++$names;
	my $answer = $session->query("SELECT zk_lock_release_all(); SELECT zk_lock_acquire('$name')");
	return $answer if $answer =~ /ERROR/;
	return join ' ', sort(as_administrator('getAcl ' . ROOT . "/$name") =~ /^'\w+,'([^:\n]+)/mg);
}

sub comes_to_admit
{
	my ($expected, $label) = @_;
	my $found;
	eventually(sub { ($found = admitted()) eq $expected });
	return is($found, $expected, $label);
}

sub set_acl { my ($acl) = @_; return as_administrator('setAcl -R ' . ROOT . " $acl"); }

is(admitted(), 'alice', 'a new installation admits its creator');
set_acl('auth::cdrwa,digest:bob:hash:cdrwa');
comes_to_admit('alice bob', 'a login that is added to the root is admitted');
set_acl('auth::cdrwa');
comes_to_admit('alice', 'a removed login is no longer admitted');
set_acl('world:anyone:cdrwa');
comes_to_admit('anyone', 'an installation that is opened gets open znodes');
set_acl('auth::cdrwa,sasl:carol:cdrwa,x509:CN=dave:cdrwa');
comes_to_admit('CN=dave alice carol', 'one that is closed gets closed ones');

my $id = session_field($node, 'session_id');
$zk->stop_node(1);
$zk->{java} = providers('X509');
$zk->start_all;
comes_to_admit('CN=dave alice', 'when a provider goes, only its entry is omitted');
is(session_field($node, 'session_id'), $id, 'that needs no new session');
like(log_since($node, 0), qr/do not get an entry of the scheme "sasl"/, 'the log names the scheme');

$session->quit;
$node->restart;
wait_for_lease($node);
$session = ZkTest::Session->new($node);
is(admitted(), 'CN=dave alice', 'a server starts with such an entry');
as_administrator('setAcl ' . ROOT . ' auth::cdrwa');
comes_to_admit('alice', 'and follows the next change');
unlike(log_since($node, 0), qr/acl = open/, 'nothing advises open znodes');

$session->quit;
$node->stop;
done_testing();
