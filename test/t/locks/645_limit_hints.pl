# At a limit of locks, the hint names what frees them: a release, or the end of the transaction.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => "zklock.max_locks = 32\nzklock.reserved_locks = 4\n");
sql($node, <<'END');
CREATE ROLE per_backend LOGIN; CREATE ROLE per_role LOGIN; CREATE ROLE unlimited LOGIN; CREATE ROLE admin LOGIN SUPERUSER;
ALTER ROLE per_role SET zklock.max_locks_per_backend = 0;
ALTER ROLE unlimited SET zklock.max_locks_per_backend = 0;
ALTER ROLE unlimited SET zklock.max_locks_per_role = 0;
CREATE TABLE work ();
GRANT INSERT ON work TO PUBLIC;
SELECT zk_grant(r, 'job') FROM unnest('{per_backend, per_role, unlimited}'::text[]) r;
END

foreach my $limit ([ per_backend => 8 ], [ per_role => 16 ], [ unlimited => 28 ], [ admin => 32 ])
{
	my ($role, $n) = @$limit;
	my $session = ZkTest::Session->new($node, user => $role);
	my $each = "FROM generate_series(1, $n) i";
	foreach my $case (
		[ 'held', "SELECT zk_lock_acquire('n' || i) $each", 'Release locks[.,]' ],
		[ 'released after a write', "INSERT INTO work DEFAULT VALUES; SELECT zk_lock_acquire('n' || i), zk_lock_release('n' || i) $each", 'Run COMMIT' ],
		[ 'transaction-level', "SELECT zk_xact_lock_acquire('n' || i) $each", 'Run COMMIT' ],
		[ 'both levels', "SELECT zk_xact_lock_acquire('n' || i) $each; SELECT zk_lock_acquire('n1')", 'Release backend-level locks and run COMMIT' ])
	{
		my ($what, $fill, $hint) = @$case;
		poll_until(sub { sql($node, 'SELECT locks_used FROM zk_session') == 0 }) // die 'locks are left';
		$session->query("BEGIN; $fill");
		like($session->query("SAVEPOINT s; SELECT $_; ROLLBACK TO s"), qr/too many zklock locks.*\nHINT:  $hint/s, "$role, $what: $_")
		  foreach q{zk_lock_acquire('more')}, q{zk_locks_acquire('{a,b}')};
		$session->query($_) foreach $hint =~ /Release/ ? 'SELECT zk_lock_release_all()' : (), $hint =~ /COMMIT/ ? 'COMMIT' : ();
		like($session->query(q{SELECT zk_xact_lock_acquire('more')}), qr/^\d+$/, "$role, $what: the remedy works");
		$session->query('ROLLBACK');
	}
	$session->quit;
}

$node->stop;
done_testing();
