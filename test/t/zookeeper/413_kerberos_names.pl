# How the worker finds a node's principal: the literal name, an alias, and zklock.krb_service_name. A
# connection never waits for the name servers once there is a ticket.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkSecureTest;
use ZkSecurity;
use ZkTest;

zookeeper_only('SASL is a feature of ZooKeeper');

my $zk = secure_ensemble(sasl => 'gssapi');
my $security = $zk->security;
my $port = $zk->port(1, 'front');
my $cut = sub { $zk->proxy(1, 'cut') };
sub service { my ($name) = @_; return "zklock.krb_service_name = '$name'\n"; }

# The canonical name of each host is 127.0.0.1.
sub lookups_take
{
	my ($ms) = @_;
	return $security->secret('names', join '', map { "$_.test +$ms 127.0.0.1\n" } qw(zk1 other));
}
local $ENV{KRB5_CONFIG} = $security->krb5_conf('canonical', sub { s/^dns_canonicalize_hostname.*//m });

my $node = secure_server('a', $zk);
connects($node, 'the literal name');
lookups_take(3_600_000);
reconnects($node, $cut, 'the literal name and silent name servers');
reconnects($node, sub { kill 'TERM', worker_of($node) }, 'a new worker and silent name servers');
lookups_take(0);

$zk->restart_as(1, 'zookeeper/127.0.0.1');
restart_with($node, '');
connects($node, 'an alias that has a principal which the node does not use');
restart_with($node, "zklock.hosts = 'other.test:$port'");
connects($node, 'an alias');
lookups_take(3_600_000);
reconnects($node, $cut, 'an alias and silent name servers');
kill 'TERM', worker_of($node);
says($node, qr/could not get a ticket: no answer from the name servers/, 'a new worker that must look the alias up');
lookups_take(0);

$zk->restart_as(1, 'zk-prod/zk1.test');
restart_with($node, service('zk-test'));
refuses($node, qr/could not get a ticket for zk-test\/.*not found/, 'a wrong service name');
restart_with($node, service('zk-prod'));
connects($node, 'a service name');
restart_with($node, service('zk-prod/zk1.test') . "zklock.hosts = 'other.test:$port'");
connects($node, 'a whole principal');

my ($mapping) = slurp_file('doc/zookeeper.md') =~ /^```ini realm-server\n(.*?)^```$/ms or die 'the manual has no [domain_realm]';
local $ENV{KRB5_CONFIG} = $security->krb5_conf('mapped', sub { $_ .= $mapping =~ s/\.example/.test/r });
restart_with($node, service('zk-prod'));
refuses($node, qr/zk-prod\/zk1\.test\@EXAMPLE\.COM/, '[domain_realm] chooses the realm');
restart_with($node, service('zk-prod/zk1.test@' . ZkSecurity::REALM));
connects($node, 'a principal with its realm');

keeps_secrets($node);
$node->stop;
done_testing();
