# An orphan is a key on a server's lease that no request owns. No request adopts it, and the worker deletes it.
# No deletion hits a later key of the same name.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils;
use ZkTest;

etcd_only('keys that stay on a lease; 061_lost_data and 066_late_nodes have the nodes of ZooKeeper');

my $etcd = coordinator(proxy => 1)->start;

# The session of this server as it appears in key names, and its lease.
sub session_and_lease
{
	my ($server) = @_;
	my ($member) = $etcd->range(ROOT . "/.zklock/$server-");
	return ($member->{key} =~ s/^.*-//r, $member->{lease});
}

# With this timeout the next sweep is minutes away, so the requests meet the orphans.
my $slow = zk_server('slow', $etcd, conf => 'zklock.session_timeout = 300s');
my $quick = zk_server('quick', $etcd, hosts => $etcd->direct_hosts(1), conf => 'zklock.session_timeout = 8s');
my $writer = ZkTest::Session->new($slow);
my $reader = ZkTest::Session->new($quick);

foreach my $answer (qw(arrives is-lost))
{
	my $lock = "reused/$answer";
	my ($id, $lease) = session_and_lease('slow');
	# The next request gets the first name when all earlier ones are gone.
	poll_until(sub { !grep { m{//$id-} } $etcd->lsr(ROOT) }) // die 'a key is left';
	my $orphan = $etcd->put(lock_directory($lock) . "/$id-0", '{"server":"slow","mode":"read"}', $lease);
	my $read_token = $reader->query("SELECT zk_lock_acquire('$lock', 'read')");
	$etcd->proxy(1, 'lose_reply', 'create') if $answer eq 'is-lost';
	$writer->send("SELECT zk_lock_acquire('$lock', 'write')");
	ok(defined poll_until(sub { in_mode($etcd, $lock, 'write') == 1 }), "the answer $answer: the writer creates a key of its own");
	is(scalar(grep { $_->{create_revision} == $orphan } $etcd->range(lock_directory($lock) . '/')), 0, 'the orphan is gone');
	ok(!$writer->answered, 'the writer waits for the reader on the other server');
	$reader->query('SELECT zk_lock_release_all()');
	cmp_ok($writer->wait, '>', $read_token, 'and then gets a higher token');
	$writer->query('SELECT zk_lock_release_all()');
}

# More orphans than one transaction takes, beside requests that reuse their names all the time.
{
	my ($id, $lease) = session_and_lease('quick');
	my $token = $reader->query(q{SELECT zk_lock_acquire('kept')});
	my @foreign = (lock_directory('foreign') . '/0000000000000001-0', '/elsewhere//' . "$id-5");
	my @load = begin_load($quick);
	$etcd->put($_, '', $lease) foreach @foreign;
	$etcd->txn([], [ map { EtcdCli::put_op(lock_directory("orphans/n$_") . "/$id-" . $_ % 4, '', $lease) } 1 .. 100 ]);
	ok(defined poll_until(sub { !$etcd->lsr(ROOT . '/orphans') }), 'the sweep deletes 100 orphans');
	ok(defined poll_until(sub { 100 == (() = log_since($quick, 0) =~ /removed orphaned etcd key "$id-\d" of lock "orphans\/n\d+"/g) }),
		'and logs each of them');
	end_load(@load);
	unlike(log_since($quick, 0), qr/is lost|of lock "(?:load|kept)"/, 'it deletes no key of a request');
	is($reader->query(q{SELECT zk_fencing_token('kept')}), $token, 'the held lock is kept');
	is(scalar(map { $etcd->entry($_) } @foreign), 2, 'keys of other sessions and other roots stay');
}
$_->quit foreach $reader, $writer;
$_->stop foreach $quick, $slow;

# Calls a function, and returns when the proxy holds the next deletion.
sub hold_deletion
{
	my ($cause) = @_;
	$etcd->proxy(1, 'hold_at', 'delete');
	$cause->();
	poll_until(sub { $etcd->proxy(1, 'status') =~ /freeze/ }) // die 'no deletion is sent';
	return;
}

{
	my $node = zk_server('late', $etcd, conf => 'zklock.session_timeout = 12s');
	my ($session, @others) = map { ZkTest::Session->new($node) } 0 .. 4;
	my ($id) = session_and_lease('late');
	my $key_of = sub { my ($lock, $place) = @_; return lock_directory($lock) . "/$id-" . ($place // 0) };
	my $release = sub {
		$session->query('SELECT zk_lock_release_all()');
		poll_until(sub { sql($node, 'SELECT locks_used FROM zk_session') == 0 }) // die 'a request is left';
	};
	my $leave_orphans = sub {
		my @keys = @_;
		my (undef, $lease) = session_and_lease('late');
		$etcd->txn([], [ map { EtcdCli::put_op($_, '', $lease) } splice @keys, 0, 100 ]) while @keys;
	};

	# A sweep has listed several batches of keys. Requests take some of those names before it reads them.
	$release->();
	hold_deletion(sub { $leave_orphans->(map { $key_of->('listed/n' . int($_ / 4), $_ % 4) } 0 .. 399) });
	$etcd->delete($key_of->('listed/n0', $_)) foreach 0 .. 3;
	$_->send(q{SELECT zk_lock_acquire('listed/n0', 'read')}) foreach @others;
	answer_becomes($node, 'SELECT count(*) FROM zk_locks', 4, 'four requests come during a sweep');
	$etcd->proxy(1, 'pass');
	$_->wait foreach @others;
	poll_until(sub { (() = $etcd->lsr(ROOT . '/listed')) <= 4 }) // die 'the sweep does not end';
	unlike(log_since($node, 0), qr/is lost|of lock "listed\/n0"/, 'the sweep spares keys that are newer than its list');
	$_->quit foreach @others;

	# A deletion stays in the network while the worker reconnects, and gives the key's name to a new request.
	my %causes = (
		sweep => sub { $leave_orphans->($key_of->('sweep')) },
		release => sub { $session->query(q{SELECT zk_xact_lock_acquire('release')}) });
	foreach my $lock (qw(sweep release))
	{
		$release->();
		hold_deletion($causes{$lock});
		$etcd->proxy(1, 'strand');
		$release->();
		$session->query("SELECT zk_lock_acquire('$lock')");
		is(join(' ', contenders($etcd, $lock)), "$id-0", "$lock: a new key has the name");
		$etcd->proxy(1, 'deliver');
		my $heartbeats = heartbeats($etcd, $node);
		poll_until(sub { heartbeats($etcd, $node) > $heartbeats + 1 }) // die 'no heartbeats';
		is(join(' ', contenders($etcd, $lock)), "$id-0", "$lock: the delayed deletion spares it");
	}
	$session->quit;
	$node->stop;
}

# A restore brings a released key back. Other writes raise the revision before the server reconnects, so
# its session goes on.
{
	my $node = zk_server('restored', $etcd, conf => 'zklock.session_timeout = 20s');
	my $session = ZkTest::Session->new($node);
	my $snapshot = PostgreSQL::Test::Utils::tempdir_short() . '/snapshot';
	$session->query(q{SELECT zk_lock_acquire('released')});
	$etcd->save($snapshot);
	$session->query(q{SELECT zk_lock_release('released')});
	nodes_become($etcd, 'released', 0) // die 'not released';
	shut_out($etcd, 1);
	$etcd->restore($snapshot);
	$etcd->put('/others', $_) foreach 1 .. 10;
	is(contenders($etcd, 'released'), 1, 'the restore brings the released key back');
	$etcd->proxy(1, 'accept');
	ok(defined nodes_become($etcd, 'released', 0, 40), 'it is gone within twice the session timeout');
	$session->quit;
	$node->stop;
}
done_testing();
