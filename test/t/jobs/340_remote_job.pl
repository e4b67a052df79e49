# zk_job_run_remote runs a command in its target, once for each tick, whatever the command does to its session.
# Each mistake in the set-up gets its remedy. 341_remote_job_faults has the attempts that are interrupted,
# and 342_remote_commands the other modes.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkRemote qw(start_remote_rig target_kinds add_server new_job run_remote outcome notes);
use ZkSchedules qw(tick schedule_hourly run_due job runs);
use ZkTarget qw(create_database);
use ZkTest;

my ($target, $pg1, $pg2) = start_remote_rig(undef, "default_transaction_isolation = serializable\nsynchronous_commit = off\n"
	  . "DateStyle = 'SQL, DMY'\ntimezone = 'Asia/Kolkata'");

# PostgreSQL 19 has only conforming strings.
if (sql($target, 'SHOW server_version_num') < 190000)
{
	sql($target, "ALTER ROLE ALL SET $_ = off") foreach qw(standard_conforming_strings escape_string_warning);
}
my ($app, $second_app) = map { ZkTest::Session->new($_, user => 'app') } $pg1, $pg2;
my $write = q{INSERT INTO entry VALUES ('work')};

foreach my $kind (target_kinds())
{
	my $in_target = sub { return sql($target, $_[0], $kind) };
	my $attempt = sub { return $app->query(run_remote(new_job(), $_[0], $kind)) };
	$in_target->(<<'END');
SET ROLE clerk;
CREATE TYPE status AS ENUM ('held', 'paid');
CREATE TABLE payout (id int GENERATED ALWAYS AS IDENTITY, tick timestamptz, status status DEFAULT 'held');
CREATE PROCEDURE settle(tick timestamptz) LANGUAGE plpgsql AS $$
BEGIN
	CREATE TEMPORARY TABLE scratch ();
	INSERT INTO payout (tick) VALUES (tick);
	SET search_path = pg_catalog;
END $$;
CREATE PROCEDURE commits() LANGUAGE plpgsql AS $$ BEGIN INSERT INTO entry VALUES ('early'); COMMIT; END $$;
CREATE PROCEDURE fails() LANGUAGE plpgsql AS $$
BEGIN
	RAISE SQLSTATE 'AB123' USING MESSAGE = 'no rate', DETAIL = 'Of today.', HINT = 'Load it.';
END $$;
CREATE TABLE checked (note text);
CREATE FUNCTION note_later() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN EXECUTE NEW.note; RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER later AFTER INSERT ON checked INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note_later();
END
	$in_target->(qq{CREATE TRIGGER guard BEFORE INSERT ON payout EXECUTE FUNCTION "z k".zk_fence_guard('$kind/it''s')});

	subtest "$kind: each tick runs once" => sub {
		my $job = "$kind/it''s";
		my $call = run_remote($job, 'CALL settle($1)', $kind);
		sql($pg1, schedule_hourly($job, q{mode => 'target'}, q{max_delay => '1 day'}));
		is($app->query($call), 'done|' . tick(2), 'a call runs all open ticks, each in a new session');
		is(outcome($_->query($call)), 'not due', 'and no server repeats them') foreach $app, $second_app;
		is($in_target->('SELECT id, extract(epoch FROM tick)::bigint, status FROM payout ORDER BY 1'),
			join("\n", map { ($_ + 1) . '|' . ($^T - 9000 + $_ * 3600) . '|held' } 0 .. 2), 'under the guard, with keys and defaults');
		is(runs($pg2, $job, 'outcome'), "done\ndone\ndone", 'the history has them');

		$in_target->(qq{SELECT "z k".zk_fence_once_reset('$job', '@{[ tick(1) ]}')});
		like($app->query(run_remote($job, 'SELECT', $kind)), qr/WARNING: .* lacks the finished tick.*^done/ms, 'a tick that the target has lost runs again');

		my $added = sql($pg1, "SELECT zk_job_add_tick('$job')");
		sql($pg1, "SELECT zk_job_pause('$job')");
		is(outcome($app->query($call)), 'paused', 'a pause holds');
		sql($pg1, "SELECT zk_job_resume('$job')");
		is($second_app->query($call), "done|$added", 'an added tick keeps its microseconds');

		sql($pg1, qq{CREATE SCHEMA $kind AUTHORIZATION app; SET ROLE app; IMPORT FOREIGN SCHEMA "z k" LIMIT TO (zk_fence_remote) FROM SERVER $kind INTO $kind});
		my $through_fdw = run_due($job, 'SELECT', "target => '$kind.zk_fence_remote'");
		is(outcome($app->query($through_fdw)), 'not due', 'zk_job_run_due sees those ticks');
		sql($pg1, "SELECT zk_job_add_tick('$job')");
		is(outcome($app->query($through_fdw)) . ', ' . outcome($second_app->query($call)), 'done, not due', 'and the reverse');
	};

	subtest "$kind: the command" => sub {
		is(outcome($attempt->(q{SELECT 1, 2; INSERT INTO entry VALUES (E'it''s $1 \\\\ $$ é') RETURNING * -- end})), 'done', 'results are discarded');
		is(notes($kind), q{it's $1 \\ $$ é}, 'quotes stay text');
		$attempt->(q{INSERT INTO entry SELECT current_setting(name) FROM unnest('{transaction_isolation, search_path, application_name}'::text[]) name});
		is(notes($kind), '"$user", public, serializable, zklock job', 'it has the isolation level and the search path of its role');
		is(outcome($attempt->(q{SET statement_timeout = '50ms'; SELECT pg_sleep(600)})), '57014', 'it can set statement_timeout');

		my $job = new_job();
		my $printed = $app->query(run_remote($job, "$write; CALL fails()", $kind));
		like($printed, qr/ERROR:  AB123: no rate\nDETAIL:  Of today\.\nHINT:  Load it\.\nCONTEXT:  PL\/pgSQL function fails.*^command of job "$job" for tick/ms,
			'an error arrives whole');
		unlike($printed, qr/batch/, 'and names no batch');
		is(job($pg2, $job, 'state, last_error'), 'failing|pg1: AB123: no rate', 'zk_jobs has it');
		is(outcome($second_app->query(run_remote($job, $write, $kind))) . ', ' . notes($kind), 'done, work', 'another server repeats the tick');

		like($attempt->($_), qr/ERROR:  2D000: .*\nDETAIL: .*\nHINT: .*needs the mode "retry"/, "$_ is refused") foreach 'CALL commits()', "$write; COMMIT";
		like($attempt->("$write; FROBNICATE"), qr/ERROR:  42601: .*dblink/s, 'the target judges syntax that this server does not know');
		is(outcome($attempt->("$write; COMMIT; FROBNICATE")), '42601', 'such a command cannot commit either');
		is(outcome($attempt->(q{DO 'BEGIN EXECUTE ''COMMIT''; END'})), '0A000', 'nor can a dynamic one');
		is(outcome($attempt->(' -- nothing')), '22023', 'an empty command is refused');
		is(notes($kind), '', 'none of them has committed');
	};

	subtest "$kind: the command cannot separate its work from its tick" => sub {
		$in_target->(<<'END');
CREATE FUNCTION forget(job text) RETURNS void LANGUAGE sql SECURITY DEFINER AS 'SELECT "z k".zk_fence_once_reset(job)';
END
		foreach my $form ('SELECT forget(%s)', 'INSERT INTO checked VALUES ($$SELECT forget(%s)$$)')
		{
			my $job = new_job();
			like($app->query(run_remote($job, "$write; " . sprintf($form, "'$job'"), $kind)), qr/ERROR:  55000: .* no longer has tick/, "$form fails");
		}
		is(notes($kind), '', 'without its work');

		my $job = new_job();
		my $call = run_remote($job, "$write; DECLARE late CURSOR WITH HOLD FOR SELECT forget('$job')", $kind);
		is(join(', ', outcome($app->query($call)), outcome($app->query($call)), notes($kind)), 'done, not due, work', 'no cursor runs during the commit');

		# Without a flush, the WAL writer would need ten seconds.
		sql($target, "ALTER SYSTEM SET wal_writer_delay = '10s'");
		$target->reload;
		foreach my $change ('SELECT', 'RESET ALL', 'SET synchronous_commit = off', 'SET ROLE nobody', 'SET LOCAL ROLE nobody', "SET search_path = ''",
			'SET TRANSACTION READ ONLY', q{SET client_encoding = 'LATIN1'}, q{INSERT INTO checked VALUES ('SET synchronous_commit = off')})
		{
			my $printed = $attempt->("INSERT INTO entry VALUES ('work'); INSERT INTO entry SELECT pg_current_wal_insert_lsn(); $change");
			my $flushed = $in_target->(q{SELECT pg_current_wal_flush_lsn() > note::pg_lsn FROM entry WHERE note <> 'work'});
			like(join(', ', outcome($printed), $flushed, notes($kind)), qr/^done, t, \S+ work$/, "after $change, the commit is durable");
		}
	};

	subtest "$kind: the command sees what others commit" => sub {
		my $load = ZkTest::Session->new($target, database => $kind);
		sql($target, "ALTER ROLE clerk SET default_transaction_isolation = 'read committed'");
		$load->query('BEGIN; SELECT pg_advisory_xact_lock(1)');
		$app->send(run_remote(new_job(), q{SELECT pg_advisory_xact_lock(1); UPDATE entry SET note = 'seen'}, $kind));
		answer_becomes($target, q{SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'}, 1, 'the command waits');
		is(sql($pg1, 'SELECT backend_xmin, backend_xid FROM pg_stat_activity WHERE pid = ' . $app->backend), '|', 'the caller holds no snapshot');
		$load->query(q{TRUNCATE entry; INSERT INTO entry VALUES ('loaded'); COMMIT});
		sql($target, 'ALTER ROLE clerk RESET default_transaction_isolation');
		is(outcome($app->wait) . ', ' . notes($kind), 'done, seen', 'it sees a reloaded table');
	};
}

my ($kind) = reverse target_kinds();
sub try_server { my ($server) = @_; return $app->query(run_remote(new_job(), $write, $server)); }

# Returns the command in the hint of an error.
sub remedy { my ($printed, $start) = @_; return $printed =~ /^HINT: .*?($start.*?)(?:, with the options.*)?\.$/m ? $1 : "no hint in: $printed"; }

subtest 'mistakes in the set-up' => sub {
	like(try_server('missing'), qr/42704: server "missing" does not exist\nHINT:  Define the target/, 'an unknown server');
	unlike(try_server('host=x password=secret'), qr/secret|batch/, 'a connection string is not repeated');
	like($app->query(q{CALL zk_job_run_remote('x', 'SELECT', NULL)}), qr/22004: .*server/, 'no server');

	sql($pg1, q{SELECT zk_job_schedule('local', '1 day')});
	is(outcome($app->query(run_remote('local', "$write; COMMIT", $kind))), 'not due', 'in the default mode, the command can commit');
	sql($pg1, q{SELECT zk_job_schedule('local', '1 day', mode => 'target', first_at => now() + '1 h')});
	is(outcome($app->query(run_remote('local', $write, $kind))), 'not due', 'the call follows the mode');
	like($app->query(run_due('local', $write)), qr/HINT: .*zk_job_run_remote/, 'the other procedure names this one');

	add_server('"Other one"', $kind);
	sql($pg1, 'DROP USER MAPPING FOR app SERVER "Other one"; REVOKE USAGE ON FOREIGN SERVER "Other one" FROM app');
	sql($pg1, remedy(try_server('Other one'), 'CREATE USER MAPPING') . q{ OPTIONS (user 'clerk', password 'wrong')});
	sql($pg1, remedy(try_server('Other one'), 'GRANT USAGE'));
	my $job = new_job();
	$app->query(run_remote($job, $write, 'Other one'));
	like(job($pg1, $job, 'last_error'), qr/08001: the target on server "Other one": .*password authentication failed/,
		'after the remedies for a mapping and a privilege, a wrong password shows in zk_jobs');

	create_database($target, 'bare');
	add_server('bare', 'bare');
	like(try_server('bare'), qr/55000: the target on server "bare" cannot check fencing tokens\nHINT:  Run CREATE EXTENSION zklock/, 'a target without zklock');

	sql($target, q{SELECT "z k".zk_revoke('clerk', 'fence')}, $kind);
	sql($target, remedy(try_server($kind), 'SELECT'), $kind);
	is(outcome(try_server($kind)), 'done', 'the remedy for a missing level');

	sql($target, 'ALTER ROLE clerk SET default_transaction_read_only = on');
	like(try_server($kind), qr/25006: the target on server "$kind" is read-only\nHINT: .*target_session_attrs/, 'a read-only target');
	sql($target, 'ALTER ROLE clerk RESET ALL');

	sql($target, 'REVOKE EXECUTE ON FUNCTION set_config FROM PUBLIC', $kind);
	is(outcome(try_server($kind)), 'done', 'a target may withhold set_config');

	sql($pg2, qq{ALTER SERVER $kind OPTIONS (SET host 'target.invalid')});
	is(sql($pg2, q{SELECT count(*) FROM zk_check() WHERE subject LIKE 'foreign server%'}), 0, 'zk_check() asks for no TCP options');

	is($app->query('SELECT dblink_get_connections()'), '', 'no call has left a connection');
	sql($pg1, 'DROP EXTENSION dblink');
	like(try_server($kind), qr/55000: a job needs the extension dblink.*\nHINT:  Run CREATE EXTENSION dblink/, 'without dblink');
};

$_->quit foreach $app, $second_app;
$_->stop foreach $pg1, $pg2, $target;
done_testing();
