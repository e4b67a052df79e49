# The library under each released catalog, before ALTER EXTENSION zklock UPDATE. Every routine gives the right
# result. With a catalog that is older than the previous one, it may instead raise 55000 and ask for the update.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkRelease;
use ZkTest;

plan skip_all => 'an instrumented server is a wrapper' if instrumented();

my $installation = ZkRelease->new->install_current;
my $zk = coordinator(tick => 2000)->start;
my $node = $installation->node('a');
$node->append_conf('postgresql.conf', <<"END");
shared_preload_libraries = 'zklock'
zklock.hosts = '@{[ $zk->hosts ]}'
zklock.server_name = 'a'
zklock.session_timeout = 40s
timezone = UTC
END
$node->start;
sql($node, 'CREATE EXTENSION zklock; CREATE ROLE app');
wait_for_lease($node);

my $lock = 'SELECT zk_lock_acquire(NAME)';
my $token = 'zk_fencing_token(NAME)';
my $day = q{'2020-01-01Z'};
my $schedule = q{SELECT zk_job_schedule(NAME, '1 day', first_at => now() - interval '1 h')};
my $state = 'SELECT state FROM zk_jobs WHERE name = NAME';
my $guard = q{CREATE TEMP TABLE t (id int); CREATE TRIGGER g BEFORE INSERT ON t EXECUTE FUNCTION zk_fence_guard(NAME)};
my $rows = 'TRUNCATE source, copy; INSERT INTO source VALUES (1), (2), (3)';
my $counts = 'SELECT (SELECT count(*) FROM source), (SELECT count(*) FROM copy)';

# Each case has the result of its last statement, and then its statements. NAME stands for a new name.
my @cases = (
	(map { [ 't', "SELECT $_(NAME) = $token" ] } qw(zk_lock_acquire zk_lock_try_acquire zk_xact_lock_acquire zk_xact_lock_try_acquire)),
	(map { [ 't', "SELECT $_(ARRAY[NAME]) = ARRAY[$token]" ] }
		  qw(zk_locks_acquire zk_locks_try_acquire zk_xact_locks_acquire zk_xact_locks_try_acquire)),
	(map { [ 't', $_, 'SELECT zk_semaphore_release(NAME)' ] } 'SELECT zk_semaphore_acquire(NAME, 2)',
		'SELECT zk_semaphore_try_acquire(NAME, 2)', 'CALL zk_semaphore_wait(NAME, 2)'),
	[ 't', 'CALL zk_lock_wait(NAME)', 'SELECT zk_lock_is_held(NAME)' ],
	[ 't|t|f', $lock, 'SELECT zk_lock_is_held(NAME), zk_lock_release(NAME), zk_lock_is_held(NAME)' ],
	[ '1', $lock, 'SELECT zk_lock_release_all()' ],
	[ 'free', 'SELECT zk_lock_break(NAME)' ],

	[ 't', "SELECT zk_tick_claim(NAME, $day, true)", 'SELECT zk_tick_done(NAME)', "SELECT zk_tick_last(NAME) = $day" ],
	[ 't', "SELECT zk_tick_reset(NAME, $day)", "SELECT zk_tick_claim(NAME, $day) IS NULL" ],

	[ qr/ERROR:  ZK002/, $lock, "SELECT zk_fence_check(NAME, $token)", "SELECT zk_fence_check(NAME, $token - 1)" ],
	[ qr/ERROR:  ZK002/, 'SELECT zk_fence_reset(NAME, 2)', 'SELECT zk_fence_check(NAME, 1)' ],
	[ qr/ERROR:  ZK004/, $guard, 'INSERT INTO t VALUES (1)' ],
	[ 't', $guard, $lock, 'INSERT INTO t VALUES (1)', "SELECT token = $token FROM zk_fence WHERE resource = NAME" ],
	[ qr/ERROR:  ZK004/, 'SELECT zk_fence_require(NAME)' ],
	[ 'f|t', $lock, "SELECT zk_fence_once(NAME, $day, $token)",
		"SELECT zk_fence_once(NAME, $day, $token), zk_fence_once_last(NAME) = $day" ],
	[ 't', "SELECT zk_fence_once_reset(NAME, $day)", "SELECT zk_fence_once_last(NAME) = $day" ],
	[ qr/ERROR:  ZK002/, 'INSERT INTO zk_fence_remote VALUES (NAME, 2)', 'INSERT INTO zk_fence_remote VALUES (NAME, 1)' ],
	[ 't', $lock, q{SELECT zk_fence_present('remote.zk_fence_remote', NAME)}, "SELECT token = $token FROM zk_fence WHERE resource = NAME" ],

	[ qr/ERROR:  0A000/, q{CALL zk_job_run(NAME, 'SELECT', '1 day', '2020-01-01', 'UTC')} ],
	[ 'not due|', $schedule, (q{CALL zk_job_run_due(NAME, 'SELECT')}) x 2 ],
	[ '1|0', 'TRUNCATE source, copy', $schedule =~ s/\)$/, mode => 'target')/r,
		(q{CALL zk_job_run_due(NAME, 'INSERT INTO remote.source VALUES (1)', 'remote.zk_fence_remote')}) x 2, $counts ],
	[ '1|0', 'TRUNCATE source, copy', $schedule =~ s/\)$/, mode => 'target')/r,
		(q{CALL zk_job_run_remote(NAME, 'INSERT INTO source VALUES (1)', 'remote')}) x 2, $counts ],
	[ 'failing', $schedule, 'SELECT zk_job_begin(NAME)', q{SELECT zk_job_end(NAME, 'disk full')}, $state ],
	[ 'paused', $schedule, 'SELECT zk_job_pause(NAME)', $state ],
	[ 'idle', $schedule, 'SELECT zk_job_pause(NAME), zk_job_skip(NAME, now()), zk_job_resume(NAME)', $state ],
	[ qr/^done\|/, $schedule, 'SELECT zk_job_skip(NAME, now()), zk_job_add_tick(NAME)', q{CALL zk_job_run_due(NAME, 'SELECT')} ],
	[ '3', $schedule, q{SELECT zk_job_set_retry(NAME, '1 min', 3)}, 'SELECT max_attempts FROM zk_jobs WHERE name = NAME' ],
	[ qr/55000: .* is not recorded as missed/, $schedule, "SELECT zk_job_reopen(NAME, $day)" ],
	[ '1', $lock, "SELECT count(*) FROM zk_fence_job(NAME, $token, 'enter')" ],
	[ '', $schedule, 'SELECT zk_job_unschedule(NAME)', $state ],
	[ 'done|7', $schedule, q{CALL zk_job_run_due(NAME, $$SELECT zk_batch_stop_at('infinity'), zk_job_progress(7)$$)},
		'SELECT outcome, rows_done FROM zk_job_runs(NAME)' ],
	[ '2020-01-02 00:00:00+00', "SELECT zk_schedule_ticks('\@daily', 'UTC', $day, 1)" ],

	[ '1|2', $rows, $lock, q{CALL zk_batch_move('source', 'id < 3', NULL, NULL, 'copy', resource => NAME)}, $counts ],
	[ '1|2', $rows, $lock, q{CALL zk_batch_move_with_children('source', 'id < 3', NULL, NULL, 'copy', children => '{}', resource => NAME)}, $counts ],
	[ '3|2', $rows, $lock, q{CALL zk_batch_copy('source', 'id < 3', NULL, NULL, 'copy', resource => NAME)}, $counts ],
	[ '1|0', $rows, $lock, q{CALL zk_batch_purge('source', 'id < 3', NULL, resource => NAME)}, $counts ],

	[ 'exclusive|held|t', $lock, "SELECT mode, state, token = $token FROM zk_locks WHERE name = NAME" ],
	[ 'a|connected|t', q{SELECT server_name, state, max_locks = current_setting('zklock.max_locks')::int FROM zk_session} ],
	[ '1|0', $lock, 'SELECT acquired, lost FROM zk_lock_stats WHERE name = NAME' ],
	[ '1|0', 'SELECT zk_stats_reset()', $lock, 'SELECT acquired, lost FROM zk_lock_stats_total()' ],
	[ 'a|t', $lock, 'SELECT server, pid = pg_backend_pid() FROM zk_lock_queue(NAME)' ],
	[ '', 'SELECT zk_lock_chain(session_id, pg_backend_pid()) FROM zk_session' ],
	[ '0', 'SELECT count(*) FROM zk_waits()' ],
	[ '1', $lock, 'SELECT count(*) FROM zk_cluster_locks() WHERE name = NAME' ],
	[ '1', "SELECT zk_tick_reset(NAME, $day)", 'SELECT count(*) FROM zk_cluster_jobs(NAME)' ],
	[ 'a', 'SELECT server FROM zk_cluster_servers()' ],
	[ 't', q{SELECT hint ~ 'ALTER EXTENSION zklock UPDATE' FROM zk_check() WHERE subject = 'catalog'} ],
	[ 't', q{SELECT zk_grant('app', l) FROM unnest('{job,fence,monitor,operate}'::text[]) l},
		q{SELECT has_table_privilege('app', 'zk_fence', 'SELECT')} ],
	[ 'f', 'GRANT SELECT ON zk_fence TO app', q{SELECT zk_revoke('app', 'operate')}, q{SELECT has_table_privilege('app', 'zk_fence', 'SELECT')} ]);

# Runs the statements until one fails. Returns the last answer.
sub run_case
{
	my ($session, $name, @statements) = @_;
	my $answer;
	foreach my $statement (@statements)
	{
		$answer = $session->query($statement =~ s/\bNAME\b/'$name'/gr);
		last if $answer =~ /ERROR:/;
	}
	$session->query('SELECT zk_lock_release_all(); DISCARD TEMP');
	return $answer;
}

# The two releases of 1.0 have different catalogs.
my %seen;
my @releases = grep { $_ eq 'fef9331' || !$seen{ ZkRelease::version_of($_) }++ } grep { !ZkRelease::has_current_catalog($_) } @ZkRelease::RELEASES;
foreach my $release (@releases)
{
	my $database = "of_$release";
	my $version = ZkRelease::version_of($release) . " ($release)";
	sql($node, "CREATE DATABASE $database");
	$installation->create_extension($node, $database, $release);
	my @routines = split /\n/, sql($node, q{SELECT proname FROM pg_proc WHERE proname ~ '^zk_'}, $database);
	my %exists = map { $_ => 1 } @routines, 'zk_fence';
	sql($node, <<"END", $database);
CREATE TABLE source (id int PRIMARY KEY);
CREATE TABLE copy (id int PRIMARY KEY);
CREATE EXTENSION postgres_fdw;
CREATE EXTENSION dblink;
CREATE SERVER remote FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '@{[ $node->host ]}', port '@{[ $node->port ]}', dbname '$database');
CREATE USER MAPPING FOR CURRENT_USER SERVER remote;
CREATE SCHEMA remote;
END
	sql($node, 'IMPORT FOREIGN SCHEMA public FROM SERVER remote INTO remote', $database);

	my $session = ZkTest::Session->new($node, database => $database);
	$session->query('SET client_min_messages = error');
	my (%called, @refused);
	foreach my $i (0 .. $#cases)
	{
		my ($expected, @statements) = @{ $cases[$i] };
		my @names = "@statements" =~ /\b(zk_\w+)/g;
		next if grep { !$exists{$_} } @names;
		$called{$_} = 1 foreach @names;
		my $answer = run_case($session, "$release/$i/name", @statements);
		if ($answer =~ /ERROR:  55000: .*^HINT: .*ALTER EXTENSION zklock UPDATE/ms)
		{
			push @refused, $names[0];
			next;
		}
		like($answer, ref $expected ? $expected : qr/\A\Q$expected\E\z/, "$version: @names");
	}
	$session->quit;
	is(join(' ', grep { !$called{$_} } @routines), '', "$version: every routine was called");
	note "$version asks for the update in: @refused";
	is("@refused", '', "$version: the previous catalog is served fully") if $release eq $releases[-1];
}

unlike(log_since($node, 0), qr/terminated by signal|TRAP:/, 'no process has crashed');
$node->stop;
done_testing();
