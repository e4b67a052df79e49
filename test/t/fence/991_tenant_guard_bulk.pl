# doc/examples/tenant_guard_bulk.sql guards every way to change a tenant's row, and refuses the tables and
# releases on which it could not. That holds in the extension and in the plain SQL target.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkTarget qw(start_plain_server install_target);
use ZkTest;

my $bulk = slurp_file('doc/examples/tenant_guard_bulk.sql');
my $by_row = slurp_file('doc/examples/tenant_guard.sql');
my $unguarded = slurp_file('doc/examples/unguarded.sql');

my $table = 'CREATE TABLE orders (id int, tenant int);';
my $shop = <<'END';
CREATE TABLE customer (id int PRIMARY KEY);
CREATE TABLE orders (id int PRIMARY KEY, tenant int, buyer int REFERENCES customer ON DELETE CASCADE ON UPDATE SET NULL,
	previous int REFERENCES orders ON DELETE CASCADE);
CREATE VIEW report AS TABLE orders;
CREATE FUNCTION reassign() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.tenant := 3; RETURN NEW; END';
CREATE TRIGGER reassign BEFORE INSERT ON orders FOR EACH ROW WHEN (NEW.id = 0) EXECUTE FUNCTION reassign();
INSERT INTO customer VALUES (1), (2);
INSERT INTO orders VALUES (1, 1, 1, NULL), (2, 2, 2, NULL), (10, 1, NULL, NULL), (11, 3, NULL, 10);
END

# The statements, and the tenants whose tokens they need
my $merge = 'MERGE INTO orders USING (VALUES (1), (5)) s (n) ON id = n WHEN MATCHED THEN';
my %needs = (
	'INSERT INTO orders VALUES (3, 1), (4, 3)' => '13',
	'INSERT INTO orders SELECT i, CASE i WHEN 2000 THEN 2 ELSE 1 END FROM generate_series(100, 2000) i' => '12',
	'INSERT INTO orders VALUES (0, 1)' => '3',
	'INSERT INTO orders VALUES (2, 1) ON CONFLICT (id) DO UPDATE SET tenant = 3' => '23',
	'INSERT INTO orders VALUES (2, 3), (3, 1) ON CONFLICT (id) DO UPDATE SET buyer = 1' => '12',
	'INSERT INTO orders VALUES (2, 2), (3, 1) ON CONFLICT DO NOTHING' => '1',
	q{COPY orders (id, tenant) FROM PROGRAM 'echo 3,1; echo 4,3' (FORMAT csv)} => '13',
	'UPDATE orders SET buyer = 1' => '123',
	'UPDATE orders SET tenant = 3 WHERE id = 1' => '13',
	'UPDATE orders SET tenant = 3 WHERE false' => '',
	'UPDATE report SET tenant = 3 WHERE id = 2' => '23',
	'UPDATE customer SET id = 3 WHERE id = 2' => '2',
	'DELETE FROM orders WHERE id < 10' => '12',
	'DELETE FROM orders WHERE id = 10' => '13',
	'DELETE FROM customer' => '12',
	'WITH gone AS (DELETE FROM orders WHERE id = 2 RETURNING id) INSERT INTO orders SELECT 3, 1 FROM gone' => '12',
	'WITH other AS (INSERT INTO orders VALUES (3, 1)) INSERT INTO orders VALUES (4, 3)' => '13',
	"$merge UPDATE SET tenant = 2 WHEN NOT MATCHED THEN INSERT VALUES (n, 3)" => '123',
	"$merge DELETE" => '1',
	"WITH other AS (UPDATE orders SET buyer = 1 WHERE id = 2) $merge UPDATE SET buyer = 2" => '12',
	"WITH other AS (DELETE FROM orders WHERE id = 2) $merge DELETE" => '12');

# A type and two of its values, which have different names even where they are equal
my @keys = (
	[ 'bigint', 5_000_000_000, -1 ],
	[ 'numeric', '1', '1.0' ],
	[ 'text', 'Acme', 'acme' ],
	[ 'char(8)', 'a b', 'a' ],
	[ 'uuid', map { "00000000-0000-0000-0000-00000000000$_" } 1, 2 ]);

my %refused = (
	'a partitioned table' => 'CREATE TABLE orders (tenant int) PARTITION BY LIST (tenant);',
	'a partition' => 'CREATE TABLE parent (tenant int) PARTITION BY LIST (tenant);'
	  . 'CREATE TABLE orders PARTITION OF parent DEFAULT;',
	'a child' => 'CREATE TABLE parent (tenant int); CREATE TABLE orders () INHERITS (parent);',
	'a parent' => "$table CREATE TABLE child () INHERITS (orders);");

my ($side, $session);

sub outcome { my ($sql) = @_; return $session->query($sql) =~ /ERROR:  (\w{5})/ ? $1 : 'ok'; }

# Runs the statement with the tokens of these tenants, and rolls it back. Returns "ok" or the SQLSTATE.
sub attempt
{
	my ($statement, @tenants) = @_;
	my $tokens = join '', map { "SELECT zk_fence_check('tenant/$_', 1);" } @tenants;
	return outcome("BEGIN; $tokens $statement; ROLLBACK");
}

# Runs the statements in an empty schema.
sub create
{
	my @statements = @_;
	my $answer = $session->query('SET client_min_messages = error; DROP SCHEMA IF EXISTS "My shop" CASCADE;'
		  . qq{CREATE SCHEMA "My shop"; SET search_path = "My shop", public; @statements});
	die $answer if $answer ne '';
	return;
}

# Checks the tables that unguarded.sql lists, and in the extension those of zk_check() too.
sub lists
{
	my ($expected, $what) = @_;
	my %listed = map { (s/\|.*//r => 1) } split /\n/, $session->query($unguarded);
	is(join(' ', sort keys %listed), $expected, "$side: unguarded.sql, $what");
	return if $side ne 'extension';
	my $warned = q{SELECT DISTINCT substring(subject, '\w+$') FROM zk_check() WHERE subject ~ '^table '};
	is($session->query($warned), $expected, "$side: zk_check(), $what");
	return;
}

sub check_writes
{
	my ($has_merge) = @_;
	create($shop, $bulk);
	lists('', 'a guarded table');
	foreach my $statement (grep { $has_merge || !/MERGE/ } sort keys %needs)
	{
		my @all = split //, $needs{$statement};
		my @without = map { attempt($statement, split //, '123' =~ s/$_//r) } @all;
		is(join(' ', attempt($statement, @all), @without), 'ok' . ' ZK004' x @all,
			"$side: the tokens (@all) are needed for $statement");
	}
	my $delete = 'DELETE FROM orders WHERE id = 1';
	is(attempt('INSERT INTO orders VALUES (3, 1), (4, NULL)', 1), '22004', "$side: a new null key");
	is(attempt('UPDATE orders SET tenant = NULL WHERE id = 1', 1), '22004', "$side: a key that becomes null");
	is(attempt("SAVEPOINT s; SELECT zk_fence_check('tenant/1', 1); $delete; ROLLBACK TO s; $delete"),
		'ZK004', "$side: a withdrawn token");
	is(attempt("SELECT zk_fence_reset('tenant/1', 2); $delete", 1), 'ZK004', "$side: a token below a reset mark");
	is(attempt($_, 1 .. 3), 'ZK004', "$side: $_") foreach 'TRUNCATE orders', 'TRUNCATE customer CASCADE';
	is(attempt(q{SELECT zk_fence_check('all-tenants', 1); TRUNCATE orders}), 'ok', "$side: TRUNCATE with its token");

	create($table, 'INSERT INTO orders VALUES (1, NULL);', $bulk);
	is(attempt($delete, 1), '22004', "$side: an old null key");
	return;
}

sub check_keys
{
	foreach my $key (@keys)
	{
		my ($type, @values) = @$key;
		my $insert = "INSERT INTO orders VALUES ('$values[0]'), ('$values[1]')";
		create("CREATE TABLE orders (tenant $type, lock_name text, names text, old_rows text);", $bulk);
		is(join(' ', attempt($insert, @values), map { attempt($insert, $_) } @values), 'ok ZK004 ZK004',
			"$side: each key of type $type needs its token");
	}
  SKIP:
	{
		my $collation = q{CREATE COLLATION anycase (provider = icu, locale = '@colStrength=secondary', }
		  . 'deterministic = false);';
		skip 'this server or encoding has no ICU', 1 if attempt($collation) ne 'ok';
		create($collation, 'CREATE TABLE orders (tenant text COLLATE anycase);', $bulk);
		is(join(' ', map { attempt(q{INSERT INTO orders VALUES ('a'), ('A')}, @$_) } [qw(a A)], ['a'], ['A']),
			'ok ZK004 ZK004', "$side: so does each spelling of a key that ignores case");
	}
	return;
}

sub check_refusals
{
	my $leftovers = q{SELECT to_regproc('tenant_guard_bulk'), count(*) FROM pg_trigger }
	  . q{WHERE tgrelid = 'orders'::regclass};
	foreach my $kind (sort keys %refused)
	{
		create($refused{$kind});
		is(outcome($bulk), '0A000', "$side: $kind is refused");
		is($session->query($leftovers), '|0', "$side: nothing is left on $kind");
	}
	create($table);
	my $on = sub { return join ' ', map { attempt($bulk =~ s/current_setting\('server_version_num'\)/$_/r) } @_ };
	is($on->(150_000, 150_015, 160_011, 170_007, 180_001), join(' ', ('0A000') x 5),
		"$side: releases with incomplete transition tables are refused");
	is($on->(140_001, 150_016, 160_012, 170_008, 180_002, 190_000), join(' ', ('ok') x 6), "$side: others are not");
	return;
}

sub check_later_changes
{
	my $insert = 'INSERT INTO orders VALUES (1, 1)';
	my $attach = 'CREATE TABLE parent (LIKE orders) PARTITION BY LIST (id);'
	  . 'ALTER TABLE parent ATTACH PARTITION orders DEFAULT';
	create($table, $bulk);
	is(outcome($bulk), '42723', "$side: a second run is refused");
	is(attempt($attach), '0A000', "$side: the table cannot become a partition");
	is(attempt('CREATE TABLE parent (); ALTER TABLE orders INHERIT parent'), '0A000', "$side: or a child");

	my $as_replica = "SET LOCAL session_replication_role = replica; $insert";
	is(attempt($as_replica), 'ok', "$side: a replica's session passes the guard");
	is(attempt("ALTER TABLE orders ENABLE ALWAYS TRIGGER guard_insert; $as_replica"), 'ZK004',
		"$side: but not with ENABLE ALWAYS");
	$session->query('ALTER TABLE orders DISABLE TRIGGER guard_update');
	lists('orders', 'a disabled trigger');

	create($table, $bulk, "ALTER TABLE orders DROP id, ADD item text; ALTER TABLE orders ALTER tenant TYPE text;");
	is(join(' ', map { attempt(q{INSERT INTO orders VALUES ('a')}, $_) } qw(a b)), 'ok ZK004', "$side: other columns");

	create($table, $bulk, 'DROP TRIGGER keep_alone ON orders;', $attach);
	lists('parent', 'a parent after keep_alone was dropped');

	create($table, $bulk, 'CREATE TABLE child (more text) INHERITS (orders); INSERT INTO child VALUES (1, 2);');
	lists('child', 'a later child');
	is(join(' ', map { attempt('DELETE FROM orders', $_) } 2, 1), 'ok ZK004',
		"$side: its rows are guarded through the parent");

	# The steps at the head of the file
	my $drop_truncate = 'DROP TRIGGER guard_truncate ON orders;';
	is(outcome("BEGIN; DROP FUNCTION tenant_guard_bulk CASCADE; $drop_truncate DROP TRIGGER keep_alone ON orders;"
			  . "$by_row COMMIT"), 'ok', "$side: the guard changes to the row form");
	lists('', 'after that change');
	create($table, $by_row, "BEGIN; DROP FUNCTION tenant_guard CASCADE; $drop_truncate $bulk COMMIT");
	is(join(' ', map { attempt($insert, $_) } 1, 2), 'ok ZK004', "$side: and back");
	return;
}

# The installer has only the level fence. The writer has no level, and a table with the name of a transition table.
sub check_roles
{
	create('CREATE ROLE installer; CREATE ROLE writer; GRANT ALL ON SCHEMA "My shop" TO installer, writer;',
		q{DO $$ BEGIN PERFORM zk_grant('installer', 'fence'); END $$; SET ROLE installer;},
		$table, 'GRANT INSERT ON orders TO writer;', $bulk, 'RESET ROLE');
	my $write = 'SET LOCAL ROLE writer; CREATE TEMP TABLE new_rows (tenant int); INSERT INTO orders VALUES (1, 1)';
	is(join(' ', map { attempt($write, $_) } 1, 2), 'ok ZK004', "$side: a writer needs the token, and no level");
	is($session->query(q{SELECT has_function_privilege('writer', 'tenant_guard_bulk()', 'EXECUTE')}), 'f',
		"$side: other roles lack the function");
	return;
}

# A lock of the writer's own backend presents its token only when the guard fires.
sub check_holder
{
	my $node = zk_server('a', coordinator(tick => 3000)->start, conf => 'zklock.session_timeout = 60s');
	my $former = ZkTest::Session->new($node);
	my $lock = q{SELECT zk_xact_lock_acquire('tenant/1');};
	my $insert = 'INSERT INTO orders SELECT count(*), 1 FROM orders, pg_advisory_xact_lock(1)';
	($side, $session) = ('extension', ZkTest::Session->new($node));
	create($table, $bulk);
	is(attempt("$lock $insert"), 'ok', 'the holder of a lock writes');
	is(attempt("$lock $insert; INSERT INTO orders VALUES (1, 2)"), 'ZK004', 'but not for another tenant');
	is(attempt("SELECT zk_fence_reset('tenant/1', 1000000000000); $lock $insert"), 'ZK002', 'or with a stale token');

	# The former holder commits after the write has begun.
	$former->query(q{BEGIN; SELECT pg_advisory_xact_lock(1), zk_fence_check('tenant/1', 1)});
	$session->query("BEGIN; $lock");
	$session->send("$insert; ROLLBACK");
	waits_behind_others($former, $session) or die 'the write does not wait';
	$former->query('COMMIT');
	like($session->wait, qr/ERROR:  40001/, 'an old snapshot is refused');
	$_->quit foreach $former, $session;
	$node->stop;
	return;
}

foreach my $form (qw(extension file))
{
	local $ENV{ZKLOCK_TARGET_PREFIX} = $form eq 'file' ? $ENV{ZKLOCK_TARGET_PREFIX} // '' : '';
	my $node = start_plain_server($form);
	$form eq 'file' ? install_target($node) : sql($node, 'CREATE EXTENSION zklock');
	($side, $session) = ($form, ZkTest::Session->new($node));
	note "$side: ", $session->query('SELECT version()');
	check_writes($node->pg_version >= 15);
	check_keys();
	check_refusals();
	check_later_changes();
	check_roles();
	$session->quit;
	$node->stop;
}
check_holder();
done_testing();
