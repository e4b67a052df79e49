# The privileges that sql/zklock-target.sql keeps, grants and reports, and the roles that it trusts.
#
# Either coordinator will do.

use strict;
use warnings;

use File::Basename qw(dirname);
use PostgreSQL::Test::Utils qw(slurp_file run_command);
use Test::More;
use ZkTarget qw(target_file start_plain_server create_database run_as run_file install_target);
use ZkTest;

my %block = slurp_file(dirname(target_file()) . '/../doc/managed-targets.md') =~ /^```sql ([\w-]+)\n(.*?)^```$/msg;
my $node = start_plain_server('target');
sql($node, join '', map { "CREATE ROLE $_ LOGIN;" } qw(backup billing visitor lender borrower installer heir), 'readers');
sql($node, 'CREATE ROLE member LOGIN IN ROLE readers; CREATE ROLE watcher LOGIN IN ROLE pg_monitor; CREATE ROLE aloof LOGIN NOINHERIT');
my $db;
sub as { my ($role, $sql) = @_; return run_as($node, $db, $role, $sql); }
sub must { my ($role, $sql) = @_; my $answer = as($role, $sql); die $answer if $answer =~ /ERROR:/; return $answer; }

# The error of pg_dump, or an empty string
sub dump_as
{
	my ($role) = @_;
	my $program = ($ENV{ZKLOCK_TARGET_PREFIX} ? "$ENV{ZKLOCK_TARGET_PREFIX}/bin/" : '') . 'pg_dump';
	return (run_command([ $program, '-U', $role, '-d', $node->connstr($db) ]))[1];
}

# The relations and functions of the file on which the role has more than SELECT
sub powers
{
	my ($role) = @_;
	return must(undef, <<"END");
SELECT relname FROM pg_class WHERE relname ~ '^zk_' AND relkind <> 'i'
	AND (has_table_privilege('$role', oid, 'DELETE, TRUNCATE, TRIGGER') OR has_any_column_privilege('$role', oid, 'INSERT, UPDATE, REFERENCES'))
UNION SELECT proname FROM pg_proc WHERE proname ~ '^zk_' AND has_function_privilege('$role', oid, 'EXECUTE')
END
}

$db = create_database($node, 'bare');
unlike(install_target($node, $db), qr/revoked|WARNING/, 'a first run without default privileges has nothing to report');

# Default privileges
$db = create_database($node, 'defaults');
must('owner', join '', map { "ALTER DEFAULT PRIVILEGES GRANT $_;" } 'SELECT ON TABLES TO backup, readers', 'EXECUTE ON FUNCTIONS TO backup',
	'SELECT, REFERENCES ON TABLES TO borrower', 'SELECT, UPDATE ON TABLES TO visitor', 'SELECT, TRIGGER ON TABLES TO lender');
my $messages = install_target($node, $db, 'CREATE SCHEMA zk; SET search_path = zk');
like($messages, qr/revoked excess privileges from: backup, borrower, lender, visitor$/m, 'the first run names the roles that lose privileges');
like($messages, qr/\bvisitor lost SELECT, UPDATE on zk_fence, zk_fence_remote, zk_fence_writer\.$/m, 'and the privileges');
like($messages, qr/\bbackup lost EXECUTE on zk_fence_accept, zk_fence_check, /, 'also on functions');
foreach my $run (1, 2)
{
	is(dump_as($_), '', "after run $run, $_ can dump") foreach qw(backup member borrower);
	is(powers($_), '', "$_ can do no more than read") foreach qw(backup member borrower visitor lender watcher);
	like(as($_, 'TABLE zk.zk_fence'), qr/42501/, "$_ cannot read the tables") foreach qw(visitor lender watcher);
	unlike(install_target($node, $db, 'SET search_path = zk'), qr/revoked|WARNING/, 'a further run revokes nothing');
}
is(as('watcher', 'SELECT count(*) FROM zk.zk_fence_remote'), 0, 'pg_monitor reads the view in a separate schema');

# Explicit grants
$db = create_database($node, 'explicit');
my $in_zk = 'SET search_path = zk';
install_target($node, $db, "CREATE SCHEMA zk; $in_zk");
must('owner', "$block{reader} $in_zk;" . <<'END');
SELECT zk_grant('billing', 'fence');
GRANT USAGE ON SCHEMA zk TO lender, borrower, visitor, readers;
GRANT SELECT ON ALL TABLES IN SCHEMA zk TO billing;
GRANT SELECT ON zk_fence, zk_fence_writer TO lender WITH GRANT OPTION;
GRANT SELECT (resource, tick) ON zk_fence TO readers;
END
must('lender', 'GRANT SELECT ON zk.zk_fence, zk.zk_fence_writer TO borrower');
my $acls = q{SELECT relacl FROM pg_class WHERE relname ~ '^zk_' ORDER BY relname};
my $before = must('owner', $acls);
like(install_target($node, $db, $in_zk), qr/level "fence": billing$/m, 'readers do not have the level');
is(must('owner', $acls), $before, 'a run leaves their grants as they are');

must('owner', 'GRANT ALL ON zk.zk_fence, zk.zk_fence_writer TO visitor WITH GRANT OPTION; GRANT EXECUTE ON FUNCTION zk.zk_fence_once TO billing WITH GRANT OPTION');
must('visitor', 'GRANT SELECT ON zk.zk_fence, zk.zk_fence_writer TO heir');
like(install_target($node, $db, $in_zk), qr/from: billing, visitor\n.*billing lost GRANT OPTION FOR EXECUTE on zk_fence_once\./, 'a run names a grant option');
is(dump_as($_), '', "$_ can still dump") foreach qw(backup billing lender borrower heir);
is(powers($_), '', "$_ can do no more than read") foreach qw(backup lender borrower heir member);
is(as('lender', q{SELECT has_table_privilege('zk.zk_fence', 'SELECT WITH GRANT OPTION')}), 't', 'a reader keeps its grant option');
like(as('member', 'SELECT count(tick) FROM zk.zk_fence; SELECT token FROM zk.zk_fence'), qr/\A0\n.*42501/s, 'a reader of columns keeps those, and gets no others');
must('owner', 'GRANT USAGE ON SCHEMA zk TO PUBLIC; GRANT SELECT ON ALL TABLES IN SCHEMA zk TO PUBLIC');
install_target($node, $db, $in_zk);
is(dump_as('visitor') . powers('visitor'), '', 'PUBLIC keeps SELECT too');

# Another role than the database's owner installs the file.
$db = create_database($node, 'delegated');
unlike(run_file($node, $db, 'installer', "CREATE SCHEMA zk; ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO owner; $in_zk"), qr/ERROR|WARNING/, 'another role installs');
is(dump_as('owner') . powers('owner'), '', "the database's owner can dump, and no more");
foreach my $role (qw(heir aloof))
{
	sql($node, "ALTER DATABASE $db OWNER TO $role");
	run_file($node, $db, 'installer', $in_zk) if $role eq 'aloof' || $node->pg_version < 14;
	is(dump_as($role) . powers($role), '', "so can the later owner $role");
}

# USAGE is withheld where it would give more than reading.
foreach my $object (q{FUNCTION zk.pay() RETURNS void LANGUAGE sql SECURITY DEFINER AS ''}, 'TABLE zk.open (n int); GRANT UPDATE (n) ON zk.open TO PUBLIC')
{
	like(run_file($node, 'postgres', 'owner', "BEGIN; CREATE SCHEMA zk; CREATE $object; $in_zk"),
		qr/WARNING: .*without USAGE on schema zk: pg_monitor\nDETAIL: .*could also call/, "a schema with a $object stays closed");
}
like(run_file($node, 'postgres', undef, "BEGIN; CREATE SCHEMA zk; GRANT ALL ON SCHEMA zk TO owner; SET ROLE owner; $in_zk"),
	qr/WARNING: .*without USAGE on schema zk: pg_monitor\nDETAIL: .*cannot grant/, "so does a superuser's schema");

# A second installation
$db = 'bare';
my $another = qr/WARNING: .*another installation of zklock: public\.(?:zk_fence|old) \(owner owner\)$/m;
like(run_file($node, $db, 'installer', "BEGIN; CREATE SCHEMA zk; $in_zk"), $another, "another role's installation is reported");
like(run_file($node, $db, undef, "BEGIN; $_; SET ROLE installer; CREATE SCHEMA zk; $in_zk"), $another, "also after $_")
  foreach 'COMMENT ON TABLE zk_fence IS NULL', 'ALTER TABLE zk_fence RENAME TO old';

# Since PostgreSQL 16, the creator of a role is a member of it, without its privileges.
sql($node, 'CREATE ROLE admin LOGIN CREATEROLE');
$db = create_database($node, 'created');
must('admin', 'CREATE ROLE tenant LOGIN');
must('tenant', 'CREATE SCHEMA zk; GRANT ALL ON SCHEMA zk TO admin');
like(run_file($node, $db, 'admin', $in_zk), qr/42501: schema zk belongs to role "tenant"/, 'the schema of a role that the installer has only created is refused');
like(run_file($node, $db, 'admin', "BEGIN; GRANT tenant TO admin; $in_zk"), qr/is installed/, 'it is accepted if the installer can act as that role');
must('admin', 'CREATE SCHEMA provided; GRANT ALL ON SCHEMA provided TO tenant');
like(run_file($node, $db, 'tenant', 'SET search_path = provided'), $node->pg_version >= 16 ? qr/is installed/ : qr/42501/,
	"the creator's schema is accepted only where it administers the installer");

$node->stop;
done_testing();
