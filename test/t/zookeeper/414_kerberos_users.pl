# The principals of another realm are one user with the rule of doc/zookeeper.md. A keytab of the wrong
# principal can be replaced without a restart.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkSecureTest;
use ZkSecurity;
use ZkTest;

zookeeper_only('SASL is a feature of ZooKeeper');

my ($rule) = slurp_file('doc/zookeeper.md') =~ /^```ini realm-node\nsecurity\.auth_to_local=(.*)\n```$/m or die 'the manual has no rule';
my $zk = secure_ensemble(sasl => 'gssapi', extra => { 'security.auth_to_local' => $rule =~ s/CLIENTS\.EXAMPLE/ZkSecurity::REALM/er });
my $security = $zk->security;
sub install { my ($principal) = @_; return $security->secret('worker.keytab', slurp_file($security->keytab($principal))); }

# For the node, the realm of the test is now a foreign one.
$zk->{java} = [ '-Djava.security.krb5.conf=' . $security->krb5_conf('node',
	sub { s/^default_realm.*/default_realm = NODES.TEST/m; $_ .= "[domain_realm]\n.test = " . ZkSecurity::REALM . "\n" }) ];
$zk->restart_as(1, 'zookeeper/zk1.test');

my $settings = $security->sasl_settings('gssapi', install('zklock/pg1')) . 'zklock.acl = creator';
my $node = secure_server('a', $zk, $settings);
connects($node, 'the first principal creates the root');

foreach my $case ([ 'a new connection', sub { $zk->proxy(1, 'cut') } ], [ 'a reload', sub { $node->reload } ])
{
	my ($what, $action) = @$case;
	install('reports/pg2');
	restart_with($node, $settings);
	refuses($node, qr/does not permit/, 'another user');
	my $worker = worker_of($node);
	my $issued = $security->tickets_issued('zklock/pg2', 'zookeeper/zk1.test');
	install('zklock/pg2');
	eventually(sub { $security->tickets_issued('zklock/pg2', 'zookeeper/zk1.test') > $issued }) or die 'the worker does not log in';
	$action->();
	connects($node, "the second principal of that user, after $what");
	is(worker_of($node), $worker, "$what: the worker is the same");
}

$node->stop;
done_testing();
