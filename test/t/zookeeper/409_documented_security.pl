# The steps of doc/zookeeper.md for TLS, Kerberos and DIGEST-MD5 work as they stand, but for
# directories, ports and the realm.
#
# Tier: long.

use strict;
use warnings;

use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use ZkManual qw(named_blocks);
use ZkSecureTest;
use ZkSecurity;
use ZkTest;

zookeeper_only('TLS and SASL of ZooKeeper');
plan skip_all => ZkSecurity::missing('gssapi') if ZkSecurity::missing('gssapi');

my $security = ZkSecurity->new;
my $dir = $security->path('.');
my $port = PostgreSQL::Test::Cluster::get_free_port();
my %block = named_blocks(qw(doc/install.md doc/zookeeper.md));
$block{certificates} = slurp_file('doc/examples/certificates.sh');

# The parts of the set-up that the section "TLS" adds to an existing ensemble
($block{libraries}) = $block{'zookeeper-package'} =~ /^(for jar .*^done\n)/ms or die 'no libraries';
($block{'tls-node'}) = $block{'zookeeper-node'} =~ /^# TLS for clients\n((?:.+\n)+)/m or die 'no TLS';
$block{'tls-server'} = join '', $block{'zookeeper-server'} =~ /^(zklock\.(?:hosts|ssl_).*\n)/mg;
foreach (values %block)
{
	s{/etc/(?:zookeeper/conf|zookeeper|postgresql)}{$dir}g;
	s/zk1:2281,zk2:2281,zk3:2281/zk1.example:2281/;
	s/node\.pem/zk1.example.pem/;
	s/zklock\.(crt|key)\b/pg1.example.$1/g;
	s/2281/$port/g;
	s/EXAMPLE\.COM/ZkSecurity::REALM/e;
}

is(system('bash', '-euc', "cd '$dir'\n$block{certificates}"), 0, 'the commands succeed');
my ($class_path) =
  run_command([ 'sh', '-euc', "CLASSPATH=/usr/share/java/zookeeper.jar\n$block{libraries}echo \$CLASSPATH" ]);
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
		class_path => $class_path,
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
