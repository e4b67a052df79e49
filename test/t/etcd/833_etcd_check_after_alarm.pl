# Members cannot be compared during the alarm NOSPACE, so its end requires a check. Before 3.5.36, a member that
# restarts during the alarm is the only one to refuse a deletion without a login, and diverges.

use strict;
use warnings;

use PostgreSQL::Test::Utils ();
use Test::More;
use ZkProcess qw(write_file);
use ZkTest;

etcd_only('only etcd has alarms');
my ($minor, $patch) = EtcdCluster::version() =~ /^3\.(\d+)\.(\d+)/;
plan skip_all => 'from 3.5.36 on, a restart during an alarm is harmless' if $minor > 5 || ($minor == 5 && $patch >= 36);

my $etcd = coordinator(nodes => 3, proxy => 1, etcd => { args => [ '--bcrypt-cost', 4, '--election-timeout', 3000 ] })->start;
$etcd->move_leader(1);
my $credentials = PostgreSQL::Test::Utils::tempdir() . '/credentials';
write_file($credentials, "zklock:secret\n");
chmod 0600, $credentials;
$etcd->add_user('zklock', 'secret', ROOT . '/');
$etcd->enable_auth('root');
my $node = zk_server('a', $etcd, conf => "zklock.session_timeout = 40s\nzklock.credentials_file = '$credentials'");
my $third = $etcd->hosts(3) =~ s{.*/}{}r;
my $client = ZkTest::Session->new($node);
my $token = $client->query(q{SELECT zk_lock_acquire('held')});
$node->wait_for_log(qr/etcd does not show its status|zklock: etcd [\d.]+ at /);
my $hides_status = log_since($node, 0) =~ /etcd does not show its status/;

sub await_session
{
	my ($condition) = @_;
	poll_until(sub { sql($node, "SELECT $condition FROM zk_session") eq 't' }) // die "never true: $condition";
	return;
}

# Returns when the worker has noticed the alarm.
sub raise_alarm
{
	my $member = $etcd->status(1)->{header}{member_id};
	$etcd->v3_ok('maintenance/alarm', { action => 'ACTIVATE', memberID => $member, alarm => 'NOSPACE' });

	# If etcd hides its status, the worker notices the alarm at its first write on a new connection.
	if ($hides_status)
	{
		$etcd->proxy($_, 'cut') foreach $etcd->all;
	}
	answer_becomes($client, q{SELECT zk_xact_lock_acquire('refused')}, qr/space exceeded/, 'the alarm refuses requests');
	return await_session(q{trouble ~ 'space exceeded|NOSPACE'});
}

# Ends the alarm, and returns the member at which the next lock is granted.
sub member_of_next_grant
{
	$etcd->disarm;
	my $query = q{SELECT zk_xact_lock_acquire('next'); SELECT coordinator_server FROM zk_session};
	my $member;
	poll_until(sub { ($member) = $client->query($query) =~ /^\d+\n(.+)\z/m }) // die 'no lock is granted';
	return $member;
}

raise_alarm();
member_of_next_grant();
is($client->query(q{SELECT zk_fencing_token('held')}), $token, 'with equal members, grants resume, and a held lock stays');

$etcd->put('/ballast', 1);
raise_alarm();

# Member 3 must have saved the alarm, or it would raise it again from its log. A defragmentation saves.
$etcd->v3_ok('kv/range', { key => EtcdCli::b64('/ballast') }, node => 3);
$etcd->defrag(3);
$etcd->kill_node(3);
$etcd->start_node(3);
shut_out($etcd, 1, 2);
await_session("coordinator_server = '$third'");
$etcd->proxy($_, 'accept') foreach 1, 2;
$etcd->v3('kv/deleterange', { key => EtcdCli::b64('/ballast') }, node => 1, anonymous => 1);
is(join(' ', map { $etcd->v3_ok('kv/range', { key => EtcdCli::b64('/ballast') }, node => $_)->{count} // 0 } 1 .. 3),
	'0 0 1', 'the restarted member has diverged');

# The check of the new connection ends after T/8 without a result. A periodic check must not hide the
# lack of another one, so the other members answer slowly.
await_session('heartbeats > ' . sql($node, 'SELECT heartbeats + 3 FROM zk_session'));
$etcd->proxy($_, 'delay', 150) foreach 1, 2;
isnt(member_of_next_grant(), $third, 'after the alarm, the diverged member grants nothing');
session_becomes($node, 'trouble', qr/are not used: \Q$third\E/, 'the server reports it');

$client->quit;
$node->stop('immediate');
done_testing();
