# doc/examples/tenant_guard.sql guards every way to change a tenant's row, on any kind of table. That holds
# in the extension and in the plain SQL target.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkTarget qw(start_plain_server install_target);
use ZkTest;

my %node = (file => start_plain_server('file'));
{
	local $ENV{ZKLOCK_TARGET_PREFIX} = '';
	$node{extension} = start_plain_server('extension');
}
sql($node{extension}, 'CREATE EXTENSION zklock');
install_target($node{file});
my $example = slurp_file('doc/examples/tenant_guard.sql');
my ($copy_triggers) = $example =~ /^(DO .*)/ms;
my $unguarded = slurp_file('doc/examples/unguarded.sql');

# Each layout keeps the rows with day = 1 in the table "early", and tenants 1 and 2 have one each.
my $columns = 'tenant int, day int, amount int';
my $by_day = "CREATE TABLE orders ($columns) PARTITION BY LIST (day); CREATE TABLE late PARTITION OF orders DEFAULT;";
my %layouts = (
	'one table' => "CREATE TABLE orders ($columns); CREATE VIEW early AS TABLE orders",
	'partitions' => "$by_day CREATE TABLE early PARTITION OF orders FOR VALUES IN (1)",
	'another order of columns' => "$by_day CREATE TABLE early (amount int, day int, tenant int); ALTER TABLE orders ATTACH PARTITION early FOR VALUES IN (1)",
	'subpartitions by tenant' => "$by_day CREATE TABLE early PARTITION OF orders FOR VALUES IN (1) PARTITION BY LIST (tenant);"
	  . 'CREATE TABLE "Tenant one" PARTITION OF early FOR VALUES IN (1); CREATE TABLE others PARTITION OF early DEFAULT',
	'a grandchild' => "CREATE TABLE orders ($columns); CREATE TABLE child () INHERITS (orders); CREATE TABLE early () INHERITS (child)",
	'a partition of another table' => "CREATE TABLE early ($columns) PARTITION BY LIST (day); CREATE TABLE orders PARTITION OF early DEFAULT",
	'a text tenant and a composite key' => 'CREATE TABLE orders (tenant varchar(9), day int, amount int, PRIMARY KEY (tenant, day)) PARTITION BY LIST (day);'
	  . 'CREATE TABLE late PARTITION OF orders DEFAULT; CREATE TABLE early PARTITION OF orders FOR VALUES IN (1)');

# The statements, and the tenants whose tokens they need
my $merge = q{MERGE INTO orders USING (SELECT) one ON tenant = '1' WHEN MATCHED THEN};
my %needs = (
	q{INSERT INTO orders (tenant, day) VALUES ('1', 2)} => '1',
	q{INSERT INTO early (tenant, day) VALUES ('3', 1)} => '3',
	q{UPDATE orders SET day = 2 WHERE tenant = '1'} => '1',
	q{UPDATE orders SET day = 2, tenant = '3' WHERE tenant = '1'} => '13',
	q{UPDATE early SET amount = 0} => '12',
	q{DELETE FROM early WHERE tenant = '2'} => '2',
	q{DELETE FROM orders} => '12',
	"$merge UPDATE SET day = 2" => '1',
	"$merge UPDATE SET tenant = '3'" => '13',
	"$merge UPDATE SET day = 2, tenant = '3'" => '13',
	"$merge DELETE" => '1',
	"WITH other AS (UPDATE orders SET amount = 0 WHERE tenant = '2') $merge UPDATE SET amount = 0" => '12');

foreach my $side (sort keys %node)
{
	my $session = ZkTest::Session->new($node{$side});
	my $attempt = sub {
		my ($tenants, $statement) = @_;
		my $tokens = join '', map { "SELECT zk_fence_check('tenant/$_', 1);" } split //, $tenants;
		return $session->query("BEGIN; $tokens $statement; ROLLBACK") =~ /ERROR:  (\w{5})/ ? $1 : 'ok';
	};
	my $create = sub {
		my $answer = $session->query('SET client_min_messages = error; DROP SCHEMA IF EXISTS "My shop" CASCADE; CREATE SCHEMA "My shop";'
			  . qq{SET search_path = "My shop", public; @_});
		return $answer eq '' || die $answer;
	};
	foreach my $layout (sort keys %layouts)
	{
		$create->($layouts{$layout}, q{; INSERT INTO early (tenant, day) VALUES ('1', 1), ('2', 1);}, $example);
		is($session->query($unguarded), '', "$side, $layout: no table is listed as unguarded");
		foreach my $statement (grep { !/MERGE/ || $node{$side}->pg_version >= 15 } sort keys %needs)
		{
			my $all = $needs{$statement};
			is(join(' ', map { $attempt->($_, $statement) } $all, map { '123' =~ s/$_//r } split //, $all),
				'ok' . ' ZK004' x length $all, "$side, $layout: each of the tokens $all is needed for $statement");
		}
		is($attempt->('123', 'TRUNCATE early'), 'ZK004', "$side, $layout: TRUNCATE") if $layout ne 'one table';
	}

	$create->($by_day, $example, 'CREATE TABLE early PARTITION OF orders FOR VALUES IN (1)');
	is($attempt->('2', 'INSERT INTO early VALUES (1, 1)'), 'ZK004', "$side: the rows of a later partition are guarded");
	is($session->query($unguarded), 'early|orders|guard_truncate', "$side: its missing trigger is listed");
	is($session->query($copy_triggers . $unguarded), '', "$side: the example's last statement adds that trigger");

	# The example of version 1.6 had such a trigger.
	is($session->query("CREATE TRIGGER old AFTER UPDATE ON orders REFERENCING NEW TABLE new_rows EXECUTE FUNCTION tenant_guard(); $unguarded") =~ /^orders\|orders\|old$/m,
		1, "$side: a guard with the transition table of a partitioned table is listed");

	# The installer is not the owner. A row guard is copied with the privileges of the role that adds a partition.
	$create->('CREATE ROLE "App"; CREATE ROLE heir; CREATE ROLE outsider; GRANT ALL ON SCHEMA "My shop" TO "App", heir; SET ROLE "App";',
		$by_day, 'RESET ROLE;', $example);
	my $as = sub { return $session->query("BEGIN; SET LOCAL ROLE $_[0]; $_[1]; ROLLBACK") =~ /ERROR:  (\w{5})/ ? $1 : 'ok'; };
	my $partition = 'CREATE TABLE early PARTITION OF orders FOR VALUES IN (1)';
	foreach my $add ($partition, 'CREATE TABLE early (LIKE orders); ALTER TABLE orders ATTACH PARTITION early FOR VALUES IN (1)')
	{
		is($as->('"App"', "$add; INSERT INTO early VALUES (1, 1)"), 'ZK004', "$side: the owner adds a guarded partition: $add");
	}
	is($session->query('ALTER TABLE orders OWNER TO heir; ALTER TABLE late OWNER TO heir;' . $copy_triggers) . $as->('heir', $partition),
		'ok', "$side: so does a new owner, after the example's last statement");
	is($session->query(q{SELECT has_function_privilege('outsider', 'tenant_guard()', 'EXECUTE')}), 'f', "$side: other roles lack the function");
	$session->query(q{CREATE TRIGGER constant BEFORE TRUNCATE OR DELETE ON orders EXECUTE FUNCTION zk_fence_guard('r')});
	is($as->('heir', $partition), 'ok', "$side: a statement guard needs no privilege");
	$session->query(q{CREATE TRIGGER by_column BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('r', 'amount')});
	is($as->('heir', $partition), '42501', "$side: a row guard of zklock does");
	$session->query(q{SELECT zk_grant('heir', 'fence')});
	is($as->('heir', $partition), 'ok', "$side: and the level fence has it");

	$create->('CREATE FOREIGN DATA WRAPPER nothing; CREATE SERVER far FOREIGN DATA WRAPPER nothing;', $by_day,
		'CREATE FOREIGN TABLE early PARTITION OF orders FOR VALUES IN (1) SERVER far;', $example);
	is($session->query($unguarded), 'early|orders|guard_truncate', "$side: a foreign partition lacks only the guard for TRUNCATE");

	$create->('CREATE TABLE orders (tenant numeric); INSERT INTO orders VALUES (1);', $example);
	is($attempt->('1', 'UPDATE orders SET tenant = 1.0'), 'ZK004', "$side: an equal key with another name needs that name's token");

	$create->('CREATE TABLE orders (tenant int, day int);', $example =~ s/guard AFTER/guard BEFORE/r);
	$session->query(q{BEGIN; SELECT zk_fence_check('tenant/1', 1)});
	is($session->query('INSERT INTO orders VALUES (1, 1); TABLE orders'), '1|1', "$side: BEFORE keeps an INSERT");
	is($session->query('UPDATE orders SET day = 2; TABLE orders'), '1|2', "$side: and an UPDATE");
	is($session->query('DELETE FROM orders; TABLE orders'), '', "$side: and a DELETE");
	$session->query('COMMIT');

	$create->('CREATE TABLE orders (tenant int);', $example);
	is($attempt->('1', 'INSERT INTO orders VALUES (1)'), 'ok', "$side: a session has planned the function");
	sql($node{$side}, 'ALTER TABLE "My shop".orders ALTER tenant TYPE bigint');
	sql($node{$side}, 'ALTER FUNCTION "My shop".tenant_guard STABLE');
	is($attempt->('1', 'INSERT INTO orders VALUES (1)'), 'ok', "$side: after ALTER FUNCTION, it accepts a new type");
	$session->quit;
	$node{$side}->stop;
}
done_testing();
