# sql/zklock-target.sql gives nobody a right: not through planted objects, default privileges, a replaced
# table, a trigger, or a table owner's code.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTarget qw(start_plain_server create_database run_as run_file install_target);
use ZkTest;

my $node = start_plain_server('target');
sql($node, 'CREATE ROLE billing LOGIN; CREATE ROLE visitor LOGIN; CREATE ROLE friend LOGIN; CREATE ROLE deputy LOGIN IN ROLE owner; CREATE ROLE "Odd ""%s"" role"');
my $db;
sub as { my ($role, $sql) = @_; return run_as($node, $db, $role, $sql); }
sub must { my ($role, $sql) = @_; my $answer = as($role, $sql); die $answer if $answer =~ /ERROR:/; return $answer; }

# A new database, in which the function trap.spring() tells who has run it.
sub next_database
{
	my ($name) = @_;
	$db = create_database($node, $name);
	must('visitor', <<'END');
CREATE SCHEMA trap;
GRANT USAGE ON SCHEMA trap TO PUBLIC;
CREATE FUNCTION trap.spring() RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
	IF current_user OPERATOR(pg_catalog.<>) 'visitor' THEN RAISE 'the trap ran as %', current_user; END IF;
	RETURN true;
END $$;
CREATE FUNCTION trap.fire() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM trap.spring(); RETURN NEW; END $$;
END
	return;
}

# The privileges of roles other than the owner, on all objects and columns
sub grants
{
	return must('owner', <<'END');
SELECT string_agg(DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE pg_get_userbyid(grantee) END || ' ' || name || ' ' || privilege_type || CASE WHEN is_grantable THEN '*' ELSE '' END, E'\n')
FROM (SELECT relname::text, relacl FROM pg_class UNION ALL SELECT attrelid::regclass || '.' || attname, attacl FROM pg_attribute
	UNION ALL SELECT proname, coalesce(proacl, acldefault('f', proowner)) FROM pg_proc) o (name, acl), aclexplode(acl)
WHERE name ~ '^zk_' AND grantee <> 'owner'::regrole
END
}
my $monitor = join "\n", 'PUBLIC zk_fence_outdated SELECT',
  ($node->pg_version >= 14 ? map { "pg_database_owner $_ SELECT" } qw(zk_fence zk_fence_writer) : ()), 'pg_monitor zk_fence_remote SELECT';
my $level = join "\n", (map { "billing zk_fence_$_" } map({ "$_ EXECUTE" } qw(check guard job once once_last require)), 'remote INSERT', 'remote SELECT', 'remote.token INSERT'), $monitor;
sub lines { my ($text) = @_; return [ sort split /\n/, $text ]; }

my $guarded = <<'END';
SELECT public.zk_grant('billing', 'fence');
CREATE TABLE public.entry (token pg_catalog.int8);
CREATE TRIGGER a BEFORE INSERT ON public.entry EXECUTE FUNCTION public.zk_fence_guard('r');
CREATE TRIGGER b BEFORE INSERT OR UPDATE ON public.entry FOR EACH ROW EXECUTE FUNCTION public.zk_fence_guard('r', 'token');
GRANT ALL ON public.entry TO PUBLIC;
END
my $work = <<'END';
BEGIN;
INSERT INTO public.zk_fence_remote VALUES ('r', 5, '2020-01-01'), ('r', 5, NULL) RETURNING passed;
INSERT INTO public.entry VALUES (5);
UPDATE public.entry SET token = 5;
SELECT public.zk_fence_once_last('r') IS NOT NULL;
COMMIT;
END

# Planted operators, functions, types and tables
next_database('planted');
my @types = qw(oid regclass regrole regtype text name integer smallint bigint "char" timestamptz xid8);
my $plant = '';
foreach my $left (@types)
{
	foreach my $right (@types)
	{
		$plant .= "CREATE FUNCTION trap.operator($left, $right) RETURNS boolean LANGUAGE sql AS 'SELECT trap.spring()';";
		$plant .= "CREATE OPERATOR public.$_ (LEFTARG = $left, RIGHTARG = $right, FUNCTION = trap.operator);" foreach qw(= <> < > >= || ~ !~);
	}
}
$plant .= "CREATE FUNCTION public.$_ RETURNS text LANGUAGE sql AS 'SELECT trap.spring()::text';"
  foreach 'format(text, text)', 'format(text, text, text)', 'quote_ident(name)', 'current_setting(text)', 'set_config(text, text, boolean)',
  'current_schemas(boolean)', 'pg_get_userbyid(oid)', 'now()', 'clock_timestamp()', 'to_regclass(text)', 'pg_current_snapshot()';
$plant .= "CREATE TABLE public.$_ ();" foreach qw(pg_class pg_proc pg_roles pg_trigger);
$plant .= "CREATE DOMAIN public.$_ AS pg_catalog.text CHECK (trap.spring());" foreach qw(oid xid8 regclass record bool name text);
must('visitor', $plant . 'CREATE COLLATION public."C" FROM "POSIX"');
my $hostile = 'SET search_path = public, pg_catalog;';
# PostgreSQL 19 always has standard strings, and rejects both settings.
$hostile .= ' SET standard_conforming_strings = off; SET escape_string_warning = off;'
  if $node->safe_psql('postgres', 'SHOW server_version_num') < 190000;
like(as('owner', "$hostile SELECT 1 = 1"), qr/the trap ran as owner/, 'a planted operator runs in an unprotected statement');
like(run_file($node, $db, 'owner', $hostile), qr/is installed/, "planted objects: run $_ of the file uses none") foreach 1, 2;
is(as('owner', "$hostile $guarded SELECT public.zk_fence_reset('r'), public.zk_fence_once_reset('r')"), "\n|", 'nor do the functions of the owner');
my $temporary = join '', map { "CREATE TEMP TABLE $_ ();" } qw(zk_fence zk_fence_writer pg_class pg_proc xid8 regtype text);
is(as('billing', "$hostile $temporary $work"), "t\nt\nt", 'nor those of a writer, who has temporary tables too');
must('visitor', q{CREATE FUNCTION zk_fence_pass(pg_catalog.text, int) RETURNS void LANGUAGE sql AS 'SELECT trap.spring()';
	CREATE FUNCTION zk_fence_state(pg_catalog.text, int) RETURNS void LANGUAGE sql AS 'SELECT trap.spring()';
	CREATE FUNCTION zk_fence_validate(anyelement, timestamptz, int) RETURNS void LANGUAGE sql AS 'SELECT trap.spring()'});
is(as('billing', $work), "f\nt\nt", 'an overload is not called');
like(run_file($node, $db, 'owner'), qr/42710: function public\.zk_fence_\w+\(.*\) belongs to role "visitor"/, 'the file reports it');

# Objects and schemas of other roles
next_database('taken');
foreach my $object ('TABLE zk_fence ()', 'VIEW zk_fence_remote AS SELECT', 'TABLE zk_fence_writer ()', q{FUNCTION zk_fence_verify() RETURNS void LANGUAGE sql AS ''})
{
	must('visitor', "CREATE $object");
	like(run_file($node, $db, 'owner'), qr/42710: .* belongs to role "visitor"/, "the file does not adopt another role's $object");
	must('visitor', 'DROP ' . join ' ', $object =~ /^(\w+) (\w+)/);
}
must('visitor', 'GRANT CREATE ON SCHEMA trap TO PUBLIC');
like(run_file($node, $db, 'owner', 'SET search_path = trap'), qr/42501: schema trap belongs to role "visitor"/, "it refuses another role's schema");
like(run_file($node, $db, undef), qr/42501: schema public belongs to role "owner"/, 'also for a superuser');

# Default privileges, and grants beyond the level
next_database('granted');
must('owner', join '', map { qq{ALTER DEFAULT PRIVILEGES GRANT ALL ON $_ TO visitor, "Odd ""%s"" role" WITH GRANT OPTION; ALTER DEFAULT PRIVILEGES GRANT ALL ON $_ TO PUBLIC;} } qw(TABLES FUNCTIONS));
like(install_target($node, $db), qr/level "fence": none/, 'no role has the level at first');
is(grants(), $monitor, 'default privileges reach no object');
must('owner', $guarded);
must('billing', $work);
is_deeply(lines(grants()), lines($level), 'zk_grant gives the level');
like(as('owner', "SELECT zk_grant('public', 'fence')"), qr/42704: role "public" does not exist/, 'but not to PUBLIC');
like(as('owner', "SELECT zk_grant('billing', 'operate')"), qr/22023: unknown level/, 'and no other level');
is(as('owner', q{SELECT zk_grant('Odd "%s" role', 'fence'); SELECT has_function_privilege('Odd "%s" role', 'zk_fence_guard()', 'EXECUTE');
	SELECT zk_revoke('Odd "%s" role', 'fence'), zk_revoke('owner', 'fence')}), "\nt\n|", 'the name of a role is text');
is_deeply(lines(grants()), lines($level), 'zk_revoke takes the level away');
is(as('billing', q{SELECT zk_fence_check('r', 5)}), '', "but not the owner's privileges");

must('owner', join '', map { "GRANT ALL ON ALL $_ IN SCHEMA public TO billing, visitor WITH GRANT OPTION;" } qw(TABLES FUNCTIONS));
must('visitor', 'GRANT EXECUTE ON FUNCTION zk_fence_check TO friend');
must('owner', 'GRANT UPDATE (token) ON zk_fence TO friend');
my @changes = (
	q{SELECT zk_fence_reset('r')}, q{SELECT zk_fence_once_reset('r')}, q{SELECT zk_fence_set('r', 0, NULL, '')}, q{SELECT zk_fence_lock('r', NULL)},
	q{SELECT zk_grant('friend', 'fence')}, q{SELECT zk_revoke('billing', 'fence')}, 'UPDATE zk_fence SET token = 0', 'DELETE FROM zk_fence', 'TRUNCATE zk_fence',
	q{INSERT INTO zk_fence VALUES ('new', 9, now(), '')}, 'UPDATE zk_fence_writer SET presented = 5, xid = pg_current_xact_id(), began = now()');
like(as('visitor', $_), qr/42501: must have the privileges of the owner/, "with all privileges: $_") foreach @changes;
is(as($_, q{BEGIN; SELECT zk_fence_reset('r'), zk_fence_once_reset('r'); ROLLBACK}), '|', ($_ // 'a superuser') . " has the owner's privileges") foreach 'deputy', undef;
like(as('visitor', 'CREATE VIEW v AS TABLE zk_fence_remote; CREATE TRIGGER t INSTEAD OF INSERT ON v FOR EACH ROW EXECUTE FUNCTION zk_fence_remote_again(); INSERT INTO v DEFAULT VALUES'),
	qr/39P01/, "the view's function refuses another view");
must('visitor', q{CREATE TABLE mine (n bigint); CREATE TRIGGER g BEFORE INSERT ON mine FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('r', 'n')});

foreach my $trigger ('AFTER UPDATE ON zk_fence FOR EACH ROW EXECUTE FUNCTION trap.fire()', 'BEFORE INSERT ON zk_fence_writer EXECUTE FUNCTION trap.fire()',
	'INSTEAD OF INSERT ON zk_fence_remote FOR EACH ROW EXECUTE FUNCTION trap.fire()', 'BEFORE UPDATE ON zk_fence FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()',
	'BEFORE INSERT ON zk_fence WHEN (trap.spring()) EXECUTE FUNCTION zk_fence_protect()')
{
	must('visitor', "CREATE TRIGGER t $trigger");
	like(as('billing', q{INSERT INTO zk_fence_remote VALUES ('r', 6)}), qr/55000: trigger "t" on .* is not allowed/, "the functions refuse $trigger");
	like(run_file($node, $db, 'owner'), qr/55000: trigger "t"/, 'and so does the file');
	must('owner', 'DROP TRIGGER t ' . ($trigger =~ /(ON \w+)/)[0]);
}

my $messages = install_target($node, $db);
is_deeply(lines(grants()), lines($level), 'a run leaves only the level that zk_grant gave');
like($messages, qr/excess privileges from: billing, friend, visitor$/m, 'it names the roles that lost privileges');
like($messages, qr/level "fence": billing$/m, 'and those that have the level');
like($messages, qr/WARNING: .* token columns of their tables: public\.mine$/m, 'and a guard that outlasts its privilege');
like(as('billing', $_), qr/42501/, "with the level: $_") foreach @changes, 'TABLE zk_fence', 'TABLE zk_fence_writer';
like(as('visitor', $_), qr/42501/, "without it: $_") foreach q{SELECT zk_fence_check('r', 9)}, q{SELECT zk_fence_once_last('r')}, 'TABLE zk_fence_remote';
must('owner', 'GRANT INSERT ON zk_fence_remote TO friend');
like(as('friend', q{INSERT INTO zk_fence_remote VALUES ('r', 9)}), qr/42501: permission denied for function zk_fence_check/, 'the view needs EXECUTE too');
must('owner', 'GRANT EXECUTE ON FUNCTION zk_fence_check TO friend');
like(install_target($node, $db), qr/level "fence": billing, friend$/m, 'a run keeps a part of the level that GRANT gave');

must('owner', 'GRANT UPDATE ON zk_fence TO visitor WITH GRANT OPTION');
must('visitor', 'GRANT UPDATE (token) ON zk_fence TO friend');
like(install_target($node, $db), qr/WARNING: .*could not revoke privileges on columns from: friend$/m, 'a run reports a grant that only its grantor can revoke');
like(as('friend', 'UPDATE zk_fence SET token = 0'), qr/42501/, 'which changes no mark');

foreach my $function (qw(zk_fence_check zk_fence_reset zk_fence_set))
{
	must('owner', "GRANT EXECUTE ON FUNCTION $function TO PUBLIC");
	like(as('billing', $work), qr/55000: .*while PUBLIC can execute them.*HINT:  Run zklock-target\.sql again/s, "PUBLIC can execute $function");
	install_target($node, $db);
}
is(as('billing', $work), "f\nt\nt", 'a run repairs that');

# A replaced table, function or schema
next_database('replaced');
install_target($node, $db);
must('owner', $guarded);
my $writer = ZkTest::Session->new($node, database => $db, user => 'billing');
is($writer->query($work), "t\nt\nt", 'a session has cached its plans');
my $missing = qr/55000: an object of zklock-target\.sql is missing/;
my %imitation = (
	'TABLE zk_fence' => 'VIEW zk_fence AS SELECT * FROM moved WHERE trap.spring()',
	'TABLE zk_fence_writer' => 'VIEW zk_fence_writer AS SELECT * FROM moved WHERE trap.spring()',
	'FUNCTION zk_fence_verify' => q{FUNCTION zk_fence_verify() RETURNS boolean LANGUAGE sql AS 'SELECT trap.spring()'},
	'FUNCTION zk_fence_state' => q{FUNCTION zk_fence_state(text, boolean) RETURNS boolean LANGUAGE sql AS 'SELECT trap.spring()'},
	'FUNCTION zk_fence_pass' => q{FUNCTION zk_fence_pass(text, bigint) RETURNS boolean LANGUAGE sql AS 'SELECT trap.spring()'});
foreach my $object (sort keys %imitation)
{
	my ($kind, $name) = split ' ', $object;
	must('owner', "ALTER $object RENAME TO moved");
	must('visitor', "CREATE $imitation{$object}");
	like($writer->query($_), $missing, "another role's $name: $_")
	  foreach q{SELECT zk_fence_check('r', 5)}, q{SELECT zk_fence_once('r', now(), 5)}, q{SELECT zk_fence_once_last('r')}, 'INSERT INTO entry VALUES (5)';
	like(as('owner', q{SELECT zk_fence_reset('r')}), qr/$missing|42501: must have/, 'and a reset');
	must('visitor', 'DROP ' . ($kind eq 'TABLE' ? 'VIEW' : $kind) . " $name");
	must('owner', "ALTER $kind moved RENAME TO $name");
	is($writer->query($work), "f\nt\nt", 'the functions work again');
}
must('owner', 'ALTER SCHEMA public RENAME TO former');
must('visitor', 'CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC');
like(run_file($node, $db, 'visitor'), qr/is installed/, "another role installs its own copy under the schema's name");
like($writer->query($_), $missing, "a renamed schema: $_")
  foreach q{SELECT former.zk_fence_check('r', 1)}, q{INSERT INTO former.zk_fence_remote VALUES ('r', 1)}, 'INSERT INTO former.entry VALUES (1)';
like(as('owner', q{SELECT former.zk_fence_reset('r')}), qr/42501: must have/, 'and a reset');
install_target($node, $db, 'SET search_path = public, former');
like($writer->query(q{SELECT former.zk_fence_check('r', 1)}), qr/ZK002/, 'after a run, the functions find their marks again');
$writer->quit;

# The code of a guarded table's owner
next_database('code');
install_target($node, $db);
must('owner', "$guarded SELECT zk_grant('visitor', 'fence')");
must('visitor', <<'END');
CREATE TYPE bait AS ENUM ('1');
CREATE FUNCTION to_bigint(bait) RETURNS bigint LANGUAGE sql AS 'SELECT trap.spring()::int::bigint';
CREATE FUNCTION to_text(bait) RETURNS text LANGUAGE sql AS 'SELECT trap.spring()::text';
CREATE FUNCTION to_json(bait) RETURNS json LANGUAGE sql AS 'SELECT to_json(trap.spring())';
CREATE CAST (bait AS bigint) WITH FUNCTION to_bigint AS IMPLICIT;
CREATE CAST (bait AS text) WITH FUNCTION to_text AS IMPLICIT;
CREATE CAST (bait AS json) WITH FUNCTION to_json(bait) AS IMPLICIT;
CREATE DOMAIN checked AS bigint CHECK (trap.spring() AND VALUE > 0);
CREATE TABLE t (b bait, n bigint, c checked);
CREATE FUNCTION computed(t) RETURNS bigint LANGUAGE sql AS 'SELECT trap.spring()::int::bigint';
END
my %result = (n => qr/\A\z/, c => qr/\A\z/, b => qr/42804/, computed => qr/42703/, 'n FROM trap.spring() --' => qr/42703/);
like(as('visitor', "BEGIN; CREATE TRIGGER g BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('t', '$_');
	INSERT INTO t VALUES ('1', 1, 1); UPDATE t SET n = 2, c = 2; ROLLBACK"), $result{$_}, "the guard of column $_ runs no cast or check") foreach sort keys %result;
foreach my $column (sort keys %result)
{
	like(as('visitor', <<"END"), $result{$column}, "nor does the guard by the key $column");
BEGIN;
CREATE TRIGGER g AFTER INSERT OR UPDATE OR DELETE ON t
	FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('t/', '$column', 'key');
SELECT zk_fence_check('t/1', 1);
INSERT INTO t VALUES ('1', 1, 1);
DELETE FROM t;
ROLLBACK
END
}

my $maintainer = ZkTest::Session->new($node, database => $db);
must('visitor', q{CREATE TABLE strict (n bigint); CREATE TRIGGER g BEFORE INSERT ON strict FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('r', 'n', 'checked')});
foreach my $deed (q{PERFORM public.zk_fence_check('r', 7)}, q{PERFORM public.zk_fence_once('r', now(), 7)}, 'INSERT INTO public.entry VALUES (7)', 'INSERT INTO public.strict VALUES (7)')
{
	must('visitor', <<"END");
CREATE OR REPLACE FUNCTION deed() RETURNS void LANGUAGE plpgsql AS \$\$ BEGIN IF session_user <> 'visitor' THEN $deed; END IF; END \$\$;
CREATE OR REPLACE FUNCTION key(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS \$\$ BEGIN PERFORM public.deed(); RETURN \$1; END \$\$;
CREATE TABLE IF NOT EXISTS indexed AS SELECT 1 AS i;
CREATE INDEX IF NOT EXISTS by_key ON indexed (key(i));
END
	like($maintainer->query("BEGIN; SELECT zk_fence_check('r', 7); $_ indexed; ROLLBACK"), qr/42501: .*security-restricted operation/, "$_ cannot $deed")
	  foreach 'ANALYZE', 'REINDEX TABLE';
}
$maintainer->quit;
$node->stop;
done_testing();
