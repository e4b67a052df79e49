# What people complain of in lock clients of etcd, as far as no other test has it (test/known-failures.md has the
# list).
#
# This file runs alone: it checks the limits for a lost event and a change of leader.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use PostgreSQL::Test::Utils qw(slurp_file);
use ZkTest;

etcd_only('what people complain of in clients of etcd');

use constant T => 6;

my $etcd = coordinator(nodes => 3, proxy => 1, quorum_proxy => 1)->start;
my $node = zk_server('a', $etcd, conf => 'zklock.session_timeout = ' . T . 's');
my $session = ZkTest::Session->new($node);

# Somebody waits for what a client of others holds.
sub wait_behind
{
	my ($lock, $mode) = @_;
	my $foreign = hold_lock($etcd, $lock, 'another client');
	$session->send("SELECT zk_lock_acquire('$lock', '$mode')");
	poll_until(sub { $etcd->ls(lock_directory($lock)) == 2 }) // die 'no waiter';
	return $foreign;
}

sub takes
{
	my $since = time;
	my $answer = $session->wait // '';
	return ($answer, time - $since);
}

# The lease is gone while somebody waits (#11456, #9921; with modes #16221): what he gets then is by a key
# that there is, on the lease that his server has.
foreach my $mode (qw(exclusive read write))
{
	foreach my $round (1 .. 3)
	{
		my $lock = "revoked/$mode $round";
		my $foreign = wait_behind($lock, $mode);
		ok(expire_session($etcd, 'a'), "$lock: the lease of who waits is revoked");
		$foreign->release;
		my ($token) = takes();
		like($token, qr/^\d+$/, "$lock: then he gets the lock");
		my ($key) = map { lock_directory($lock) . "/$_" } $etcd->ls(lock_directory($lock));
		my $stat = defined $key ? $etcd->stat($key) : {};
		is($stat->{czxid}, $token, "$lock: by a key that is there");
		is($stat->{ephemeralOwner}, session_of($etcd, 'a'), "$lock: on the lease that the server has");
		$session->query("SELECT zk_lock_release('$lock')");
		wait_for_lease($node);
	}
}

# An event is lost (#17529, #18089): it is looked again every 15 seconds.
{
	my $foreign = wait_behind('lost event', 'exclusive');
	$etcd->proxy(undef, 'drop_events');
	$foreign->release;
	my ($token, $took) = takes();
	$etcd->proxy(undef, 'pass');
	like($token, qr/^\d+$/, 'the event of the deletion is lost: granted all the same');
	cmp_ok($took, '<', 18, 'within 15 seconds, and a look');
	$session->query('SELECT zk_lock_release_all()');
}

# The member is cut off from the others, and says nothing but that it cannot (#8980, #8673; patroni #3335).
{
	my ($member) = $etcd->followers;
	move_to($etcd, $node, $member);
	wait_for_lease($node);
	my $held = ZkTest::Session->new($node);
	my $held_token = $held->query(q{SELECT zk_lock_acquire('held meanwhile')});
	my $foreign = wait_behind('cut off', 'exclusive');
	my $offset = -s $node->logfile;
	$etcd->isolate($member);
	$foreign->release;
	my ($token, $took) = takes();
	like($token, qr/^\d+$/, 'a member that is cut off: granted by way of another one');
	cmp_ok($took, '<', T / 4 + 3, 'after a quarter of the lease, and what it takes to begin there');
	is($held->query(q{SELECT zk_fencing_token('held meanwhile')}), $held_token, 'what was held is held on');
	unlike(slurp_file($node->logfile, $offset), qr/lapsed/, 'without a lapse');
	$etcd->rejoin($member);
	$etcd->wait_for_quorum;
	$held->quit;
	$session->query('SELECT zk_lock_release_all()');
}

# A lease that does not end (#14019, #13975), or none at all: the key is named, and can be taken away.
{
	my $foreign = wait_behind('for ever', 'exclusive');
	like(sql($node, q{SELECT string_agg(concat_ws(' ', node, description), '; ') FROM (SELECT q.node, q::text AS description FROM zk_lock_queue('for ever') q) x}),
		qr/another client/, 'a lease that does not end: zk_lock_queue shows whose it is');
	is(sql($node, q{SELECT zk_lock_break('for ever', '100 ms')}), 'deleted', 'zk_lock_break takes it away');
	my ($token) = takes();
	like($token, qr/^\d+$/, 'and who waited has it');
	$session->query('SELECT zk_lock_release_all()');
	$foreign->release;
}

# Each change of leader gives the leases of the dead their time again (#9395).
{
	my $dead = zk_server('dead', $etcd, conf => 'zklock.session_timeout = ' . T . 's');
	my $holder = ZkTest::Session->new($dead);
	$holder->query(q{SELECT zk_lock_acquire('of the dead')});
	$session->send(q{SELECT zk_lock_acquire('of the dead')});
	poll_until(sub { contenders($etcd, 'of the dead') == 2 }) // die 'no waiter';
	$dead->stop('immediate');
	my $since = time;
	foreach (1 .. 2)
	{
		poll_until(sub { time > $since + $_ * T / 2 }, T);
		$etcd->move_leader(($etcd->followers)[0]);
	}
	my ($token) = takes();
	my $took = time - $since;
	like($token, qr/^\d+$/, 'two changes of leader after its holder died, a lock comes free');
	cmp_ok($took, '<', T + T + 6, sprintf 'a lease after the last of them: %.1f s', $took);
}

$node->stop;
done_testing();
