# At each change of leader all keys of a server move to another lease. With 8,000 of them, and T = 10 s, the old
# lease does not run out meanwhile. When the leader changes again in the middle of it, it may; no lock is lost.
# The move has to end within T, so this file runs alone.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use PostgreSQL::Test::Utils qw(slurp_file);
use ZkTest;

etcd_only('keys that move to another lease');

use constant { MOST => 8000, CHUNK => 60 };

my $etcd = coordinator(nodes => 3, proxy => 1)->start;

# The old lease lasts for 10 s. On a machine that is busy with other things there are as many locks as members can write in 3.
my $since = time;
foreach my $n (1 .. 20)
{
	$etcd->txn([], [ map { EtcdCli::put_op("/speed/$n/$_", 'x' x 200) } 1 .. CHUNK ]);
}
my $per_chunk = (time - $since) / 20;
my $locks = int(3 / $per_chunk) * CHUNK;
$locks = $locks > MOST ? MOST : $locks < CHUNK ? CHUNK : $locks;
diag sprintf '%.0f ms for %d keys: %d locks', 1000 * $per_chunk, CHUNK, $locks;
my $node = zk_server('a', $etcd, conf => "zklock.session_timeout = 10s\nzklock.max_locks = 20000");
my $session = ZkTest::Session->new($node);
is($session->query(sprintf(q{SELECT count(zk_lock_acquire('moved/n' || i)) FROM generate_series(1, %d) i}, $locks), 300),
	$locks, "$locks locks");

# How many keys are on which lease.
sub leases
{
	my %count;
	$count{ sprintf '%x', $_->{lease} }++ foreach $etcd->range(ROOT . '/moved/', timeout => 30);
	return \%count;
}

foreach my $changes (1, 2)
{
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
	my $count;
	ok( defined poll_until(
			sub {
				my $lease = session_of($etcd, 'a');
				# Listing the keys would slow the move, which takes one revision for each chunk.
				return 0 if $lease eq $before || $etcd->revision < $revision + $locks / CHUNK;
				$count = leases();
				return ($count->{$lease} // 0) == $locks;
			}),
		"$changes change(s) of leader: all are on another lease") or diag explain $count;
	my $replacements = sql($node, 'SELECT lease_replacements FROM zk_session') - $replaced;
	ok($replacements >= 1 && $replacements <= $changes + 1, "zk_session counts it: $replacements");
	diag sprintf '%d keys, %d change(s) of leader: moved within %.1f s', $locks, $changes, time - $since;
	unlike(slurp_file($node->logfile, $offset), $changes == 1 ? qr/lapsed|is lost| ended, / : qr/is lost| ended, /,
		$changes == 1 ? 'no lapse, no loss' : 'no loss');
	is($session->query(sprintf(q{SELECT count(*) FROM generate_series(1, %d) i WHERE zk_lock_is_held('moved/n' || i)}, $locks)), $locks, 'all are held');
}
is($session->query('SELECT zk_lock_release_all()', 300), $locks, 'all are given back');
is(nodes_left($etcd, $PostgreSQL::Test::Utils::timeout_default), 0, 'no key is left');
$node->stop;
done_testing();
