# A write through a parent needs the token of each guarded table that it changes, and of no other.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => "zklock.session_timeout = 40s\ntrack_counts = off\nautovacuum = off");
my ($host, $port) = ($node->host, $node->port);
sub guard { my ($table, $lock) = @_; return "CREATE TRIGGER guard BEFORE INSERT OR UPDATE OR DELETE ON $table EXECUTE FUNCTION zk_fence_guard('$lock');"; }

# The regions 1, 2 and 4 have a lock of that name, and region 3 has none. The guard of region 2 is above its leaf.
sql($node, <<"END" . guard('one', 1) . guard('two', 2) . guard('far', 4) . guard('heir', 1));
CREATE TABLE region (id int PRIMARY KEY);
INSERT INTO region VALUES (1), (2), (3);
CREATE TABLE sale (region int REFERENCES region ON DELETE CASCADE, n int, UNIQUE (region, n)) PARTITION BY LIST (region);
CREATE TABLE one PARTITION OF sale FOR VALUES IN (1);
CREATE TABLE two PARTITION OF sale FOR VALUES IN (2) PARTITION BY LIST (n);
CREATE TABLE leaf PARTITION OF two DEFAULT;
CREATE TABLE three PARTITION OF sale FOR VALUES IN (3);
INSERT INTO sale VALUES (1, 1), (2, 1), (3, 1);
CREATE VIEW sales AS TABLE sale;

CREATE TABLE parent AS SELECT 3 AS region, 1 AS n;
CREATE TABLE heir () INHERITS (parent);
INSERT INTO heir VALUES (1, 1);

CREATE EXTENSION postgres_fdw;
CREATE SERVER here FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '$host', port '$port', dbname 'postgres');
CREATE USER MAPPING FOR CURRENT_USER SERVER here;
CREATE TABLE stored AS SELECT 4 AS region, 1 AS n;
CREATE TABLE mixed (region int, n int) PARTITION BY LIST (region);
CREATE TABLE near PARTITION OF mixed DEFAULT;
CREATE FOREIGN TABLE far PARTITION OF mixed FOR VALUES IN (4) SERVER here OPTIONS (table_name 'stored');
END
my ($one, $two) = map { ZkTest::Session->new($node) } 1, 2;
sub must { my ($session, $sql) = @_; my $answer = $session->query($sql); die "$sql: $answer" if $answer =~ /ERROR/; return $answer; }
must($one, <<'END');
SET plan_cache_mode = force_generic_plan;
PREPARE change (int) AS UPDATE sale SET n = 2 WHERE region = $1;
PREPARE remove (int) AS DELETE FROM sale WHERE region = $1;
PREPARE move (int, int) AS UPDATE sale SET region = $2, n = 2 WHERE region = $1;
PREPARE remove_far (int) AS DELETE FROM mixed WHERE region = $1
END

# Returns the locks that a write needs. It acquires each one that a refusal names, until the write passes.
sub needs
{
	my ($write) = @_;
	my @locks;
	while (@locks < 4)
	{
		my $answer = $one->query(join '', 'BEGIN;', (map { "SELECT zk_xact_lock_acquire('$_');" } @locks), $write);
		$one->query('ROLLBACK');
		return join ' ', sort @locks if $answer !~ /ERROR/;
		push @locks, $answer =~ /ZK004: no fencing token for "(.)"/ ? $1 : return $answer;
	}
	return 'too many';
}

sub copy { my (@regions) = @_; return qq{COPY sale FROM PROGRAM 'printf "%s,9\\n" @regions' (FORMAT csv)}; }
my $merge = 'MERGE INTO sale USING region ON id = region';
foreach my $write (
	'INSERT INTO sale VALUES (@, 9)', 'INSERT INTO sales VALUES (@, 9)', copy('@'),
	'INSERT INTO sale VALUES (@, 1) ON CONFLICT (region, n) DO UPDATE SET n = 2',
	'UPDATE sale SET n = 2 WHERE region = @', 'UPDATE sale SET n = 2 WHERE region + 0 = @ RETURNING *', 'EXECUTE change (@)',
	'DELETE FROM sale WHERE region + 0 = @', 'EXECUTE remove (@)', 'EXPLAIN ANALYZE EXECUTE remove (@)',
	'WITH unread AS (DELETE FROM sale WHERE region + 0 = @) SELECT', 'DELETE FROM region WHERE id = @',
	"$merge WHEN MATCHED AND id + 0 = @ OR n < 0 THEN DELETE", "$merge WHEN MATCHED AND id = @ THEN UPDATE SET n = 2",
	"$merge AND n = 9 WHEN NOT MATCHED AND id = @ THEN INSERT VALUES (id, 9)",
	'EXECUTE move (3, @)', 'UPDATE sale SET region = @, n = 2 WHERE region = 3', 'EXECUTE move (@, 3)',
	'EXECUTE change (3);' . copy('@'))
{
	is(join('/', map { needs($write =~ s/@/$_/gr) } 1 .. 3), '1/2/', $write);
}
is(needs($_), '1 2', "$_ needs both") foreach 'DELETE FROM sale', copy(3, 2, 1), 'EXECUTE move (1, 2)',
  'WITH a AS (DELETE FROM sale WHERE region + 0 = 1 RETURNING n) UPDATE sale SET n = 2 WHERE region + 0 IN (SELECT n + 1 FROM a)';
is(needs('DELETE FROM sale WHERE n = 9'), '', 'a write that finds no row needs no token');
is(join('/', map { needs("DELETE FROM parent WHERE region = $_") } 1, 3), '1/', 'an inheritance child');
is(join('/', map { needs("EXECUTE remove_far ($_)") } 4, 3), '4/', 'a foreign partition');
is(needs('ALTER TABLE one DISABLE TRIGGER guard; DELETE FROM sale'), '2', 'a disabled guard');
is(needs(q{DELETE FROM sale WHERE region = 1 AND zk_xact_lock_acquire('1') > 0}), '', 'the statement can acquire the lock');
is(needs(q{CREATE OR REPLACE TRIGGER guard BEFORE DELETE ON one EXECUTE FUNCTION zk_fence_guard('1');} . $_->[0]), $_->[1], "a guard for DELETE: $_->[0]")
  foreach [ 'EXECUTE move (1, 3)', '1' ], [ 'EXECUTE change (1)', '' ];

# A plan also has tables that it leaves unchanged. Their guards must not refuse a holder that has no token for them.
my $reader = q{SELECT zk_xact_lock_acquire('1', mode => 'read');};
is(needs("$reader EXECUTE change (3)"), '', 'a read lock of an unchanged partition');
like($one->query("BEGIN; $reader EXECUTE change (1)"), qr/ZK004/, 'does not suffice to change it');
$one->query('ROLLBACK');
is(needs(q{SELECT zk_xact_lock_acquire('1'); CREATE FUNCTION tidy() RETURNS int LANGUAGE sql AS 'DELETE FROM public.sale WHERE region + 0 = 3 RETURNING 1';
	CREATE MATERIALIZED VIEW tidied AS SELECT tidy()}), '', 'a restricted operation beside a guarded partition');

my $recount = <<'END';
SET LOCAL track_counts = on;
CREATE FUNCTION recount() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE sale SET n = 2 WHERE region + 0 = 3 AND n = 1; RETURN NULL; END';
CREATE TRIGGER recount AFTER INSERT ON sale EXECUTE FUNCTION recount();
END
is(join('/', map { needs($recount . copy($_)) } 1 .. 3), '1/2/', 'a COPY whose trigger locks all partitions');

# What COPY knows of the partitions does not outlast a change of one.
is(needs(copy(3)), '', 'a COPY into a partition without a guard');
must($two, guard('three', 3));
is(needs(copy(3)), '3', 'needs a token after another connection has added one');
is(must($two, q{SELECT status FROM zk_check() WHERE subject ~ '^(guards|table )'}), 'ok', 'zk_check() finds no way past these guards');

# The last call of an SQL function finds no more memory in use than an early one.
my $growth = must($one, <<'END');
BEGIN;
DO $$ BEGIN PERFORM zk_xact_lock_acquire('1'); END $$;
CREATE FUNCTION sell(n int) RETURNS void LANGUAGE sql AS 'DELETE FROM sale WHERE n = -$1; INSERT INTO sale VALUES (1, $1)';
CREATE FUNCTION used() RETURNS numeric LANGUAGE sql AS 'SELECT sum(used_bytes) FROM pg_backend_memory_contexts';
SELECT max(bytes) - min(bytes) FROM (
	SELECT sell(n), CASE WHEN n IN (1000, 3000) THEN used() END AS bytes FROM generate_series(10, 3000) n) calls;
ROLLBACK
END
cmp_ok($growth, '<', 200_000, 'the checks keep no memory in an SQL function');

my $old = must($two, q{SELECT zk_xact_lock_acquire('1')});
must($one, q{BEGIN; SELECT zk_xact_lock_acquire('1'); EXECUTE change (1); COMMIT});
like($two->query("SELECT zk_fence_check('1', $old)"), qr/ZK002/, 'a write through the parent raises the mark');

# The statement's snapshot lacks a former holder's row, so it finds nothing to delete.
foreach my $case ([ 1, 'one' ], [ 2, 'two' ])
{
	my ($region, $table) = @$case;
	$old = must($two, "SELECT zk_xact_lock_acquire('$region')");
	must($two, "BEGIN; SELECT zk_fence_check('$region', $old); INSERT INTO $table VALUES ($region, 7)");
	$one->send("SELECT zk_lock_acquire('$region'); DELETE FROM sale WHERE region = $region AND n = 7");
	ok($node->poll_query_until('postgres', q{SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'}),
		"$table: a holder waits for the former one");
	must($two, 'COMMIT');
	like($one->wait, qr/40001/, "$table: and does not miss its late commit");
}

$_->quit foreach $one, $two;
$node->stop;
done_testing();
