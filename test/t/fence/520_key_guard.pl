# The guard by a key, in the extension and in a managed target: the tokens that each write needs, the types
# of keys, and the declarations that are refused or reported.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkTarget qw(start_plain_server create_database install_target);
use ZkTest;

my %node = (file => start_plain_server('file'), extension => PostgreSQL::Test::Cluster->new('extension'));
$node{extension}->init;
$node{extension}->start;
sql($node{extension}, 'CREATE ROLE owner');
create_database($_, 'shop', q{ENCODING 'UTF8' LOCALE 'C'}) foreach values %node;
sql($node{extension}, 'CREATE EXTENSION zklock', 'shop');
install_target($node{file}, 'shop');

my ($side, $session);
my $unguarded = slurp_file('doc/examples/unguarded.sql');
my $events = 'AFTER INSERT OR UPDATE OR DELETE';
my $arguments = q{'tenant/', 'tenant', 'key'};
my $guard = "CREATE TRIGGER guard $events ON orders FOR EACH ROW EXECUTE FUNCTION zk_fence_guard($arguments);";
my $whole = q{CREATE TRIGGER whole BEFORE TRUNCATE ON orders EXECUTE FUNCTION zk_fence_guard('all');};
my $table = 'CREATE TABLE orders (tenant bigint, day int UNIQUE);';
my $inherited = "$table CREATE TABLE early () INHERITS (orders);";
my $insert = 'INSERT INTO orders VALUES (1, 1)';

# The columns of the partition "early" have other numbers than its parent's.
my $partitioned = <<'END';
CREATE TABLE orders (tenant bigint, day int UNIQUE) PARTITION BY LIST (day);
CREATE TABLE early (day int, tenant bigint);
ALTER TABLE orders ATTACH PARTITION early FOR VALUES IN (1, 2, 3);
CREATE TABLE late PARTITION OF orders DEFAULT;
END

# Returns the statement once for each of the tables, in place of orders.
sub on
{
	my ($statement, @tables) = @_;
	return join '', map { $statement =~ s/orders/$_/r } @tables;
}

sub must
{
	my ($statements) = @_;
	my $answer = $session->query($statements);
	die "$statements: $answer" if $answer =~ /ERROR/;
	return $answer;
}

# Undoes the previous case, and runs the statements in a new transaction.
sub set_up
{
	my (@statements) = @_;
	return must("ROLLBACK; BEGIN; @statements");
}

# Runs a statement with the tokens of the keys, and undoes it. Returns the answer.
sub attempt
{
	my ($statement, @keys) = @_;
	my $tokens = join '', map { "SELECT zk_fence_check('tenant/$_', 1);" } @keys;
	return $session->query("SAVEPOINT s; $tokens $statement; SET CONSTRAINTS ALL IMMEDIATE; ROLLBACK TO s");
}

# The same, but returns the SQLSTATE or "ok".
sub outcome
{
	my (@attempt) = @_;
	return attempt(@attempt) =~ /ERROR:  (\w{5})/ ? $1 : 'ok';
}

sub warnings { return must(q{SELECT detail, hint FROM zk_check() WHERE status <> 'ok'}); }

# Checks that there is one report, whose text in zk_check() matches. Without a pattern, there must be none.
sub reports
{
	my ($what, $pattern) = @_;
	like(must($unguarded), $pattern ? qr/\A.+\z/ : qr/\A\z/, "$side: unguarded.sql for $what");
	like(warnings(), $pattern ? qr/\A.*$pattern.*\z/ : qr/\A\z/, "zk_check() for $what") if $side eq 'extension';
	return;
}

sub test_writes
{
	my $merge = 'MERGE INTO orders USING (SELECT) one ON tenant = 1 WHEN MATCHED THEN';
	my %needs = (
		'INSERT INTO orders VALUES (1, 3), (3, 4)' => [ 1, 3 ],
		'INSERT INTO early (tenant, day) VALUES (3, 3)' => [3],
		'INSERT INTO early (tenant, day) VALUES (3, 1) ON CONFLICT (day) DO UPDATE SET tenant = 2' => [ 1, 2 ],
		q{COPY orders FROM PROGRAM 'echo 1,3; echo 3,4' CSV} => [ 1, 3 ],
		'UPDATE orders SET day = day' => [ 1, 2 ],
		'UPDATE orders SET day = 4 WHERE tenant = 1' => [1],
		'UPDATE orders SET tenant = 3 WHERE tenant = 1' => [ 1, 3 ],
		'UPDATE orders SET tenant = 3, day = 4 WHERE tenant = 1' => [ 1, 3 ],
		'DELETE FROM early WHERE tenant = 2' => [2],
		'DELETE FROM orders WHERE tenant = 3' => [],
		"$merge UPDATE SET tenant = 3, day = 4" => [ 1, 3 ],
		"$merge DELETE" => [1]);
	my %layouts = (
		'one table' => "$table $guard CREATE VIEW early AS TABLE orders;",
		partitions => "$partitioned $guard",
		inheritance => "$inherited ALTER TABLE early ADD UNIQUE (day);" . on($guard, qw(orders early)));
	foreach my $layout (sort keys %layouts)
	{
		set_up($layouts{$layout}, 'SET session_replication_role = replica');
		must('INSERT INTO early (tenant, day) VALUES (1, 1), (2, 2); RESET session_replication_role');
		foreach my $statement (grep { !/MERGE/ || $node{$side}->pg_version >= 15 } sort keys %needs)
		{
			my $what = "$side, $layout: $statement";
			is(outcome($statement, @{ $needs{$statement} }), 'ok', "$what passes");
			foreach my $key (@{ $needs{$statement} })
			{
				my $answer = attempt($statement, grep { $_ != $key } 1 .. 3);
				like($answer, qr{ZK004: no fencing token for "tenant/$key"}, "$what needs token $key");
			}
		}
	}

	set_up($table, $guard, $whole);
	like(attempt($insert), qr/^HINT: .*zk_fence_check.* migration.* LOCK TABLE.*"Changing many keys"/m,
		"$side: the hint names the recipe for migrations");
	like(attempt('TRUNCATE orders'), qr/^HINT: (?!.*migration)/m, "$side: that of another guard does not");

	set_up($table, $guard, <<'END');
CREATE TABLE inbox (token bigint);
CREATE TRIGGER guard BEFORE INSERT ON inbox FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('tenant/1', 'token');
END
	is(outcome("INSERT INTO inbox VALUES (1); $insert"), 'ZK004', "$side: a token in a column is not enough");
	is(outcome("INSERT INTO inbox VALUES (2); $insert", 1), 'ZK002', "$side: a token that has become stale");
	must(<<'END');
CREATE FUNCTION reassign() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.tenant := 2; RETURN NEW; END';
CREATE TRIGGER reassign BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION reassign();
END
	is(outcome($insert, 1), 'ZK004', "$side: a trigger changes the key");
	is(outcome($insert, 2), 'ok', "$side: the stored key counts");
	return;
}

sub test_keys
{
	my $uuid = '0f8fad5b-d9cb-469f-a165-70867728950e';

	# The type, the value, the key whose token is presented, and the outcome
	my @cases = (
		[ 'smallint', q{'-01'}, -1, 'ok' ],
		[ 'account', 1, 1, 'ok' ],
		[ 'uuid', uc "'$uuid'", $uuid, 'ok' ],
		[ 'varchar(9)', q{'eu/1'}, 'eu/1', 'ok' ],
		[ 'text', q{repeat('k', 248)}, 'k' x 248, 'ok' ],
		[ q{text GENERATED ALWAYS AS (n::text || '/1') STORED}, 'DEFAULT', '7/1', 'ok' ],
		(map { [ 'text', $_, 'a', 'ZK004' ] } q{'A'}, q{'a '}, q{'a/b'}),
		(map { [ 'text', $_, 'a', '22004' ] } 'NULL', q{''}),
		(map { [ 'text', $_, 'a', '22023' ] } q{'a/'}, q{'b/../a'}, q{repeat('k', 249)}, q{repeat('k', 500000)}),
		(map { [ $_, q{'1'}, 1, '42804' ] } qw(numeric real char(2) interval jsonb)));
	push @cases, [ 'int GENERATED ALWAYS AS (n) VIRTUAL', 'DEFAULT', 7, '22004' ] if $node{$side}->pg_version >= 18;
	foreach my $case (@cases)
	{
		my ($type, $value, $key, $expected) = @$case;
		set_up("CREATE DOMAIN account AS int NOT NULL; CREATE TABLE orders (n int, tenant $type);", $guard);
		my $writes = "INSERT INTO orders VALUES (7, $value); UPDATE orders SET n = n; DELETE FROM orders";
		is(outcome($writes, $key), $expected, "$side: the key $value of type $type");
	}

	# The plain target has the same code, but only the message for a null key.
	if ($node{$side}->pg_version >= 18)
	{
		my $column = 'tenant int GENERATED ALWAYS AS (n)';
		set_up("CREATE TABLE orders (n int, $column); INSERT INTO orders VALUES (7);", $guard);
		like(attempt('DELETE FROM orders', 7), qr/must not be a virtual generated column.*HINT: .* STORED/s, "$side: the cause is named")
		  if $side eq 'extension';
		must("ALTER TABLE orders DROP tenant, ADD $column STORED");
		is(outcome('UPDATE orders SET n = n', 7), 'ok', "$side: a virtual key can be made a stored one");
	}

  SKIP:
	{
		skip 'this PostgreSQL has no ICU', 2 unless must(q{SELECT count(*) FROM pg_collation WHERE collprovider = 'i'});
		set_up(q{CREATE COLLATION loose (provider = icu, locale = 'und', deterministic = false)});
		must("CREATE TABLE orders (tenant text COLLATE loose, day int); $guard");
		is(outcome($insert, 1), '42804', "$side: a nondeterministic collation");
		must('ALTER TABLE orders ALTER tenant TYPE text COLLATE "C"');
		is(outcome($insert, 1), 'ok', "$side: a key that no longer has that collation");
	}

	set_up($table, 'INSERT INTO orders VALUES (NULL, 2);', $guard);
	is(outcome('UPDATE orders SET tenant = 1', 1), '22004', "$side: an existing row without a key");
	foreach my $case (
		[ 'ALTER tenant TYPE numeric', '42804' ],
		[ 'ALTER tenant TYPE text', 'ok' ],
		[ 'RENAME tenant TO client', '42703' ],
		[ 'RENAME client TO tenant', 'ok' ])
	{
		must("ALTER TABLE orders $case->[0]");
		is(outcome($insert, 1), $case->[1], "$side: a write after $case->[0]");
	}
	is(outcome("$insert; UPDATE orders SET tenant = '..' WHERE day = 1", 1), '22023', "$side: an invalid new key");
	return;
}

sub test_declarations
{
	my %wrong = (
		'BEFORE' => $guard =~ s/AFTER/BEFORE/r,
		'no INSERT' => $guard =~ s/INSERT OR//r,
		'no UPDATE' => $guard =~ s/OR UPDATE//r,
		'no DELETE' => $guard =~ s/OR DELETE//r,
		'UPDATE OF' => $guard =~ s/UPDATE/UPDATE OF tenant/r,
		'WHEN' => $guard =~ s/ROW/ROW WHEN (true)/r,
		'STATEMENT' => $guard =~ s/ROW/STATEMENT/r,
		'DEFERRABLE' => $guard =~ s/TRIGGER(.*)FOR/CONSTRAINT TRIGGER$1 DEFERRABLE FOR/r,
		'no slash' => $guard =~ s{/}{}r,
		'no third argument' => $guard =~ s/, 'key'//r,
		'another third argument' => $guard =~ s/'key'/'checked'/r,
		'a fourth argument' => $guard =~ s/'key'/'key', 'checked'/r);
	my $valid = $guard =~ s/(orders|zk_fence_guard)/public.$1/gr;
	foreach my $mistake (sort keys %wrong)
	{
		set_up($table, $whole, $wrong{$mistake});
		reports($mistake, qr/is not a valid guard by a key/);
		set_up($partitioned, $wrong{$mistake});
		my $answer = attempt("$insert; DELETE FROM orders", 1);
		like($answer, qr/42P17: .*\nDETAIL: .*\nHINT: .*: \Q$valid\E$/m, "$side: $mistake is refused");
	}

	set_up($table, $guard =~ s{tenant/}{}r);
	my $placeholder = $valid =~ s{tenant/}{prefix/}r;
	like(attempt($insert, 1), qr/42P17: .*\nDETAIL: .*\nHINT: .*: \Q$placeholder\E$/m, "$side: an empty prefix is refused");

	if ($side eq 'extension')
	{
		set_up(map { "$table $guard" =~ s/orders/orders$_/gr } 1 .. 12);
		like(warnings(), qr/\A(?:.*does not see TRUNCATE.*\n){10}In all, 12 guards have a fault\./, 'zk_check() sums up many faults');
		set_up($partitioned, q{CREATE TRIGGER guard AFTER UPDATE ON orders REFERENCING NEW TABLE AS changed EXECUTE FUNCTION zk_fence_guard('r')});
		like(warnings(), qr/^The guard guard of public\.orders reads transition tables.*\|Replace it with a row trigger/m,
			'zk_check() for a transition table of a partitioned table');
	}

	set_up(<<'END');
CREATE TABLE "My orders" ("It's" int);
CREATE TRIGGER "My guard" BEFORE INSERT ON "My orders" EXECUTE FUNCTION zk_fence_guard('tenant/', 'It''s');
END
	my ($corrected) = attempt('INSERT INTO "My orders" VALUES (1)') =~ /HINT: .*(CREATE .*)/;
	must(qq{DROP TRIGGER "My guard" ON "My orders"; $corrected});
	is(outcome('INSERT INTO "My orders" VALUES (1)', 1), 'ok', "$side: the hint quotes its names");

	set_up($partitioned, "CREATE TRIGGER whole BEFORE TRUNCATE ON early EXECUTE FUNCTION zk_fence_guard($arguments)");
	($corrected) = attempt('TRUNCATE early') =~ /HINT: .*(CREATE .*)/;
	must("DROP TRIGGER whole ON early; $corrected");
	is(outcome('TRUNCATE early'), 'ZK004', "$side: the hint for a guard of TRUNCATE keeps that guarded");

	set_up('CREATE VIEW orders AS SELECT 1 AS tenant, 1 AS day;', $guard =~ s/AFTER/INSTEAD OF/r);
	like(attempt($insert, 1), qr/42P17: .* ON underlying_table /s, "$side: a view is refused");

	my ($host, $port) = ($node{$side}->host, $node{$side}->port);
	sql($node{$side}, 'CREATE TABLE stored (tenant int, day int)', 'shop');
	set_up(<<"END", $guard);
CREATE EXTENSION postgres_fdw;
CREATE SERVER self FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '$host', port '$port', dbname 'shop');
CREATE USER MAPPING FOR CURRENT_USER SERVER self;
CREATE FOREIGN TABLE orders (tenant int, day int) SERVER self OPTIONS (table_name 'stored');
END
	is(outcome($insert, 1), '42P17', "$side: a foreign table is refused");
	reports('a foreign table', qr/is on a foreign table/);
	return;
}

sub test_reports
{
	my $tree = $partitioned . on($whole, qw(orders early late));
	my $by_column = $guard =~ s/$events/BEFORE INSERT OR UPDATE/r =~ s/$arguments/'r', 'tenant'/r;
	my $computed = slurp_file('doc/examples/tenant_guard.sql');
	foreach my $case (
		[ 'a valid guard', "$tree $guard" ],
		[ 'ENABLE ALWAYS', "$tree $guard ALTER TABLE orders ENABLE ALWAYS TRIGGER guard" ],
		[ 'a token column', "$tree $by_column" ],
		[ 'a STABLE function', "$partitioned $computed" ],
		[ 'a VOLATILE function', "$partitioned $computed ALTER FUNCTION tenant_guard VOLATILE", qr/STABLE/ ],
		[ 'a renamed key', "$tree $guard ALTER TABLE orders RENAME tenant TO client", qr/does not exist/ ],
		[ 'a dropped token column', "$tree $by_column ALTER TABLE orders DROP tenant", qr/does not exist/ ],
		[ 'keys as tokens', $tree . $guard =~ s/$arguments/'tenant', 'tenant'/r, qr/for fencing tokens/ ],
		[ 'ENABLE REPLICA', "$table $whole $guard ALTER TABLE orders ENABLE REPLICA TRIGGER guard", qr/replication/ ],
		[ 'a disabled guard', "$table $whole $guard ALTER TABLE orders DISABLE TRIGGER guard", qr/is disabled/ ],
		[ 'one partition', $tree . on($guard, 'early'), qr/was created on a partition/ ])
	{
		my ($what, $statements, $pattern) = @$case;
		set_up($statements);
		reports($what, $pattern);
	}

	my %truncatable = (
		orders => "$table $guard",
		late => "$tree $guard DROP TRIGGER whole ON late",
		later => "$tree $guard DROP TRIGGER whole ON late; ALTER TABLE late RENAME TO later;"
		  . join('', map { "ALTER TABLE $_ ENABLE ALWAYS TRIGGER whole;" } qw(orders early)),
		early => "$inherited $whole" . on($guard, qw(orders early)));
	foreach my $name (sort keys %truncatable)
	{
		set_up($truncatable{$name});
		reports("TRUNCATE $name", qr/CREATE TRIGGER/);
		next if $side eq 'file';
		is(outcome("TRUNCATE $name"), 'ok', "TRUNCATE $name passes");
		must(warnings() =~ s/.*: //r);
		is(outcome("TRUNCATE $name"), 'ZK004', 'but not after the statement in the hint');
		reports("the repaired table $name");
	}
	return;
}

foreach my $name (sort keys %node)
{
	$side = $name;
	$session = ZkTest::Session->new($node{$side}, database => 'shop');
	must('SET jit = off; SET client_min_messages = error');
	test_writes();
	test_keys();
	test_declarations();
	test_reports();
	$session->quit;
	$node{$side}->stop;
}
done_testing();
