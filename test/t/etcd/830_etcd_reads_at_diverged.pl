# Nothing that a server reads at a diverged member grants a lock or starts a tick. The end of a tick that it
# writes there reaches the other members.

use strict;
use warnings;

use Test::More;
use ZkTest;

etcd_only('a member of etcd that diverges while it runs');
plan skip_all => 'from 3.7 on, no request is known to make a member diverge' if EtcdCluster::version() !~ /^3\.[4-6]\./;

my $etcd = coordinator(nodes => 3, proxy => 1)->start;
$etcd->move_leader(1);
my $node = zk_server('a', $etcd, hosts => $etcd->hosts(1), conf => 'zklock.session_timeout = 20s');
my $witness = zk_server('witness', $etcd, hosts => $etcd->direct_hosts(1), conf => 'zklock.session_timeout = 60s');
my $third = $etcd->hosts(3) =~ s{.*/}{}r;

sub await_session
{
	my ($condition) = @_;
	poll_until(sub { sql($node, "SELECT $condition FROM zk_session") eq 't' }) // die "never true: $condition";
	return;
}

sub two_heartbeats { return await_session('heartbeats > ' . sql($node, 'SELECT heartbeats + 1 FROM zk_session')); }

# Only the member that serves a transaction executes its reads. So it fails on member 3, and writes elsewhere.
sub write_except_on_third
{
	my (@keys) = @_;
	my $old = $etcd->put('/other', 1);
	$etcd->compact($etcd->put('/other', 2));
	$etcd->v3('kv/txn', { success => [ { request_range => { key => EtcdCli::b64('/other'), revision => $old } }, map { EtcdCli::put_op($_, 1) } @keys ] },
		node => 3);
	return;
}

# Member 3 lacks the holders' keys. It then draws level, so the waiters' keys are the same everywhere.
my %request = (
	exclusive => q{zk_lock_acquire('exclusive')},
	read => q{zk_lock_acquire('read', mode => 'read')},
	write => q{zk_lock_acquire('write', mode => 'write')},
	'permit/leases' => q{zk_semaphore_acquire('permit', 1)});
my @holders = map { lock_directory($_) . '/abc' } sort keys %request;
write_except_on_third(@holders);
$etcd->txn([ { key => EtcdCli::b64($holders[0]), target => 'CREATE', result => 'EQUAL', create_revision => 0 } ], [ EtcdCli::put_op('/level', 1) ]);
my %waiter = map { ($_ => ZkTest::Session->new($node)) } keys %request;
$waiter{$_}->send("SELECT $request{$_}") foreach keys %request;
await_session('(SELECT count(*) FROM zk_locks WHERE ahead = 1) = 4');

sub granted { return join ' ', grep { $waiter{$_}->answered } sort keys %waiter; }

# Member 3 gets one revision ahead, so it has the claim of a tick under another revision.
my $claimant = ZkTest::Session->new($node);
$claimant->query(q{SELECT zk_lock_acquire('ending'), zk_lock_acquire('starting')});
$etcd->txn([ { key => EtcdCli::b64($holders[0]), target => 'CREATE', result => 'EQUAL', create_revision => 0 } ], [ EtcdCli::put_op('/level', 2) ]);
like($claimant->query(q{SELECT zk_tick_claim('ending', '2020-01-01', retry => true)}), qr/^\d+$/, 'a tick is claimed');

# The worker begins with the first member of a changed list. Member 1 is silent, so the check takes T/4.
$etcd->proxy(1, 'freeze');
$node->append_conf('postgresql.conf', "zklock.hosts = '" . $etcd->hosts(3, 2, 1) . q{'});
$node->reload;
await_session("coordinator_server = '$third' AND trouble LIKE '%no majority agrees%'");
two_heartbeats();
is(sql($node, q{SELECT count(*) FROM zk_locks WHERE ahead > 0}), 0, 'the waiters are first at the diverged member');
is(granted(), '', 'a silent member does not let that one pass');

like($claimant->query(q{SELECT zk_tick_claim('starting', '2020-01-01')}), qr/ZK003.*no majority agrees/s, 'the holder of a lock starts no tick');
is($claimant->query(q{SELECT zk_tick_done('ending')}), 't', 'a tick ends');
is(sql($witness, q{SELECT zk_tick_last('ending') = '2020-01-01'}), 't', 'and the majority records that');

# The majority overtakes member 3. A lower revision at the next member would end the session, so that the
# waiters would queue anew, whatever they have read.
write_except_on_third("/ahead$_") foreach 1, 2;
my $session = sql($node, 'SELECT session_id FROM zk_session');

shut_out($etcd, 1, 2);
$etcd->proxy(1, 'pass');
await_session(q{trouble NOT LIKE '%} . ($etcd->hosts(2) =~ s{.*/}{}r) . q{%'});
two_heartbeats();
is(granted(), '', 'the disagreement does not end when only the diverged member responds');

# The majority agrees before the member in use has sent its checksum.
$etcd->proxy(3, 'delay', 100);
$etcd->proxy($_, 'accept') foreach 1, 2;
await_session("coordinator_server <> '$third' AND trouble LIKE '%are not used: $third%'");
like(sql($node, q{SELECT zk_lock_acquire('free')}), qr/^\d+$/, 'a good member grants locks');
two_heartbeats();
is(granted(), '', 'but not to the waiters that were first at the diverged one');
answer_becomes($node, 'SELECT count(*) FROM zk_locks WHERE ahead = 1', 4, 'they have read their queues again');
is(sql($node, 'SELECT session_id FROM zk_session'), $session, 'in the same session');

$etcd->delete($_) foreach @holders;
like($waiter{$_}->wait, qr/^\d+$/m, "$_: granted after the release") foreach sort keys %waiter;

$_->quit foreach $claimant, values %waiter;
$_->stop('immediate') foreach $node, $witness;
done_testing();
