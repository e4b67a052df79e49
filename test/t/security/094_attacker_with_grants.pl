# doc/security.md, line by line: what PUBLIC, a role with EXECUTE, a member of pg_monitor, the
# owner of a database and a client of the coordinator can do, and that it is no more than is written
# there. What has a test of its own is in the files that the document names.

use strict;
use warnings;

use File::Basename qw(dirname);
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes qw(time);
use ZkJobs qw(link_ledger);
use ZkSchedules qw(schedule_hourly run_due);
use ZkTest;

my $source = dirname(__FILE__) . '/../../..';
my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 40s');
$node->safe_psql('postgres', <<'END');
CREATE ROLE nobody LOGIN; CREATE ROLE worker LOGIN; CREATE ROLE writer LOGIN; CREATE ROLE watcher LOGIN IN ROLE pg_monitor; CREATE ROLE owner LOGIN;
CREATE DATABASE app OWNER owner;
END

my $grants = slurp_file("$source/doc/security.md");
$grants = join '', $grants =~ /^```sql grants\n(.*?)^```$/msg or die 'no grants in doc/security.md';
foreach my $database ('postgres', 'app')
{
	$node->safe_psql($database, 'CREATE EXTENSION zklock') if $database eq 'app';
	$node->safe_psql($database, $grants =~ s/'(?:app|billing)'/'worker'/gr);
	$node->safe_psql($database, 'GRANT EXECUTE ON FUNCTION zk_fence_check(text, bigint), zk_fence_guard() TO writer');
	# trying is all that is stopped: what a role may make, it may make
	$node->safe_psql($database, 'GRANT CREATE, USAGE ON SCHEMA public TO worker, writer, nobody');
}

sub as
{
	my ($user, $sql, $database) = @_;
	my @options = (extra_params => [ '-U', $user, '-v', 'VERBOSITY=verbose' ]);
	my ($code, $out, $error);
	# A busy machine can miss the limit of a try or a query.
	poll_until(
		sub {
			($code, $out, $error) = $node->psql($database // 'postgres', $sql, @options);
			return $error !~ /ERROR:  ZK003/;
		});
	return $code == 0 ? $out : $error;
}
sub superusers { return $node->safe_psql('postgres', q{SELECT string_agg(rolname, ' ') FROM pg_roles WHERE rolsuper}); }
my $superusers = superusers();
my $denied = qr/42501/;

# ---------------------------------------------------------------------
# The paths by which something runs as somebody else

my @c_files = files_below("$source/src", qr/\.c$/);
my %calls;
foreach my $file (@c_files)
{
	my $text = slurp_file($file);
	$text =~ s{/\*.*?\*/}{}gs;
	$calls{$1}{ $file =~ s{.*/src/}{}r }++ while $text =~ /\b(SPI_\w+|SetUserIdAndSecContext|OidFunctionCall\w+|DirectFunctionCall\w*|RangeVarGet\w+|makeRangeVar\w*|SetConfigOption|set_config_option|parse_analyze\w*|raw_parser|pg_plan_query)\s*\(/g;
}
my @spi = grep { /^SPI_/ } sort keys %calls;
is(join(' ', grep { grep { !m{^backend/(?:job/|batch/|link/|check/check\.c|admin/grants\.c)} } keys %{ $calls{$_} } } @spi),
	'SPI_commit SPI_commit_and_chain SPI_connect_ext SPI_finish', 'outside of jobs, batches, zk_check and zk_grant no statement is parsed: a procedure commits');
is(join(' ', map { my $call = $_; map { "$_:$call" } sort keys %{ $calls{$call} } } grep { /execute|prepare|plan|cursor/ } @spi),
	'backend/admin/grants.c:SPI_execute backend/check/check.c:SPI_execute backend/job/remote/target.c:SPI_execute '
	  . 'backend/link/link.c:SPI_execute backend/job/command.c:SPI_execute_extended backend/job/remote/target.c:SPI_execute_with_args',
	'only jobs, batches, zk_check and zk_grant execute statements, and none keeps a plan');
is_deeply($calls{SetUserIdAndSecContext}, { 'backend/fence/mark.c' => 2, 'backend/job/remote/present.c' => 2 },
	'two places change the role, and restore it: the write of a mark, and the check of a presented token');
unlike(slurp_file("$source/sql/zklock.sql"), qr/SECURITY\s+DEFINER/i, 'no function is SECURITY DEFINER');
is($node->safe_psql('postgres', q{SELECT count(*) FROM pg_proc p JOIN pg_depend d ON d.objid = p.oid AND d.deptype = 'e' JOIN pg_extension e ON e.oid = d.refobjid AND extname = 'zklock' WHERE prosecdef OR prolang <> (SELECT oid FROM pg_language WHERE lanname = 'c')}), '0', 'in the catalog neither');

# ---------------------------------------------------------------------
# PUBLIC

my @functions = split /\n/, $node->safe_psql('postgres', q{SELECT format('%s %s(%s)', CASE prokind WHEN 'p' THEN 'CALL' ELSE 'SELECT' END, proname, (SELECT string_agg(format('NULL::%s', format_type(t, NULL)), ', ' ORDER BY o) FROM unnest(proargtypes) WITH ORDINALITY u(t, o))) FROM pg_proc p JOIN pg_depend d ON d.objid = p.oid AND d.deptype = 'e' JOIN pg_extension e ON e.oid = d.refobjid AND extname = 'zklock' ORDER BY 1});
cmp_ok(scalar @functions, '>=', 21, 'the functions');
my $nobody = ZkTest::Session->new($node, user => 'nobody');
like($nobody->query($_), $denied, "PUBLIC: $_") foreach grep { !/zk_fence_guard/ } @functions;
like($nobody->query("SELECT * FROM $_"), $denied, "PUBLIC: $_") foreach qw(zk_locks zk_session zk_lock_stats zk_lock_blockers zk_jobs zk_fence zk_fence_remote);
like(as('nobody', 'CREATE TABLE mine (x int); CREATE TRIGGER t BEFORE INSERT ON mine FOR EACH STATEMENT EXECUTE FUNCTION zk_fence_guard($$r$$)'), $denied, 'PUBLIC: makes no guard');
like(as('nobody', 'SHOW zklock.credentials_file'), $denied, 'PUBLIC: does not see where the credentials are');
like($nobody->query("SHOW zklock.$_"), $denied, "PUBLIC: does not see zklock.$_")
  foreach qw(acl sasl krb_service_name ssl_ca_file ssl_cert_file ssl_key_file);
$nobody->quit;
like(as('nobody', 'SHOW zklock.hosts'), qr/127\.0\.0\.1/, 'PUBLIC: sees the addresses');
foreach my $setting (qw(commit_margin=0 max_locks_per_backend=0 max_locks_per_role=0 backend_level=on))
{
	my ($name, $value) = split /=/, $setting;
	like(as('nobody', "SET zklock.$name = $value"), $denied, "PUBLIC: SET zklock.$name");
	like(as('nobody', "ALTER ROLE nobody SET zklock.$name = $value"), $denied, "PUBLIC: ALTER ROLE ... SET zklock.$name");
	like(as('owner', "ALTER DATABASE app SET zklock.$name = $value", 'app'), $denied, "owner of the database: ALTER DATABASE ... SET zklock.$name");
}
like(as('nobody', "SET zklock.$_ = 0"), qr/55P02|cannot be changed/, "PUBLIC: SET zklock.$_") foreach qw(max_locks reserved_locks new_directories_per_second);

# ---------------------------------------------------------------------
# A role with the grants of doc/security.md

like(as('worker', $_), $denied, "worker: $_") foreach q{SELECT zk_fence_check('r', 1)}, q{SELECT zk_fence_reset('r')}, q{SELECT zk_lock_break('x')}, q{SELECT zk_stats_reset()}, q{SELECT * FROM zk_lock_queue('x')}, q{SELECT * FROM zk_locks}, q{SELECT * FROM zk_cluster_locks()}, q{SELECT zk_tick_reset('x')}, q{SELECT zk_grant('worker', 'operate')}, q{UPDATE zk_fence SET token = 0};
my $holder = ZkTest::Session->new($node);
$holder->query(q{SELECT zk_lock_acquire('held')});
like(as('worker', q{SELECT zk_lock_release('held')}), qr/^f$/m, 'worker: releases nobody\'s lock');
is($holder->query(q{SELECT zk_lock_is_held('held')}), 't', 'which is held');
like(as('worker', q{SELECT zk_lock_acquire('of/somebody/else')}), qr/^\d+$/m, 'worker: takes any lock that is free');
like(as('worker', q{SELECT zk_fencing_token('held')}), qr/55000/, 'worker: learns no token of another');
my $refusal;
poll_until(sub { ($refusal = as('worker', q{SELECT zk_lock_acquire('held', timeout => '0.5 s')})) =~ /held by server/ });
like($refusal, qr/55P03.*is held by server "a", process \d+, database "postgres", user "[^"]+", application "zktest"/s, 'worker: is told who holds it');
unlike($refusal, qr/client|127\.0\.0\.1/, 'worker: and not from where');
foreach my $name ('.zklock/a', '../x', '/x', 'x/../../y', 'x/', '.', 'x//y', "x\ny", 'x/leases', 'x/_c_00000000-0000-0000-0000-000000000000-lock-0000000001')
{
	like(as('worker', "SELECT zk_lock_try_acquire(\$n\$$name\$n\$)"), qr/22023: invalid lock name/, 'worker: gets out of its own directories by no name: ' . $name =~ s/\n/ /r);
}
like(as('worker', q{SELECT zk_lock_try_acquire(repeat('x', 100000000))}), qr/22023/, 'worker: a name of 100 MB');
like(as('worker', q{SELECT zk_semaphore_acquire('x', -1)}), qr/22023/, 'worker: a negative number of leases');
like(as('worker', q{SELECT zk_semaphore_try_acquire('x', 2147483647) > 0}), qr/^t$/m, 'worker: the largest');
like(as('worker', q{CREATE FUNCTION f(text, bigint) RETURNS void LANGUAGE c AS 'zklock', 'zkl_fence_reset'}), $denied, 'worker: makes no function on the library');

# ---------------------------------------------------------------------
# A role that may present tokens, or make guards

my $token = $holder->query(q{SELECT zk_fencing_token('held')});
like(as('writer', q{SELECT zk_fence_check('held', 9223372036854775807)}), qr/22023: fencing token .* has never been issued/, 'writer: closes no resource for ever');
is(as('writer', "SELECT zk_fence_check('held', $token)"), '', 'writer: presents what was issued');
is(as('writer', "SELECT zk_fence_check('invented', $token)"), '', 'writer: invents a resource');
is($node->safe_psql('postgres', q{SELECT count(*) FROM zk_fence WHERE resource = 'invented'}), '1', 'which is a row');
$node->safe_psql('postgres', 'ALTER ROLE writer CONNECTION LIMIT 0');
like(as('writer', 'SELECT 1'), qr/too many connections for role "writer"/, 'writer: CONNECTION LIMIT bounds what it asks');
$node->safe_psql('postgres', 'ALTER ROLE writer CONNECTION LIMIT -1');
like(as('writer', $_), $denied, "writer: $_") foreach q{SELECT zk_fence_reset('held')}, q{DELETE FROM zk_fence}, q{ALTER TABLE zk_fence DISABLE TRIGGER ALL}, q{CREATE TRIGGER t BEFORE UPDATE ON zk_fence FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()}, q{TRUNCATE zk_fence}, q{BEGIN; LOCK TABLE zk_fence}, q{SELECT * FROM zk_fence};
# a guard presents what is in its own table's rows: the same right as zk_fence_check
is(as('writer', "CREATE TABLE inbox (token bigint); CREATE TRIGGER g BEFORE INSERT ON inbox FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('held', 'token'); INSERT INTO inbox VALUES ($token)"), '', 'writer: EXECUTE on zk_fence_guard is the right to present');
like(as('writer', 'INSERT INTO inbox VALUES (9223372036854775807)'), qr/22023/, 'writer: within the same limits');
like(as('nobody', 'SET session_replication_role = replica'), $denied, 'PUBLIC: does not switch guards off');
# who may write to a guarded table needs no right on any function
$node->safe_psql('postgres', q{CREATE TABLE ledger (x int); CREATE TRIGGER g BEFORE INSERT ON ledger FOR EACH STATEMENT EXECUTE FUNCTION zk_fence_guard('held'); GRANT INSERT ON ledger TO nobody});
like(as('nobody', 'INSERT INTO ledger VALUES (1)'), qr/ZK004/, 'and gets no further');

# Objects of the attacker in the way of every name that we look up.
my $session = do { local $ENV{PGUSER} = 'writer'; ZkTest::Session->new($node) };
$session->query(q{CREATE TEMP TABLE zk_fence (resource text PRIMARY KEY, token bigint); CREATE FUNCTION public.texteq2(text, text) RETURNS boolean LANGUAGE sql AS 'SELECT true'; CREATE OPERATOR public.= (LEFTARG = text, RIGHTARG = text, FUNCTION = public.texteq2); SET search_path = public, pg_catalog});
is($session->query("SELECT zk_fence_check('held', $token)"), '', 'writer: with a search_path of his own');
is($session->query('SELECT count(*) FROM pg_temp.zk_fence'), '0', 'his table is not used');
like($session->query(q{SELECT zk_fence_check('held', 1)}), qr/ZK002/, 'nor his operator');
$session->quit;
is(superusers(), $superusers, 'nobody has become superuser');

# ---------------------------------------------------------------------
# A role that may run jobs. Its target is the database itself.

link_ledger($node, $node, 'target');
$node->safe_psql('postgres', <<'END');
CREATE ROLE runner LOGIN;
GRANT EXECUTE ON ROUTINE zk_job_run_due, zk_fence_present, zk_xact_lock_acquire, zk_fence_once TO runner;
GRANT USAGE ON SCHEMA target TO runner;
CREATE USER MAPPING FOR runner SERVER target OPTIONS (user 'runner', password_required 'false');
CREATE SCHEMA traps AUTHORIZATION runner;
END
sql($node, schedule_hourly("audit/$_")) foreach qw(who rights);
sql($node, schedule_hourly("audit/$_", q{mode => 'target'})) foreach qw(target path);
my $with_target = q{target => 'target.zk_fence_remote'};
like(as('runner', run_due('audit/who', q{DO $$ BEGIN RAISE 'run by %', current_user; END $$})), qr/run by runner/, 'runner: the command runs as the caller');
like(as('runner', run_due('audit/rights', $_)), $denied, "runner: a command gains no privilege: $_") foreach q{SELECT zk_lock_break('held')}, 'ALTER ROLE runner SUPERUSER';
like(as('runner', run_due('audit/target', 'SELECT 1', $with_target)), qr/42501: .* foreign table/, 'runner: needs privileges on the foreign table');
$node->safe_psql('postgres', 'GRANT SELECT, INSERT ON target.zk_fence_remote TO runner');
like(as('runner', run_due('audit/target', 'SELECT 1', $with_target)), qr/42501: .* view/, 'runner: and on the view in the target');
$node->safe_psql('postgres', 'GRANT SELECT, INSERT ON zk_fence_remote TO runner');
like(as('runner', q{SELECT zk_fence_present('target.zk_fence_remote', 'held')}), qr/55000/, "runner: cannot present another backend's token");
is(as('runner', 'SELECT count(token) FROM zk_fence_remote'), '0', 'runner: reads no token');
like(as('runner', 'CREATE VIEW traps.v AS TABLE zk_fence_remote; CREATE TRIGGER t INSTEAD OF INSERT ON traps.v FOR EACH ROW EXECUTE FUNCTION zk_fence_remote()'),
	$denied, 'runner: cannot attach the trigger function');

# The queries of a job use no object from the search path.
my $trap = q{LANGUAGE plpgsql AS $$ BEGIN RAISE 'planted code ran'; END $$};
is(as('runner', <<"END"), '', 'runner: creates objects with the names that a job uses');
CREATE FUNCTION traps.equal(text, text) RETURNS boolean $trap;
CREATE OPERATOR traps.= (LEFTARG = text, RIGHTARG = text, FUNCTION = traps.equal);
CREATE FUNCTION traps.count_step(bigint) RETURNS bigint $trap;
CREATE AGGREGATE traps.count(*) (SFUNC = traps.count_step, STYPE = bigint);
CREATE FUNCTION traps.postgres_fdw_get_connections(OUT server_name text) $trap;
CREATE FUNCTION traps.zk_fence_once(text, timestamptz, bigint) RETURNS boolean $trap;
CREATE TABLE traps.zk_fence_remote ();
END
my $odd_name = q{target."a ""b""; %s"};
$node->safe_psql('postgres', q{ALTER SERVER target OPTIONS (ADD options '-c search_path=traps'); ALTER FOREIGN TABLE target.zk_fence_remote RENAME TO } . $odd_name =~ s/^target\.//r);
like(as('runner', 'SET search_path = traps, public, pg_catalog; ' . run_due('audit/path', 'SELECT 1', "target => '$odd_name'")),
	qr/^done/, 'runner: a job ignores them, and quotes the name of its target');
is(superusers(), $superusers, 'the jobs have made no superuser');

# ---------------------------------------------------------------------
# pg_monitor

like(as('watcher', $_), $denied, "pg_monitor: $_") foreach q{SELECT zk_lock_break('held')}, q{SELECT zk_stats_reset()}, q{SELECT zk_lock_acquire('x')}, q{SELECT * FROM zk_fence}, q{SELECT zk_fence_check('held', 1)}, q{INSERT INTO zk_fence_remote VALUES ('held', 1)};
like(as('watcher', q{SELECT * FROM zk_lock_queue('../zookeeper')}), qr/22023/, 'pg_monitor: looks into no other directory');
like(as('watcher', "SELECT * FROM $_('../')"), qr/22023/, "pg_monitor: nor with $_") foreach qw(zk_cluster_locks zk_cluster_jobs);

# There are more monitors than mailboxes.
my @askers = map { ZkTest::Session->new($node, user => 'watcher') } 1 .. 12;
my $operator = ZkTest::Session->new($node);
my $breaks = 0;

# Stop monitors while they occupy all of their mailboxes, and return the seconds that zk_lock_break then
# takes. The coordinator is frozen meanwhile, so that no monitor gets its answer before it is stopped.
sub break_beside_stopped_monitors
{
	my $lock = 'x' . ++$breaks;
	$holder->query("SELECT zk_lock_acquire('$lock')");
	$zk->freeze_node(1);
	$_->send("SELECT count(*) FROM zk_lock_queue('$lock')") foreach @askers;
	my $occupied = poll_until(
		sub { $operator->query(q{SELECT count(*) FROM pg_stat_activity WHERE usename = 'watcher' AND wait_event_type = 'Extension'}) == @askers },
		1);
	kill 'STOP', map { $_->backend } @askers;
	poll_until(sub { !grep { process_state($_->backend) ne 'T' } @askers }) // die 'the monitors do not stop';
	my $start = time;
	$zk->thaw_node(1);
	is($operator->query("SELECT zk_lock_break('$lock')"), 'released', 'all mailboxes occupied: zk_lock_break');
	my $took = time - $start;
	kill 'CONT', map { $_->backend } @askers;
	$_->wait foreach @askers;
	$holder->query('SELECT zk_lock_release_all()');
	return defined $occupied ? $took : 1;
}

# The worker reclaims the mailbox of a stopped backend half a second after the answer.
ok(ever_faster_than(0.5, \&break_beside_stopped_monitors), 'zk_lock_break does not wait for the mailbox of a monitor');
$_->quit foreach $operator, @askers;

# ---------------------------------------------------------------------
# The owner of the database

is(as('owner', 'CREATE SCHEMA owners', 'app'), '', 'owner: has a schema of his own');
is(as('owner', 'SELECT count(*) FROM zk_fence', 'app'), 0, 'owner: reads the marks');
is(as('owner', q{SELECT has_table_privilege('zk_fence', 'INSERT, UPDATE, DELETE, TRUNCATE, TRIGGER')}, 'app'), 'f',
	'owner: changes none');
like(as('owner', 'DROP FUNCTION zk_fence_check(text, bigint)', 'app'), qr/2BP01/, 'owner: drops no single function');
like(as('owner', $_, 'app'), $denied, "owner: $_") foreach 'DROP EXTENSION zklock', 'ALTER EXTENSION zklock DROP TABLE zk_fence', 'ALTER EXTENSION zklock UPDATE', 'GRANT EXECUTE ON FUNCTION zk_lock_break(text, interval) TO owner', 'ALTER FUNCTION zk_lock_break(text, interval) SET SCHEMA owners', 'ALTER TABLE zk_fence RENAME TO x', 'CREATE OR REPLACE VIEW zk_locks AS SELECT 1', 'CREATE OR REPLACE FUNCTION zk_locks() RETURNS int LANGUAGE sql AS $$SELECT 1$$', 'CREATE RULE r AS ON UPDATE TO zk_fence DO INSTEAD NOTHING', 'COMMENT ON EXTENSION zklock IS $$x$$', 'CREATE EVENT TRIGGER e ON ddl_command_end EXECUTE FUNCTION zk_fence_guard()';
# in a schema of his, he can drop it with the schema; in one of a superuser's he cannot
is(as('owner', 'DROP SCHEMA public CASCADE; CREATE SCHEMA public; SELECT count(*) FROM pg_extension WHERE extname = $$zklock$$', 'app'), '0', 'owner: drops his schema, and what is in it');
$node->safe_psql('app', 'CREATE SCHEMA zk; CREATE EXTENSION zklock SCHEMA zk');
like(as('owner', $_, 'app'), $denied, "owner: $_") foreach 'DROP SCHEMA zk CASCADE', 'ALTER SCHEMA zk RENAME TO x', 'CREATE TABLE zk.zk_fence2 (x int)';

# ---------------------------------------------------------------------
# A client of the coordinator

# what it says of itself is text for people, and no more
my $evil = '{"server":"x\\nALTER ROLE nobody SUPERUSER; --","pid":1,"user":"u\\u0000v","database":"\\u202eevil"}';
my $foreign = hold_lock($zk, 'foreign', $evil);
my $waiter = ZkTest::Session->new($node);
$waiter->send(q{SELECT zk_lock_acquire('foreign')});
ok(defined poll_until(sub { $node->safe_psql('postgres', q{SELECT count(*) FROM zk_lock_blockers WHERE name = 'foreign'}) eq '1' }), 'a foreign client holds the lock');
my $command = $node->safe_psql('postgres', q{SELECT command FROM zk_lock_blockers WHERE name = 'foreign'});
is($command, q{SELECT public.zk_lock_break('foreign'::pg_catalog.text, '5 s'::pg_catalog.interval);}, 'nothing of what it says is in the command');
# it can take a lock away, which is noticed
$foreign->release;
like($waiter->wait, qr/^\d+$/, 'when it leaves, the next one holds');
$zk->delete(lock_directory('foreign') . '/' . (contenders($zk, 'foreign'))[0]);
ok(defined poll_until(sub { $waiter->query('SELECT 1') =~ /ZK001/ }), 'a deleted node is a loss, and noticed');

$_->quit foreach $waiter, $holder;
$node->stop;
done_testing();
