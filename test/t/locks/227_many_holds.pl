# A backend with many locks finds them through an index, and the end of a subtransaction visits
# only some of them. The results must not depend on either.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

use constant NAMES => 150;

my $zk = coordinator()->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 30s');
my $session = ZkTest::Session->new($node);
my $all = 'generate_series(1, ' . NAMES . ') i';

# In a transaction that has not written, locks follow the rules of advisory locks. Random steps are
# applied to both kinds. The query lists the names for which the two differ.
{
	my $differences = <<"END";
SELECT string_agg(i::text, ',') FROM $all
WHERE zk_lock_is_held('r/' || i) <> (i IN (SELECT objid::int FROM pg_locks WHERE locktype = 'advisory'))
END
	srand 1;
	my @backend_level;
	foreach my $transaction (1 .. 4)
	{
		my ($depth, @wrong) = (0);
		$session->query('BEGIN');
		foreach my $step (1 .. 400)
		{
			my ($choice, $i) = (rand, 1 + int rand NAMES);
			my $sql;
			if ($choice < 0.35)
			{
				$sql = "SELECT pg_advisory_xact_lock($i), zk_xact_lock_acquire('r/$i') > 0";
			}
			elsif ($choice < 0.55)
			{
				push @backend_level, $i;
				$sql = "SELECT pg_advisory_lock($i), zk_lock_acquire('r/$i') > 0";
			}
			elsif ($choice < 0.7 && @backend_level)
			{
				$i = splice @backend_level, int rand @backend_level, 1;
				$sql = "SELECT pg_advisory_unlock($i) AND zk_lock_release('r/$i')";
			}
			elsif ($choice < 0.84 || $depth == 0)
			{
				$sql = 'SAVEPOINT s' . ++$depth;
			}
			else
			{
				$depth = 1 + int rand $depth;
				$sql = ($choice < 0.92 ? "ROLLBACK TO s$depth" : 'RELEASE s' . $depth--) . "; $differences";
			}
			my $answer = $session->query($sql);
			push @wrong, "step $step, $sql: $answer" if $answer !~ /^(\|?t)?$/;
		}
		is_deeply(\@wrong, [], "transaction $transaction: the locks agree with advisory locks after each savepoint");
		is($session->query("COMMIT; $differences"), '', 'and after its end');
	}
	is($session->query('SELECT zk_lock_release_all()'), scalar @backend_level, 'the counts agree too');
}

# One of many locks is lost.
{
	is($session->query("SELECT count(zk_lock_acquire('l/' || i)) FROM $all"), NAMES, 'the backend holds many locks');
	is($session->query("SELECT bool_and(zk_fencing_token(name) = token) FROM zk_locks WHERE name LIKE 'l/%'"), 't', 'each has its own token');
	foreach my $i (70, 71)
	{
		lose($zk, "l/$i");
		wait_for_loss($node, "l/$i");
	}
	like($session->query('SELECT 1'), qr{ERROR:  ZK001: lock "l/70" is lost}, 'a loss among them is noticed');
	like($session->query(q{SELECT zk_lock_release('l/70')}), qr/had been lost/, 'the release acknowledges it');
	like($session->query('SELECT 1'), qr{ERROR:  ZK001: lock "l/71" is lost}, 'the second loss is still reported');
	like($session->query(q{SELECT zk_lock_acquire('l/71')}), qr/^\d+$/, 'that lock is acquired again');
	is($session->query("SELECT count(*) FROM $all WHERE i <> 70 AND zk_lock_release('l/' || i)"), NAMES - 1, 'the others were not lost');
}

$session->quit;
ok(!nodes_left($zk, $PostgreSQL::Test::Utils::timeout_default), 'no node is left');
$node->stop;
done_testing();
