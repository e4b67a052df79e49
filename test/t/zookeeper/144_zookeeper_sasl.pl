# An ensemble that requires SASL cannot be used without zklock.sasl, and the message names that cause.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use ZkProcess qw(write_file);
use ZkTest;

zookeeper_only('SASL is a feature of ZooKeeper');

my $dir = PostgreSQL::Test::Utils::tempdir();
write_file("$dir/jaas.conf", qq{Server {\n\torg.apache.zookeeper.server.auth.DigestLoginModule required user_app="secret";\n};\n});
write_file("$dir/credentials", "app:secret\n");
chmod 0600, "$dir/credentials";
my $zk = coordinator(
	tick => 500,
	extra => { 'authProvider.1' => 'org.apache.zookeeper.server.auth.SASLAuthenticationProvider' },
	java => [ "-Djava.security.auth.login.config=$dir/jaas.conf", '-Dzookeeper.sessionRequireClientSASLAuth=true' ])->start;

my $node = PostgreSQL::Test::Cluster->new('a');
$node->init;
$node->append_conf('postgresql.conf', "shared_preload_libraries = 'zklock'\nzklock.hosts = '" . $zk->hosts . q{'});

foreach my $case (
	[ 'without credentials', '', qr/zklock\.credentials_file.*zklock\.sasl/ ],
	[ 'with credentials', "$dir/credentials", qr/^the servers require SASL.*set zklock\.sasl/ ])
{
	my ($what, $file, $pattern) = @$case;
	my $text;
	$node->append_conf('postgresql.conf', "zklock.credentials_file = '$file'");
	$node->start;
	sql($node, 'CREATE EXTENSION IF NOT EXISTS zklock');
	ok(defined poll_until(sub { ($text = sql($node, 'SELECT trouble FROM zk_session')) =~ $pattern }), "$what: zk_session names SASL")
	  or diag $text;
	like((timed_query($node, q{SELECT zk_lock_acquire('x', timeout => '1 s')}))[0], qr/ZK003.*SASL/s, "$what: the error does too");
	$node->stop;
}
like(log_since($node, 0), qr/no connection to ZooKeeper: the servers require SASL/, 'and the log');
done_testing();
