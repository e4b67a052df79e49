# Where zklock is preloaded, a guard covers the partitions and children of its table. 056 has the other servers,
# and 643 compares zk_check() with the writes that pass.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => "zklock.session_timeout = 40s\nwal_level = logical\nmax_wal_senders = 2");
my $all = 'INSERT OR UPDATE OR DELETE';
my $call = q{EXECUTE FUNCTION zk_fence_guard('r')};
my $tables = <<'END';
CREATE TABLE root (id int PRIMARY KEY, n int) PARTITION BY RANGE (id);
CREATE TABLE middle PARTITION OF root FOR VALUES FROM (0) TO (100) PARTITION BY RANGE (id);
CREATE TABLE leaf PARTITION OF middle FOR VALUES FROM (0) TO (100);
END
sql($node, $tables . <<'END');
CREATE TABLE parent (id int, n int);
CREATE TABLE child (PRIMARY KEY (id)) INHERITS (parent);
CREATE VIEW leaves AS TABLE leaf;
CREATE ROLE writer;
GRANT ALL ON leaf TO writer;
SELECT zk_grant('writer', 'job')
END
my ($one, $two) = map { ZkTest::Session->new($node, name => $_) } qw(psql other);

sub outcome { my ($answer) = @_; return $answer =~ /ERROR:  (\w{5})/ ? $1 : 'ok'; }
sub must { my ($session, $sql) = @_; my $answer = $session->query($sql); die "$sql: $answer" if $answer =~ /ERROR/; return $answer; }

# Returns the outcome of a write after these statements, and rolls both back.
sub attempt
{
	my ($before, $write) = @_;
	must($one, "BEGIN; $before");
	my $outcome = outcome($one->query($write));
	$one->query('ROLLBACK');
	return $outcome;
}

my $acquire = q{SELECT zk_xact_lock_acquire('r')};
my $on_root = "CREATE TRIGGER guard BEFORE $all OR TRUNCATE ON root $call;";
my $on_rows = "CREATE TRIGGER guard BEFORE $all ON parent FOR EACH ROW $call;";
my $insert = 'INSERT INTO leaf VALUES (1)';

# This check comes first, because a stale cache would break the setup of the others.
must($two, "PREPARE change AS UPDATE leaf SET n = 1; EXECUTE change");
must($one, $on_root);
is(outcome($two->query('EXECUTE change')), 'ZK004', 'a new guard applies to a prepared statement of another connection');
must($one, 'DROP TRIGGER guard ON root');

my @writes = (
	'INSERT INTO @ VALUES (1)', 'UPDATE @ SET n = 1', 'DELETE FROM @', q{COPY @ FROM '/dev/null'},
	'WITH w AS (DELETE FROM @) SELECT', 'MERGE INTO @ USING (SELECT) s ON true WHEN MATCHED THEN DELETE',
	'EXPLAIN ANALYZE DELETE FROM @');
foreach my $case (
	[ $on_root, 'leaf', 'TRUNCATE @', 'DELETE FROM leaves' ],
	[ $on_root, 'middle', 'TRUNCATE @', 'DELETE FROM @ WHERE false' ],
	[ $on_root =~ s/root/parent/r, 'child', 'TRUNCATE @' ],
	[ "INSERT INTO child VALUES (0); $on_rows", 'child', 'UPDATE parent SET n = 1' ])
{
	my ($guard, $table, @more) = @$case;
	is(join(' ', attempt($guard, $_), attempt("$guard $acquire", $_)), 'ZK004 ok', "$_ needs the lock")
	  foreach map { s/@/$table/r } @writes, @more;
}
is(attempt($on_root, $_), 'ok', "$_ needs no token")
  foreach 'SELECT FROM leaf FOR UPDATE', 'EXPLAIN DELETE FROM leaf', q{COPY leaf TO '/dev/null'}, 'INSERT INTO child VALUES (1)';

# A statement can get its token while it runs. Other statements inside it neither end nor inherit its check.
sql($node, <<'END');
CREATE TABLE audit (n int);
CREATE FUNCTION lock_it() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	INSERT INTO audit VALUES (1);
	BEGIN INSERT INTO child VALUES (1), (1); EXCEPTION WHEN unique_violation THEN END;
	IF TG_ARGV[0] = 'yes' THEN PERFORM zk_xact_lock_acquire('r'); END IF;
	RETURN NULL;
END $$;
END
my $other_guard = $on_rows =~ s/'r'/'other'/r;
foreach my $write ('INSERT INTO leaf VALUES (1)', q{COPY leaf FROM '/dev/null'}, 'TRUNCATE leaf')
{
	my @outcomes = map {
		attempt("$on_root $other_guard CREATE TRIGGER a BEFORE INSERT OR TRUNCATE ON leaf EXECUTE FUNCTION lock_it('$_')", $write)
	} qw(yes no);
	is("@outcomes", 'ok ZK004', "$write: a trigger can acquire the lock");
}
is(attempt($on_root, q{INSERT INTO leaf SELECT 1 FROM zk_xact_lock_acquire('r')}), 'ok', 'so can the statement');
my $caught = q{DO 'BEGIN INSERT INTO leaf VALUES (1), (1); EXCEPTION WHEN unique_violation THEN END'};
is(attempt($on_root, "$caught; INSERT INTO audit VALUES (1)"), 'ok', 'a failed write leaves no check behind');

my $replica = 'SET LOCAL session_replication_role = replica';
my $upsert = "$insert ON CONFLICT (id) DO UPDATE SET n = 1";
my $on_child = $on_rows =~ s/parent/child/r;
my $dump = 'SET LOCAL check_function_bodies = off; SET LOCAL row_security = off';
foreach my $case (
	[ 'another event', 'ok', "CREATE TRIGGER guard BEFORE UPDATE ON root $call", $insert ],
	[ 'the UPDATE of ON CONFLICT', 'ZK004', "CREATE TRIGGER guard BEFORE UPDATE ON root $call", $upsert ],
	[ 'another column', 'ok', "CREATE TRIGGER guard BEFORE UPDATE OF id ON root $call", 'UPDATE leaf SET n = 1' ],
	[ 'a false condition', 'ok', "CREATE TRIGGER guard BEFORE INSERT ON root WHEN (false) $call", $insert ],
	[ 'a disabled guard', 'ok', "$on_root ALTER TABLE root DISABLE TRIGGER guard", $insert ],
	[ 'a replica', 'ok', "$on_root $replica", $insert ],
	[ 'a replica under ENABLE ALWAYS', 'ZK004', "$on_root ALTER TABLE root ENABLE ALWAYS TRIGGER guard; $replica", $insert ],
	[ 'a detached partition', 'ok', "$on_root ALTER TABLE root DETACH PARTITION middle", $insert ],
	[ 'a later partition', 'ZK004', "$on_root CREATE TABLE later PARTITION OF root DEFAULT", 'DELETE FROM later' ],
	[   'an attached table', 'ZK004',
		"$on_root CREATE TABLE later (LIKE root); DELETE FROM later; ALTER TABLE root ATTACH PARTITION later DEFAULT",
		'DELETE FROM later'
	],
	[   'a table that inherits later', 'ZK004',
		"$on_rows CREATE TABLE later (own int, LIKE parent); DELETE FROM later; ALTER TABLE later INHERIT parent",
		'DELETE FROM later'
	],
	[   "a partition's guard for another lock", 'ZK004',
		$on_root . $on_root =~ s/root/leaf/r =~ s/'r'/'other'/r . q{SELECT zk_xact_lock_acquire('other')}, $insert
	],
	[ 'a disabled copy', 'ZK004', $on_root . $on_root =~ s/root/leaf/r . 'ALTER TABLE leaf DISABLE TRIGGER guard', $insert ],
	[ 'no row, under a copied row guard', 'ok', $on_rows . $on_child, 'DELETE FROM parent; DELETE FROM child' ],
	[ "no row, under a partitioned table's row guard", 'ok', $on_rows =~ s/parent/root/r, 'DELETE FROM leaf' ],
	[ "no row, without the row guard's children", 'ok', $on_rows, 'DELETE FROM ONLY parent' ],
	[   'a deferred guard', 'ok', "CREATE CONSTRAINT TRIGGER guard AFTER $all ON parent INITIALLY DEFERRED FOR EACH ROW $call",
		'DELETE FROM child'
	],
	[ 'a guard whose function has a setting', 'ZK004', "$on_root ALTER FUNCTION zk_fence_guard SET search_path = ''", $insert ],
	[ 'a guard whose function was renamed', 'ZK004', "$on_root ALTER FUNCTION zk_fence_guard RENAME TO other", $insert ],
	[ 'a role without privileges on the parent', 'ok', "$on_root SET LOCAL ROLE writer; $acquire", $insert ],
	[ 'a lock that a savepoint has given back', 'ZK004', "$on_root SAVEPOINT s; $acquire; $insert; ROLLBACK TO s", $insert ],
	[ 'a released lock', 'ZK004', "$on_root SELECT zk_lock_acquire('r'); SELECT zk_lock_release('r')", $insert ],
	[ "the owner's restore", 'ok', "$on_root $dump", 'INSERT INTO public.leaf VALUES (1)' ],
	[ 'a restore that has a token', 'ZK002',
		"$on_root $acquire; SELECT zk_fence_reset('r', zk_fencing_token('r') + 1); $dump", $insert ],
	[ "the owner's UPDATE in a restore", 'ZK004', "$on_root $dump", $upsert =~ s/leaf/public.leaf/r ],
	[ "another role's restore", 'ZK004', "$on_root $dump; SET LOCAL ROLE writer", 'INSERT INTO public.leaf VALUES (1)' ])
{
	my ($name, $expected, @statements) = @$case;
	is(attempt(@statements), $expected, "$name: $expected");
}

my $bare = "CREATE TABLE bare (); CREATE TABLE heir (n int) INHERITS (bare); CREATE TRIGGER guard BEFORE DELETE ON bare $call";
like(must($one, "BEGIN; $bare; SELECT subject FROM zk_check() WHERE status <> 'ok'; ROLLBACK"), qr/^table public.heir$/m,
	'the child of a table without columns is reported');

must($one, $on_root);
my $old = must($two, $acquire);
must($two, "BEGIN; SELECT zk_fence_check('r', $old); $insert");
must($one, "BEGIN; $acquire");
$one->send('UPDATE leaf SET n = 2');
ok(waits_behind_others($two, $one), "a write to a partition waits for the former holder's");
must($two, 'COMMIT');
is(outcome($one->wait), '40001', 'and its snapshot is checked');
must($one, "ROLLBACK; BEGIN; $acquire; UPDATE leaf SET n = 2; COMMIT");
is(outcome($two->query("SELECT zk_fence_check('r', $old)")), 'ZK002', 'a write to a partition raises the mark');

must($two, 'BEGIN; LOCK TABLE ONLY root, ONLY middle');
is(attempt("SET LOCAL lock_timeout = '1min'; $acquire", 'DELETE FROM leaf'), 'ok', 'the check does not lock the parents');
must($two, 'ROLLBACK');

# The parent's trigger is read without a lock, so its function can be gone when it is looked up.
must($two, <<'END');
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER audit AFTER INSERT ON parent EXECUTE FUNCTION audit();
BEGIN; DROP FUNCTION audit CASCADE; LOCK pg_proc
END
$one->send('DELETE FROM child');
poll_until(sub { $two->query('SELECT count(*) FROM pg_locks WHERE NOT granted') }) or die 'the write does not wait';
must($two, 'COMMIT');
is(outcome($one->wait), 'ok', 'a trigger that is dropped meanwhile fails no write');

# Each partition has a copy of the row trigger. The source that those reach is read once, and again after a change.
must($two, <<'END');
BEGIN;
CREATE TABLE wide (n int) PARTITION BY LIST (n);
DO $$ BEGIN
	FOR n IN 1 .. 200 LOOP EXECUTE format('CREATE TABLE wide_%1$s PARTITION OF wide FOR VALUES IN (%1$s)', n); END LOOP;
	EXECUTE format('CREATE FUNCTION helper() RETURNS void LANGUAGE sql AS %L', repeat(' ', 1000000));
END $$;
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM helper(); RETURN NULL; END';
CREATE TRIGGER note AFTER INSERT ON wide FOR EACH ROW EXECUTE FUNCTION note()
END
my $peak = q{SELECT substring(pg_read_file('/proc/self/status') FROM 'VmHWM:\s*(\d+) kB')};
my $findings = q{SELECT count(*) > 0 FROM zk_check() c WHERE c::text ~ 'wide'};
my $before = must($two, $peak);
is(must($two, $findings), 'f', 'an audit trigger is no guard');
cmp_ok(must($two, $peak) - $before, '<', 200_000, 'its source takes no memory for each partition');
must($two, q{CREATE OR REPLACE FUNCTION helper() RETURNS void LANGUAGE sql AS $$ SELECT zk_fence_require('w') $$});
is(must($two, $findings), 't', 'it becomes one when its helper changes');
must($two, 'ROLLBACK');

# The cache keeps what has not changed. The measure is the scans of pg_trigger.
foreach my $change ('CREATE TEMP TABLE scratch () ON COMMIT DROP', q{CREATE FUNCTION pg_temp.f() RETURNS int RETURN 1})
{
	my $scans = q{SELECT pg_stat_get_xact_numscans('pg_trigger_tgrelid_tgname_index'::regclass)};
	my $write = "$acquire; DELETE FROM leaf WHERE false";
	must($one, $write =~ s/^/BEGIN; /r . '; COMMIT');
	must($two, $change);
	my @answers = split /\n/, must($one, "BEGIN; $scans; $write; $scans; COMMIT");
	is($answers[-1] - $answers[0], 0, "no trigger is read again after $change");
}

# Tools write to partitions by their names.
delete local $ENV{PGAPPNAME};
my $file = PostgreSQL::Test::Utils::tempdir() . '/dump';
sql($node, $_) foreach 'CREATE DATABASE copied', 'CREATE PUBLICATION p FOR TABLE root',
  q{SELECT pg_create_logical_replication_slot('s', 'pgoutput')};
my @copied = ('-d', $node->connstr('copied'), $file);
command_ok([ 'pg_dump', '-Fc', '-f', $file, '-d', $node->connstr('postgres') ], 'dumped');
command_ok([ 'pg_restore', '--schema-only', @copied ], 'the guard is restored');
command_ok([ 'pg_restore', '--data-only', '--jobs=2', @copied ], 'and then the partition');
is(sql($node, 'TABLE root', 'copied'), '1|2', 'which has its row');

my $source = $node->connstr('postgres') =~ s/'//gr;
sql($node, 'DROP PUBLICATION p', 'copied');
sql($node, "CREATE SUBSCRIPTION s CONNECTION '$source' PUBLICATION p WITH (create_slot = false, copy_data = false)", 'copied');
must($one, "BEGIN; $acquire; TRUNCATE leaf; INSERT INTO leaf VALUES (7, 7); COMMIT");
$node->wait_for_catchup('s');
is(sql($node, 'TABLE root', 'copied'), '7|7', 'a subscription writes to the partition');

$_->quit foreach $one, $two;
$node->stop;
done_testing();
