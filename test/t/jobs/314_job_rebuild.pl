# save_jobs.sql and restore_jobs.sql carry stored schedules over to a restored or an empty
# coordinator: no finished or skipped tick runs, and no open one is lost.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkSchedules qw(job_server tick schedule_hourly run_due answer);
use ZkTest;

my %block = map { ("$_-jobs" => slurp_file("doc/examples/${_}_jobs.sql")) } qw(save restore);
my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);
my ($t0, $t1, $t2) = map { tick($_) } 0 .. 2;

sql($node, join ';', 'CREATE TABLE ran (job text, tick timestamptz)',
	(map { schedule_hourly($_, q{max_delay => '36 h', timeout => '2 h'}) } qw(half new paused skipped)),
	q{SELECT zk_job_pause('paused'), zk_job_set_retry('new', '90 s', 4)}, "SELECT zk_job_skip('skipped', '$t1')", q{SELECT zk_job_schedule('later', '0 0 29 2 *', 'Europe/Berlin', 'no retry')});
like(answer($node, run_due('half', "SELECT 1 / (\$1 = '$t0')::int")), qr/22012/, 'a job has done only its first tick');

my $settings = q{SELECT name, state = 'paused', next_tick, schedule, time_zone, mode, max_delay, timeout, first_at, retry_delay, max_attempts FROM zk_jobs ORDER BY name};
my $before = sql($node, $settings);
sql($node, $block{'save-jobs'});

# A restored coordinator can have another schedule, pause and skip.
sql($node, q{SELECT zk_job_schedule('half', '@daily', first_at => now()), zk_job_pause('new'), zk_job_resume('paused'), zk_job_skip('new', now())});
sql($node, $block{'restore-jobs'});
is(sql($node, $settings), $before, 'the saved jobs replace other records');

$node->append_conf('postgresql.conf', "zklock.root = '/rebuilt'");
$node->restart;
wait_for_lease($node);
is(sql($node, $settings), '', 'another root has no jobs');
like(answer($node, $block{'save-jobs'}), qr/WARNING.*not scheduled: half, later, new, paused, skipped$/m, 'a scheduled save keeps the copy');
sql($node, q{SELECT zk_job_schedule('first again', '@yearly')});
like(answer($node, $block{'save-jobs'}), qr/WARNING.*not scheduled: half, later, new, paused, skipped$/m, 'also after a program has scheduled a job again');
sql($node, q{SELECT zk_job_unschedule('first again'); DELETE FROM saved_jobs WHERE name = 'first again'});
sql($node, $block{'restore-jobs'});
is(sql($node, $settings), $before, 'they are restored there');

my @later = qw(retry_delay max_attempts last_called_at missed_at given_up_at target_behind_at work_missing_at call_failed_at lost_ticks reopened_tick);
sql($node, 'ALTER TABLE saved_jobs ' . join(', ', map { "DROP $_" } @later) . ';' . $block{'restore-jobs'});
is(sql($node, $settings), $before =~ s/00:01:30\|4/|/r, 'so is a table that version 1.2 has saved');

sql($node, run_due($_, "INSERT INTO ran VALUES ('$_', \$1)")) foreach qw(half later new paused skipped);
is(sql($node, 'SELECT * FROM ran ORDER BY 1, 2'), "half|$t1\nhalf|$t2\nnew|$t0\nnew|$t1\nnew|$t2\nskipped|$t2", 'exactly the open ticks run');

sql($node, q{SELECT zk_job_unschedule('later')});
like(answer($node, $block{'save-jobs'}), qr/WARNING.*not scheduled: later$/m, "save $_ names a job that is gone") foreach 1, 2;
is(sql($node, 'SELECT count(*), count(last_called_at) FROM saved_jobs'), '5|4', 'and keeps its row beside the current ones, also from an older table');
is(answer($node, q{DELETE FROM saved_jobs WHERE name = 'later';} . $block{'save-jobs'}), '', 'until that is deleted');

$node->stop;
done_testing();
