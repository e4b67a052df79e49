# A transaction that fences many resources remembers the right token for each of them, through
# savepoints that are released and rolled back.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Cluster;
use Test::More;
use ZkTest;

# The server only fences, so it accepts any token.
my $node = PostgreSQL::Test::Cluster->new('target');
$node->init;
$node->append_conf('postgresql.conf', 'max_locks_per_transaction = 1024');
$node->start;
sql($node, <<'END');
CREATE EXTENSION zklock;
CREATE PROCEDURE present(first int, last int, token bigint) LANGUAGE sql AS $$
	SELECT count(zk_fence_check('r/' || i, token)) FROM generate_series(first, last) i
$$;
SELECT format($$CREATE TABLE t%1$s (x int);
	CREATE TRIGGER guard BEFORE INSERT ON t%1$s EXECUTE FUNCTION zk_fence_guard('r/%1$s')$$, i)
FROM unnest('{1,1500,2500,3500,4500}'::int[]) i \gexec
END

my $session = ZkTest::Session->new($node);
is($session->query(<<'END'), '', 'tokens are presented at three levels');
BEGIN;
CALL present(1, 2000, 10);
SAVEPOINT kept;
CALL present(1001, 3000, 20);
SAVEPOINT undone;
CALL present(1, 4000, 30);
ROLLBACK TO undone;
RELEASE kept
END
is($session->query(q{SELECT string_agg(token || ':' || n, ' ' ORDER BY token) FROM (SELECT token, count(*) n FROM zk_fence GROUP BY 1) t}),
	'10:1000 20:2000', 'the marks are those of the levels that were kept');
is($session->query("INSERT INTO t$_ VALUES (1)"), '', "resource $_ passes its guard") foreach 1, 1500, 2500;
like($session->query("SAVEPOINT s; INSERT INTO t$_ VALUES (1); ROLLBACK TO s"), qr/ERROR:  ZK004/, "resource $_ has no token")
  foreach 3500, 4500;
like($session->query('SAVEPOINT s; CALL present(1500, 1500, 10); ROLLBACK TO s'), qr/ERROR:  ZK002/,
	'the token of the outer level is stale now');
is($session->query('CALL present(3001, 4000, 5); INSERT INTO t3500 VALUES (1); COMMIT'), '', 'a rolled-back token is forgotten');
like($session->query('INSERT INTO t1 VALUES (2)'), qr/ERROR:  ZK004/, 'the next transaction has presented nothing');

$session->quit;
$node->stop;
done_testing();
