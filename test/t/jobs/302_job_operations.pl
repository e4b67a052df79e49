# Stored schedules: zk_job_schedule, pause, skip and unschedule, as zk_job_run_due, zk_jobs and
# the log show them.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(start_ledger link_ledger call_job forget_schedule);
use ZkSchedules qw(job_server tick schedule_hourly run_due job job_becomes answer);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my ($node_a, $node_b) = map { job_server($_, $zk) } qw(a b);
my $ledger = start_ledger('CREATE TABLE work (tick timestamptz)', 'timezone = UTC');
link_ledger($node_a, $ledger);
my ($t0, $t1, $t2, $t3) = map { tick($_) } 0 .. 3;
my ($s, $gate, $runner) = map { ZkTest::Session->new($node_a) } 1 .. 3;
my $target = q{target => 'ledger.zk_fence_remote'};
my $catch_up = q{max_delay => '3 days'};

# A new job
is($s->query(q{SELECT zk_job_schedule('new', ' 0 2  1 jan *', 'europe/berlin', timeout => '2 h') =
	(SELECT zk_schedule_ticks('0 2 1 1 *', 'Europe/Berlin', now(), 1))}), 't', 'zk_job_schedule returns the next tick');
is(job($node_b, 'new', q{state, last_tick, failures, schedule, time_zone, mode, max_delay, timeout, first_at, skipped_to <= now()}),
	'idle||0|0 2 1 jan *|Europe/Berlin|retry||02:00:00||t', 'another server sees it');
is($s->query(run_due('new', 'SELECT 1/0')), 'not due|', 'without first_at it skips to now');
like($s->query($_), qr/ERROR:  42704: job "none" has no schedule/, $_)
  foreach run_due('none', 'SELECT'), map { "SELECT zk_job_$_" } "pause('none')", "resume('none')", "skip('none', now())", "begin('none')";
like($s->query("SELECT zk_job_schedule($_->[0])"), qr/ERROR:  $_->[1]/, $_->[0])
  foreach [ q{NULL, '@daily'}, 22004 ], [ q{'x', NULL}, 22004 ], [ q{'x', '@daily', NULL}, 22004 ], [ q{'x', '@daily', mode => NULL}, 22004 ],
  [ q{'x', '0 0 30 2 *'}, 22023 ], [ q{'x', '@daily', '+02'}, 22023 ], [ q{'x', '@daily', mode => 'once'}, 22023 ],
  [ q{'x', '@daily', max_delay => '0'}, 22023 ], [ q{'x', '@daily', timeout => '-1 s'}, 22023 ], [ q{'x', '@daily', first_at => '-infinity'}, 22023 ];
is(sql($node_a, 'SELECT name FROM zk_jobs'), 'new', 'a refused call stores nothing');
is($s->query(q{SELECT zk_job_schedule('repeated', '1 hour', 'Europe/Berlin', first_at => '2999-10-27 00:30+00')}), '2999-10-27 00:30:00+00',
	'an interval counts from first_at, also in a repeated hour');

# Each mode
foreach my $mode ('retry', 'no retry', 'target')
{
	my @call = ($mode, 'INSERT INTO ledger.work VALUES ($1)', $mode eq 'target' ? $target : ());
	my $offset = -s $node_a->logfile;
	is($s->query('BEGIN; ' . schedule_hourly($mode, "mode => '$mode'", $catch_up) . '; ROLLBACK'), $t0, "$mode: the first tick is at first_at");
	is(job($node_b, $mode, 'state, next_tick, max_delay'), "overdue|$t0|3 days", "$mode: a job that has never run is overdue");
	like($s->query(run_due($mode, 'SELECT', $mode eq 'target' ? () : $target)), qr/ERROR:  55000: this call does not match the mode/, "$mode: a contradicting target");
	is($s->query(run_due(@call)), "done|$t2", "$mode: the open ticks run");
	is($s->query(run_due(@call)), 'not due|', "$mode: once");
	is(sql($ledger, 'DELETE FROM work RETURNING tick'), "$t0\n$t1\n$t2", "$mode: in order");
	is(job($node_b, $mode, q{state, last_tick, next_tick, running_tick, last_caller, last_started_at + last_duration < now(), failures, last_error}),
		"idle|$t2|$t3||a|t|0|a: 55000: this call does not match the mode \"$mode\" of job \"$mode\"", "$mode: zk_jobs");
	is(join(' ', log_since($node_a, $offset) =~ /zklock: job "$mode": tick (.*) done after [\d.]+ s, caller "a"$/mg), "$t0 $t1 $t2", "$mode: a log line for each attempt");
}

# Failures
$s->query(schedule_hourly('fails', $catch_up));
like($s->query(run_due('fails', 'SELECT 1/0')), qr/ERROR:  22012/, 'a single caller is retried at once') for 1, 2;
is(job($node_b, 'fails', 'state, failures, last_error, last_error_at <= now(), next_tick'), "failing|2|a: 22012: division by zero|t|$t0", 'failures are shown');
like(log_since($node_a, 0), qr/job "fails": tick \Q$t0\E failed after [\d.]+ s, caller "a": 22012: division by zero$/m, 'and logged');
$s->query(run_due('fails', q{DO $$ BEGIN RAISE '"%', repeat(E'\n\\\\', 5000); END $$}));
like(job($node_b, 'fails', 'last_error'), qr/\Aa: P0001: "(?: \\){100,} ?\.\.\.\z/, 'a long message is cut, and ends with a mark');
like($s->query("SELECT zk_job_skip('fails', '$t1')"), qr/WARNING: .* still open.*^\Q$t2\E\z/ms, 'zk_job_skip warns, and returns the next tick');
is(job($node_b, 'fails', 'state, failures, skipped_to'), "overdue|0|$t1", 'a skip ends the failure');
$s->query(run_due('fails', 'SELECT 1/0') . "; SELECT zk_job_skip('fails', '$t1')");
is(job($node_b, 'fails', 'state'), 'failing', 'a repeated skip changes nothing');
like($s->query(q{SELECT zk_job_skip('fails', now() + '1 min')}), qr/ERROR:  22023/, 'a future skip is refused');
is($s->query("SELECT zk_job_skip('fails', '$t0')"), $t2, 'undoing a skip opens no tick that a claim has passed');
is(job($node_b, 'fails', 'skipped_to, lost_ticks'), "$t0|0", 'that tick stays skipped');
is($s->query(run_due('fails', 'SELECT')), "done|$t2", 'and the open one runs');
is(job($node_b, 'fails', 'state, failures, last_error'), 'idle|0|a: 22012: division by zero', 'a success ends the failure');

$s->query(schedule_hourly('lost', q{mode => 'no retry'}) . ';' . run_due('lost', 'SELECT 1/0'));
is($s->query(run_due('lost', 'SELECT')) . job($node_b, 'lost', 'state, last_tick'), "not due|failing|$t2", 'without retry, a failed tick stays a failure');
$s->query(schedule_hourly('proved', q{mode => 'target'}) . ';' . run_due('proved', 'SELECT 1/0', $target));
sql($ledger, "SELECT zk_fence_once_reset('proved', '$t2')");
is($s->query(run_due('proved', 'SELECT', $target)) . job($node_b, 'proved', 'state, last_tick'), "not due|idle|$t2", 'a failed tick can prove done');
$s->query("SELECT zk_tick_reset('retry', '$t1')");
is($s->query(run_due('retry', 'SELECT')), "done|$t2", 'the job record does not decide that a tick is done');

$s->query(schedule_hourly('late', q{max_delay => '1 min'}));
is($s->query(run_due('late', 'SELECT')) . job($node_b, 'late', 'state, next_tick'), "too late|overdue|$t3", 'a tick that is too late is overdue');
like(log_since($node_a, 0), qr/job "late": too late for tick \Q$t2\E$/m, 'and logged');
is(job($node_b, 'late', 'last_error'), "a: too late for tick $t2, which is older than max_delay", 'zk_jobs has the cause');

# The rules for the session. Tests 260 to 264 have the details.
$s->query(schedule_hourly($_, $catch_up)) foreach qw(session limited);
is(answer($node_a, 'SET zklock.backend_level = off;' . run_due('session', 'CREATE TEMP TABLE scratch (); SET ROLE pg_monitor') . '; SHOW role'),
	"done|$t2\nnone", 'ticks are isolated, and need no backend-level locks');
like(answer($node_a, run_due('limited', q{SET statement_timeout = '10 ms'; SELECT pg_sleep(600)})), qr/ERROR:  57014/, 'a command can set a time limit');
like(answer($node_a, 'BEGIN;' . run_due('limited', 'SELECT')), qr/ERROR:  25001: zk_job_run_due cannot run inside/, 'errors name the procedure');

# A pause lets the running tick finish, and stops the catch-up.
$s->query(schedule_hourly('paused', $catch_up));
$gate->query('SELECT pg_advisory_lock(1)');
$runner->send(run_due('paused', 'CALL gate()'));
job_becomes($node_b, 'paused', 'running_tick, next_tick, last_duration', "$t0|$t1|");
is(sql($node_b, q{SELECT zk_job_pause('paused'), zk_job_pause('paused')}), 't|f', 'only the first pause changes the job');
$gate->query('SELECT pg_advisory_unlock(1)');
is($runner->wait, "done|$t0", 'the running tick continues, and no other starts');
is($s->query(run_due('paused', 'SELECT')), 'paused|', 'the outcome is paused');
$s->query(schedule_hourly('paused', q{max_delay => '2 days'}, q{timeout => '1 h'}));
is(job($node_b, 'paused', 'state, next_tick, max_delay'), "paused|$t1|2 days", 'new limits keep the pause and the open ticks');
is(sql($node_b, q{SELECT zk_job_resume('paused'), zk_job_resume('paused')}), 't|f', 'only the first resume changes the job');
is($s->query(run_due('paused', 'SELECT')), "done|$t2", 'the open ticks then run');
is(join(',', log_since($node_b, 0) =~ /job "paused": user ".*" (\w+) the job$/mg), 'paused,resumed', 'a log line for each change');

# Changes
$s->query(schedule_hourly('changed'));
my $row = job($node_b, 'changed', '*');
is($s->query(schedule_hourly('changed') . q{; SELECT zk_job_schedule('changed', '1 hour')}), "$t2\n$t2", 'a repeated call is accepted, also without first_at');
like($s->query("SELECT zk_job_schedule('changed', $_)"), qr/ERROR:  55000: .* requires a first_at/, "$_ is refused")
  foreach q{'2 hours', 'Asia/Tokyo'}, q{'2 hours', mode => 'no retry'}, q{'1 hour', 'Asia/Tokyo'}, q{'1 hour', mode => 'target'}, "'1 hour', first_at => '$t1'", "'\@daily', first_at => '$t2'";
is(job($node_b, 'changed', '*'), $row, 'none of these changes the job');
like($s->query(q{SELECT zk_job_schedule('changed', '@yearly', first_at => now())}), qr/WARNING: .* drops the ticks.*first of them is \Q$t0/s, 'a change warns of due ticks');
is($s->query(run_due('changed', 'SELECT')), 'not due|', 'and gives them up');
is($s->query("SELECT zk_job_schedule('retry', '1 day', max_delay => '3 days', first_at => '$t3')"), $t3, 'there is no warning if none was due');

is($s->query(q{SELECT zk_job_unschedule('fails'), zk_job_unschedule('fails'), zk_tick_last('fails')}), "t|f|$t2", 'zk_job_unschedule leaves the progress');
is(job($node_b, 'fails', 'name'), '', 'and removes the row');
$s->query("SELECT zk_job_schedule('fails', '7 minutes', first_at => '$t0')");
like($s->query(run_due('fails', 'SELECT')), qr/ERROR:  55000: the last tick .* is not in this schedule/, 'a recorded tick outside the schedule is refused');
like(job($node_b, 'fails', 'state, last_error'), qr/^failing\|the last tick is not in the schedule/, 'and shown');
$s->query(q{SELECT zk_job_skip('fails', now())});
like(job($node_b, 'fails', 'state, last_error'), qr/^idle\|\d+ ticks were missed/, 'a skip ends that, and keeps the closed ticks lost');

# A reset to a time that is no tick
foreach my $mode ('retry', 'no retry', 'target')
{
	my $name = "reset $mode";
	my $call = run_due($name, 'SELECT', $mode eq 'target' ? $target : ());
	my $reset = sub { return $mode eq 'target' ? sql($ledger, "SELECT zk_fence_once_reset('$name', $_[0])") : $s->query("SELECT zk_tick_reset('$name', $_[0])") };
	$s->query(schedule_hourly($name, "mode => '$mode'", $catch_up));
	$s->query($call);
	my $between = $s->query("SELECT timestamptz '$t1' + '1 minute'");
	$reset->("'$between'");
	like($s->query($call), qr/ERROR:  55000: the last tick .* is not in this schedule/, "$mode: a call after a wrong reset fails");
	like(job($node_b, $name, 'state, last_error'), qr/^failing\|the last tick is not in the schedule/, "$mode: the job is failing");
	$reset->("'$t1'");
	like($s->query($call), $mode eq 'target' ? qr/WARNING: .* lacks .*^done\|\Q$t2\E\z/ms : qr/\Adone\|\Q$t2\E\z/, "$mode: it runs after a correct reset");
	is(job($node_b, $name, 'state, last_error'), 'idle|' . ($mode eq 'target' ? 'a: the target lacks the finished tick ' . $between : ''), "$mode: and is healthy");
}

# A record without a schedule
$s->query(call_job('old', 'SELECT'));
forget_schedule($zk, 'old');
is(job($node_b, 'old', 'state IS NULL, last_tick, last_caller, schedule'), "t|$t2|a|", 'a job without a schedule has a null state');
like($s->query(q{SELECT zk_job_pause('old')}), qr/ERROR:  42704/, 'and cannot be paused');
$s->query(schedule_hourly('old', $catch_up));
is($s->query(run_due('old', 'SELECT')), 'not due|', 'a stored schedule continues its progress');

$_->quit foreach $s, $gate, $runner;
$_->stop foreach $node_a, $node_b, $ledger;
done_testing();
