# A server connects to a member that has outdated records of ticks, and the check then finds that member.
# Meanwhile one tick ends, and one that is over is claimed again.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(sleep);
use ZkTest;

etcd_only('a member of etcd that diverges while it runs');
plan skip_all => 'from 3.7 on, no request is known to make a member diverge' if EtcdCluster::version() !~ /^3\.[4-6]\./;

my $key = ROOT . '/.zklock/ticks/job';
my $servers = 0;

# Claim two ticks, and give member 3 the record of the first under the revision of the second. Send the
# statement at that member, and let the check finish after some seconds. Returns the statement's result.
sub at_outdated_member
{
	my ($retry, $statement, $seconds) = @_;
	my $etcd = coordinator(nodes => 3, proxy => 1)->start;
	my $node = zk_server('a' . $servers++, $etcd, hosts => $etcd->hosts(1), conf => 'zklock.session_timeout = 60s');
	my $session = ZkTest::Session->new($node);
	my @puts;
	foreach my $arguments (q{'2020-01-01'}, "'2020-01-02', $retry")
	{
		$session->query("SELECT zk_tick_claim('job', $arguments)") =~ /^\d+$/ or die 'no claim';
		my $stored = $etcd->v3_ok('kv/range', { key => EtcdCli::b64($key) })->{kvs}[0];
		push @puts, { request_put => { key => $stored->{key}, value => $stored->{value} } };
	}

	# A transaction that reads a compacted revision fails only on the member that serves it.
	my $old = $etcd->put('/other', 1);
	$etcd->compact($etcd->put('/other', 2));
	$etcd->v3('kv/txn',
		{ success => [ { request_range => { key => EtcdCli::b64('/other'), revision => $old } }, $puts[1], EtcdCli::put_op('/good', 1) ] }, node => 3);
	my $on_third = { key => EtcdCli::b64('/good'), target => 'CREATE', result => 'EQUAL', create_revision => 0 };
	$etcd->txn([$on_third], [$_]) foreach $puts[0], EtcdCli::put_op('/ahead', 1);

	my $third = $etcd->hosts(3) =~ s{.*/}{}r;
	$etcd->proxy($_, 'hold_at', 'create') foreach 1, 2;
	$node->append_conf('postgresql.conf', "zklock.hosts = '" . $etcd->hosts(3, 2, 1) . q{'});
	$node->reload;
	poll_until(sub { $session->query('SELECT coordinator_server FROM zk_session') eq $third }) // die 'the server does not move';
	$session->send($statement);
	sleep $seconds;
	$etcd->proxy($_, 'pass') foreach 1, 2;
	my $result = $session->wait;
	note $result;
	$session->quit;
	$node->stop('immediate');
	$etcd->stop;
	return $result;
}

# Both statements have time limits, so a slow machine needs more attempts.
my $result;
poll_until(sub { ($result = at_outdated_member('false', q{SELECT zk_tick_claim('job', '2020-01-02') IS NULL}, 0.8)) !~ /ZK003/ });
is($result, 't', 'an outdated record does not start a tick again');
ok(defined poll_until(sub { at_outdated_member('true', q{SELECT zk_tick_done('job')}, 0.05) eq 't' }),
	'a tick ends although the member lacks its claim, if the check is quick');

done_testing();
