# zk_check() gives only "ok" on two servers that are set up well, and names each mistake.
# zk_cluster_servers() lists the servers.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkManual qw(named_blocks);
use ZkSchedules qw(job_server schedule_hourly run_due answer);
use ZkTest;
use ZkVersions qw(release_version);

my %block = named_blocks('doc/install.md');
my $zk = coordinator(tick => 500, proxy => 1)->start;
my $conf = "$block{'tcp-settings'}\nwal_level = replica\nmax_wal_senders = 2";
my ($node, $spare) = map { job_server($_, $zk, conf => $conf) } 'a', 'b%2F-1';
sql($_, 'CREATE ROLE watcher LOGIN IN ROLE pg_monitor') foreach $node, $spare;

# The rows that are not ok, as a member of pg_monitor in a read-only transaction. The coordinator's version is tested apart.
sub problems
{
	my ($server, $before) = @_;
	return answer($server, ($before // '') . q{; SET ROLE watcher; BEGIN READ ONLY;
		SELECT concat_ws('|', subject, status, detail, hint) FROM zk_check() WHERE status <> 'ok' AND subject <> 'coordinator version'});
}

sub restart_with
{
	my ($server, $settings) = @_;
	$server->append_conf('postgresql.conf', $settings);
	$server->restart;
	return;
}

# The servers
my $version = release_version();
my $servers = q{SELECT server, session, version FROM zk_cluster_servers() WHERE since BETWEEN now() - interval '1 h' AND now() ORDER BY 1};
my $both = join "\n", map { sql($_, "SELECT server_name, session_id, '$version' FROM zk_session") } $node, $spare;
sql($node, q{SELECT count(zk_job_schedule('other/' || i || '-0123456789abcdef', '@yearly')) FROM generate_series(1, 150) i});
is(sql($_, $servers), $both, $_->name . ' lists both servers, and no record of a job') foreach $node, $spare;
sql($node, 'SELECT count(zk_job_unschedule(name)) FROM zk_jobs');
my $heartbeats = sql($node, 'SELECT heartbeats FROM zk_session');
my $since = sql($spare, q{SELECT since FROM zk_cluster_servers() WHERE server = 'a'});
$node->poll_query_until('postgres', "SELECT heartbeats > $heartbeats FROM zk_session") or die 'no heartbeat';
is(sql($spare, q{SELECT since, version FROM zk_cluster_servers() WHERE server = 'a'}), "$since|$version", 'a heartbeat changes neither');

# A good set-up
sql($node, <<'END');
CREATE TABLE entry (day int);
CREATE TRIGGER guard BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON entry EXECUTE FUNCTION zk_fence_guard('nightly');
SELECT zk_job_schedule('nightly', '@yearly'), zk_job_schedule('resting', '@yearly'), zk_job_pause('resting')
END
sql($_, run_due('nightly', 'CALL gate()')) foreach $node, $spare;
is(problems($_), '', $_->name . ' has no problem') foreach $node, $spare;
is(sql($node, q{SELECT string_agg(subject, ', ' ORDER BY subject COLLATE "C") FROM zk_check()}),
	'TCP settings, catalog, coordinator version, guards, jobs, library, servers, session, session timeout', 'each subject has a row');
is(answer($node, q{BEGIN; SET LOCAL lock_timeout = '7s'; SELECT count(*) > 0 FROM zk_check(); SELECT pg_current_xact_id_if_assigned(); SHOW lock_timeout}),
	"t\n\n7s", 'the check writes nothing, and restores the settings');
my $product = sql($node, 'SELECT coordinator_version FROM zk_session');
my ($series, $patch) = $product =~ /^(\d+\.\d+)\.(\d+)/;
my %minimum = slurp_file('doc/etcd.md') =~ /For production, use at least (\S+)\.(\d+), (\S+)\.(\d+) or (\S+)\.(\d+),/
  or die 'etcd.md recommends no versions';
my $is_advised = on_etcd() ? $series eq '3.4' || $patch < ($minimum{$series} // 0) : $product =~ /^3\.(?:8\.[0-4]|9\.[013])$/;
like(sql($node, q{SELECT status, detail, hint FROM zk_check() WHERE subject = 'coordinator version'}),
	$is_advised ? qr/^warning\|.* \Q$product\E\.\|.* or later.* intended/ : qr/^ok\|.* \Q$product\E\.\|$/, "the verdict on version $product");

# Jobs
sql($node, q{SELECT zk_job_schedule('second', '@yearly');} . run_due('second', 'CALL gate()'));
is(problems($node), '', 'the server that calls a job is not blamed');
like(problems($spare), qr/\Ajob "second"\|warning\|This server has not called the job.*can be intended[^\n]*\z/, 'the other one is');
answer($spare, run_due('second', 'CALL gait()'));
like(problems($spare), qr/\Ajob "second"\|error\|.* procedure that does not exist[^\n]*\z/, 'a misspelled procedure');
answer($spare, run_due('second', 'CALL gate()'));
is(problems($spare), '', 'until it is corrected');
answer($spare, run_due('second', 'CAL gate()'));
like(problems($node), qr/\Ajob "second"\|warning\|A call has failed before its attempt: b%2F-1: 42601/, 'a caller that always fails');
sql($node, q{SELECT zk_job_unschedule('second')});

# The other server runs a tick after the spare has failed, as it does for a job that is due at each call.
my ($error_age) = slurp_file('doc/examples/postgres_exporter.yml') =~ /^zklock_job_error:\n  query: \|\n((?:    .*\n)+)/m;
foreach my $call ([ run_due('busy', 'CAL gate()'), 42601, run_due('busy', 'CALL gate()') ],
	[ 'BEGIN;' . run_due('busy', 'CALL gate()'), 25001, run_due('busy', 'CALL gate()') ],
	[ q{SELECT zk_job_begin('busy', '')}, 22023, q{SELECT zk_job_begin('busy')} ])
{
	my ($broken, $sqlstate, $corrected) = @$call;
	sql($node, q{SELECT zk_job_unschedule('busy'), zk_tick_reset('busy', NULL);} . schedule_hourly('busy'));
	answer($spare, $broken);
	like(sql($node, run_due('busy', 'CALL gate()')), qr/^done/, "$sqlstate: another server does the work");
	like(problems($spare), qr/\Ajob "busy"\|warning\|This server's latest call has failed[^|]* $sqlstate\./, "$sqlstate: the spare reports its own call");
	is(sql($node, "SELECT age_seconds < 600 FROM ($error_age) e WHERE name = 'busy'"), 't', "$sqlstate: the alert's metric has the error too");
	answer($spare, $corrected);
	is(problems($spare), '', "$sqlstate: until a call succeeds");
}
answer($spare, run_due('busy', 'CAL gate()'));
sql($node, q{SELECT zk_job_unschedule('busy'), zk_tick_reset('busy', NULL);} . schedule_hourly('busy'));
sql($node, run_due('busy', 'CALL gate()'));
like(problems($spare), qr/\Ajob "busy"\|warning\|This server's latest call has failed[^|]* 42601\.\|/, "it does so even if the job's record has no error");
sql($node, q{SELECT zk_job_unschedule('busy');} . schedule_hourly('late', q{max_delay => '1 day'}));
like(problems($node), qr/\Ajob "late"\|error\|The job is overdue.*\njob "late"\|warning\|/, 'an overdue job; errors come first');
answer($node, run_due('late', 'SELECT 1 / 0'));
like(problems($node), qr/\Ajob "late"\|error\|The job is failing: a: 22012[^\n]*\z/, 'a failing job');
sql($node, run_due('late', 'CALL gate()'));
is(problems($node), '', 'a success ends that, although last_error stays');
sql($node, q{SELECT zk_job_unschedule('late'); SELECT count(zk_job_schedule('many/' || i, '@yearly')) FROM generate_series(1, 300) i});
my $requests = sql($node, 'SELECT requests FROM zk_session');
like(problems($node), qr/\A(?:job "many[^\n]*\n){10}jobs\|warning\|In all, 300 jobs are not called[^\n]*\z/, 'many jobs give a summary');
cmp_ok(sql($node, 'SELECT requests FROM zk_session') - $requests, '<', 100, 'with few requests') if on_etcd();

# A standby runs no jobs.
$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
$standby->start;
wait_for_lease($standby);
like(problems($_), qr/^servers\|warning\|Several sessions have the same zklock.server_name: "a"\./m, $_->name . ': a duplicate name') foreach $standby, $spare;
restart_with($standby, q{zklock.server_name = 'standby'});
wait_for_lease($standby);
ok(poll_until(sub { problems($standby) eq '' }), 'a standby need not call jobs');
$standby->stop;
sql($node, q{SELECT count(zk_job_unschedule(name)) FROM zk_jobs WHERE name LIKE 'many%'});

# This database
like(problems($node, 'BEGIN; ALTER TABLE entry DISABLE TRIGGER guard; SAVEPOINT s'),
	qr/^table public.entry\|warning\|The guard guard of public.entry is disabled/m, 'a disabled guard');
like(problems($node, 'BEGIN; ALTER TABLE entry ENABLE REPLICA TRIGGER guard'),
	qr/^table public.entry\|warning\|The guard guard of public.entry fires only for replication/m, 'a guard that ordinary writes pass');
unlike(problems($node, 'BEGIN; CREATE TABLE heir () INHERITS (entry)'), qr/heir|ERROR/, "a child has its parent's guard");
unlike(problems($node, 'BEGIN; CREATE TABLE elder (); ALTER TABLE entry INHERIT elder'), qr/elder|ERROR/, 'a write through a parent is checked');
my $conditional = q{BEGIN; CREATE TRIGGER at_times BEFORE UPDATE ON entry WHEN (random() < 1) EXECUTE FUNCTION zk_fence_guard('other');};
like(problems($node, $conditional . 'CREATE TABLE "old entry" (); ALTER TABLE entry INHERIT "old entry"'),
	qr/^table public."old entry"\|warning\|A write that names this table does not fire the guard at_times of public.entry/m, 'a table without the guard');
like(problems($node, $conditional . join '', map { "CREATE TABLE entry$_ (); ALTER TABLE entry INHERIT entry$_;" } 1 .. 12),
	qr/(?:^table [^\n]*\n){10}guards\|warning\|In all, there are 12 ways/m, 'many give a summary');
like(problems($node, q{BEGIN; UPDATE pg_extension SET extversion = '1.0' WHERE extname = 'zklock'}),
	qr/^catalog\|warning\|The extension has version 1.0 .*\|Run ALTER EXTENSION/m, 'a catalog that is older than the library');
like(problems($node, 'BEGIN; REVOKE ALL ON FUNCTION zk_cluster_servers FROM pg_monitor'), qr/^servers\|error\|The check has failed: permission denied[^\n]*\z/m,
	'the checks have the privileges of the caller, and one error stops no other');
is(problems($node, <<'END'), '', "the caller's search path does not matter");
CREATE SCHEMA odd;
CREATE TABLE odd.pg_extension ();
GRANT USAGE ON SCHEMA odd TO PUBLIC;
SET search_path = odd, pg_catalog, public
END

# This server
sql($spare, q{ALTER ROLE watcher SET tcp_user_timeout = 0});
is($spare->safe_psql('postgres', q{SELECT status FROM zk_check() WHERE subject = 'TCP settings'}, extra_params => [qw(-U watcher)]), 'ok', 'a role may have its own TCP settings');
restart_with($spare, "tcp_user_timeout = 0\nshared_preload_libraries = 'pg_stat_statements, zklock'\nzklock.root = '/elsewhere'\nzklock.server_tick_time = 2s\nzklock.session_timeout = 10s");
wait_for_lease($spare);
my $problems = problems($spare);
like($problems, qr/^TCP settings\|warning\|.*: tcp_user_timeout\.\|Set /m, 'a missing TCP setting');
like($problems, qr/^library\|warning\|zklock is not the first entry/m, 'the order of the libraries');
like($problems, qr/^servers\|warning\|No other server shares.*zklock.root/m, 'another root');
is(sql($node, 'SELECT server FROM zk_cluster_servers()'), 'a', 'whose server is missing from the list');
is(scalar($problems =~ /^session timeout\|warning\|.*outage of 6.8 s, but a silent leader causes one of 13.5 s/m), !on_etcd(), 'a timeout that cannot survive a silent ZooKeeper leader');

restart_with($spare, q{zklock.root = 'no slash'});
like(problems($spare), qr/\Asettings\|error\|.*zklock.root.*\nsession\|error\|.*\nlibrary\|.*^jobs\|warning\|This was not checked/ms, 'an invalid setting');

# Without a coordinator
my $answer;
ok(ever_faster_than(5, sub {
	wait_for_lease($node);
	$zk->proxy(1, 'freeze');
	($answer, my $seconds) = timed_query($node, q{SELECT subject, status FROM zk_check() WHERE subject IN ('servers', 'jobs')});
	$zk->proxy(1, 'pass');
	return $seconds;
}), 'a silent coordinator delays the check by seconds');
like($answer, qr/servers\|error\njobs\|warning/, 'and is reported');
wait_for_lease($node);
$zk->proxy(1, 'freeze');
like(answer($node, q{SET statement_timeout = '1s'; SELECT * FROM zk_check()}), qr/\A[^\n]*ERROR:  57014.*\nLOCATION: [^\n]*\z/s, 'a cancel ends the whole check');
$zk->proxy(1, 'pass');
$zk->stop;
$node->restart;
ok(poll_until(sub { problems($node) =~ /\Asession\|error\|This server has no lease.*\ntrouble\|error\|\Q@{[ sql($node, 'SELECT trouble FROM zk_session') ]}\E\|/ }),
	'a stopped one is reported in the words of zk_session');
unlike(sql($node, 'SELECT trouble FROM zk_session'), qr/is not set/, 'which does not call zklock.hosts unset');

restart_with($node, q{shared_preload_libraries = ''});
like(problems($node), qr/\Alibrary\|warning\|This server sets zklock.hosts, but does not preload[^\n]*\z/, 'a server that lacks only the preloaded library');
my $file = $node->data_dir . '/postgresql.conf';
my $of_target = slurp_file($file) =~ s/^zklock\..*//mgr;
unlink $file;
restart_with($node, $of_target);
is(sql($node, q{SELECT string_agg(subject || ' ' || status, ', ') FROM zk_check()}), 'library ok, catalog ok, guards ok', 'a target that does not preload zklock');
like(answer($node, 'UPDATE entry SET day = 1'), qr/ZK004.*HINT:  This server cannot acquire locks\. .*another server.*zk_fence_check/s, 'whose hint for ZK004 can be followed');

$_->stop foreach $node, $spare;
done_testing();
