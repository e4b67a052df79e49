# At each change of leader all keys of a server move to another lease. With 8,000 of them, and T = 10 s, the old
# lease does not run out meanwhile. When the leader changes again in the middle of it, it may; no lock is lost.
# The move has to end within T, so this file runs alone.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use PostgreSQL::Test::Utils;
use ZkTest;

etcd_only('keys that move to another lease');

use constant { MOST => 8000, CHUNK => 60 };

my $etcd = coordinator(nodes => 3, proxy => 1)->start;

my $node = zk_server('a', $etcd, conf => "zklock.session_timeout = 10s\nzklock.max_locks = 20000");
my $session = ZkTest::Session->new($node);
my $locks;

# Hold as many locks as the members can now write in 3 s. The old lease lasts for 10 s.
sub hold_locks
{
	my $since = time;
	foreach my $n (1 .. 20)
	{
		$etcd->txn([], [ map { EtcdCli::put_op("/speed/$n/$_", 'x' x 200) } 1 .. CHUNK ]);
	}
	my $per_chunk = (time - $since) / 20;
	$locks = int(3 / $per_chunk) * CHUNK;
	$locks = $locks > MOST ? MOST : $locks < CHUNK ? CHUNK : $locks;
	diag sprintf '%.0f ms for %d keys: %d locks', 1000 * $per_chunk, CHUNK, $locks;
	is($session->query(sprintf(q{SELECT count(zk_lock_acquire('moved/n' || i)) FROM generate_series(1, %d) i}, $locks), 300),
		$locks, "$locks locks");
	return;
}

# How many keys are on which lease.
sub leases
{
	my %count;
	$count{ sprintf '%x', $_->{lease} }++ foreach $etcd->range(ROOT . '/moved/', timeout => 30);
	return \%count;
}

# Change the leader, and check the move. If the lease has run short because the machine has become slower,
# and $may_repeat is true, return false instead.
sub check_move
{
	my ($changes, $may_repeat) = @_;
	my $harm = $changes == 1 ? qr/lapsed|is lost| ended, / : qr/is lost| ended, /;
	my $before = session_of($etcd, 'a');
	my $offset = -s $node->logfile;
	my $replaced = sql($node, 'SELECT lease_replacements FROM zk_session');
	my $revision = $etcd->revision;
	my $since = time;
	$etcd->move_leader(($etcd->followers)[0]);
	if ($changes == 2)
	{
		poll_until(sub { (session_of($etcd, 'a') // $before) ne $before }) // die 'no other lease';
		$before = session_of($etcd, 'a');
		$etcd->move_leader(($etcd->followers)[0]);
	}
	my ($count, $has_moved);
	poll_until(
		sub {
			return 1 if log_since($node, $offset) =~ $harm;
			my $lease = session_of($etcd, 'a') // return 0;
			# Listing the keys would slow the move, which takes one revision for each chunk.
			return 0 if $lease eq $before || $etcd->revision < $revision + $locks / CHUNK;
			$count = leases();
			return $has_moved = ($count->{$lease} // 0) == $locks;
		});
	my $log = log_since($node, $offset);
	return 0 if $may_repeat && $log =~ $harm && lease_ran_short($node, $offset);

	ok($has_moved, "$changes change(s) of leader: all are on another lease") or diag explain $count;
	my $replacements = sql($node, 'SELECT lease_replacements FROM zk_session') - $replaced;
	ok($replacements >= 1 && $replacements <= $changes + 1, "zk_session counts it: $replacements");
	diag sprintf '%d keys, %d change(s) of leader: moved within %.1f s', $locks, $changes, time - $since;
	unlike($log, $harm, $changes == 1 ? 'no lapse, no loss' : 'no loss');
	is($session->query(sprintf(q{SELECT count(*) FROM generate_series(1, %d) i WHERE zk_lock_is_held('moved/n' || i)}, $locks)), $locks, 'all are held');
	return 1;
}

hold_locks();
foreach my $changes (1, 2)
{
	foreach my $attempt (1 .. SURVIVAL_ATTEMPTS)
	{
		last if check_move($changes, $attempt < SURVIVAL_ATTEMPTS);
		diag 'the lease ran short, so the change is repeated';
		wait_for_lease($node);
		$session->query('SELECT zk_lock_release_all()', 300);
		nodes_left($etcd, $PostgreSQL::Test::Utils::timeout_default) == 0 or die 'keys are left';
		hold_locks();
	}
}
is($session->query('SELECT zk_lock_release_all()', 300), $locks, 'all are given back');
is(nodes_left($etcd, $PostgreSQL::Test::Utils::timeout_default), 0, 'no key is left');
$node->stop;
done_testing();
