# The steps of doc/zookeeper.md for TLS, Kerberos and DIGEST-MD5 work as they stand, but for
# directories, ports and the realm.
#
# Tier: long.

use strict;
use warnings;

use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use ZkSecureTest;
use ZkSecurity;
use ZkTest;

zookeeper_only('TLS and SASL of ZooKeeper');
plan skip_all => ZkSecurity::missing('gssapi') if ZkSecurity::missing('gssapi');

my $security = ZkSecurity->new;
my $dir = $security->path('.');
my $port = PostgreSQL::Test::Cluster::get_free_port();
my %block = slurp_file('doc/zookeeper.md') =~ /^```\w+ ([\w-]+)\n(.*?)^```$/msg;
$block{certificates} = slurp_file('doc/examples/certificates.sh');
foreach (values %block)
{
	s{/etc/(?:zookeeper/conf|zookeeper|postgresql)}{$dir}g;
	s/,zk[23]\.example:2281//g;
	s/2281/$port/g;
	s/EXAMPLE\.COM/ZkSecurity::REALM/e;
}

$security->secret('environment', qq{CLASSPATH="/usr/share/java/zookeeper.jar"\n});
is(system('bash', '-euc', "cd '$dir'\n$block{certificates}$block{netty}"), 0, 'the commands succeed');
my ($class_path) = slurp_file("$dir/environment") =~ /"(.*)"/;
$security->secret('zookeeper.keytab', slurp_file($security->keytab('zookeeper/zk1.example')));
$security->secret('zklock.keytab', slurp_file($security->keytab('zklock/pg1')));
$security->secret('zklock.credentials', "zklock:secret\n");
local $ENV{ZKTEST_NAMES} = $security->secret('names', "zk1.example 127.0.0.1\n");
local $ENV{LD_PRELOAD} = shared_library('names');

my $node = PostgreSQL::Test::Cluster->new('a');
$node->init;
$node->append_conf('postgresql.conf', "shared_preload_libraries = 'zklock'\n$block{'tls-server'}");
foreach my $mechanism (qw(gssapi digest-md5))
{
	my $jaas = $security->secret('jaas.conf', $block{"$mechanism-node"});
	my $zk = ZkEnsemble->new(
		name => $mechanism,
		class_path => "$class_path:/usr/share/java/slf4j-simple.jar",
		extra => { secureClientPortAddress => '127.0.0.1', "$block{'tls-node'}$block{'sasl-node'}" =~ /^(.*?)=(.*)$/mg },
		java => [ '-Xmx128m', "-Djava.security.auth.login.config=$jaas", "-Djava.security.krb5.conf=$ENV{KRB5_CONFIG}", '-Dzookeeper.fips-mode=false' ])->start;
	$node->append_conf('postgresql.conf', $block{"$mechanism-server"});
	$node->start;
	sql($node, 'CREATE EXTENSION IF NOT EXISTS zklock');
	connects($node, "TLS and $mechanism");
	$node->stop;
	$zk->stop;
}
done_testing();
