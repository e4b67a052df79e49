# Where the features of a job meet: skips, added ticks, limits, changes of mode, and targets that lose
# data. The explorer searches the decisions; this file checks them on servers, with their messages.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(start_ledger link_ledger call_job forget_schedule);
use ZkSchedules qw(job_server tick schedule_hourly run_due job job_becomes answer record_path);
use ZkTarget qw(create_database install_target);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my ($node_a, $node_b) = map { job_server($_, $zk) } qw(a b);
my $ledger = start_ledger('CREATE TABLE work (job text, tick timestamptz)', 'timezone = UTC');
link_ledger($_, $ledger) foreach $node_a, $node_b;
my ($t0, $t1, $t2, $t3) = map { tick($_) } 0 .. 3;
my ($s, $other) = map { ZkTest::Session->new($node_a) } 1, 2;
my $target = q{target => 'ledger.zk_fence_remote'};
my $catch_up = q{max_delay => '1 day'};

sub work { my ($name) = @_; return "INSERT INTO ledger.work VALUES ('$name', \$1)"; }
sub due { my ($name, $mode, $command) = @_; return run_due($name, $command // work($name), $mode eq 'target' ? $target : ()); }
sub runs { my ($name) = @_; return sql($ledger, "SELECT count(DISTINCT tick), count(*) FROM work WHERE job = '$name'"); }
sub undo { my ($name) = @_; return "SELECT zk_job_skip('$name', '-infinity')"; }
sub add_tick { my ($name) = @_; return $s->query("SELECT zk_job_add_tick('$name')"); }

# Stores the hourly schedule, and runs its three ticks.
sub finished_job
{
	my ($name, $mode) = @_;
	return $s->query(schedule_hourly($name, "mode => '$mode'", $catch_up) . ';' . due($name, $mode));
}

sub set_progress
{
	my ($name, $mode, $tick) = @_;
	return $mode eq 'target' ? answer($ledger, "SELECT zk_fence_once_reset('$name', '$tick')") : $s->query("SELECT zk_tick_reset('$name', '$tick')");
}

# Undoing a skip
foreach my $mode (qw(retry target))
{
	my $name = "undo $mode";
	my $added;
	$s->query("SELECT zk_job_schedule('$name', '2 seconds', mode => '$mode', $catch_up), zk_job_set_retry('$name', max_attempts => 1)");
	poll_until(sub { $s->query(due($name, $mode)); ($added = add_tick($name)) eq job($node_a, $name, 'skipped_to') });
	poll_until(sub { $s->query(due($name, $mode, work($name) . "; SELECT 1 / (\$1 <= '$added')::int")) =~ /22012/ });
	my $failed = job($node_a, $name, 'skipped_to');
	like($s->query(undo($name)), qr/still skips the ticks up to \Q$added\E.*^\Q$failed\E\z/ms, "$mode: an added last tick stays covered behind a skipped one");
	like($s->query(due($name, $mode)) . job($node_b, $name, 'state'), qr/\Adone\|.*idle\z/, "$mode: the job goes on");
	is(sql($ledger, "SELECT count(*) FROM work WHERE job = '$name' AND tick IN ('$added', '$failed')"), 2, "$mode: each of the two is done once");
	is(job($node_b, $name, 'last_error, lost_ticks'), 'a: 22012: division by zero|0', "$mode: and is no longer called skipped");
}

finished_job('unsure', 'target');
my $added = add_tick('unsure');
$s->query(due('unsure', 'target', 'SELECT 1/0'));
set_progress('unsure', 'target', $added);
$s->query(q{SELECT zk_job_skip('unsure', now());} . undo('unsure'));
is($s->query(due('unsure', 'target')), 'not due|', 'so does an added tick whose reply was lost');

foreach my $mode ('retry', 'no retry')
{
	my $name = "target to $mode";
	$s->query(call_job($name, work($name), $target, $catch_up));
	forget_schedule($zk, $name);
	$s->query(schedule_hourly($name, "mode => '$mode'", q{max_delay => '1 min'}));
	$s->query(due($name, $mode) . ';' . schedule_hourly($name, "mode => '$mode'", $catch_up) . "; SELECT zk_job_skip('$name', now())");
	like($s->query(undo($name)), qr/NOTICE: .* still skips the ticks up to \Q$t2/, "$name: the ticks of the target stay covered");
	is($s->query(due($name, $mode)) . runs($name), 'not due|3|3', "$name: and do not run again");
}

$other->query('BEGIN');
$s->query(q{SELECT zk_job_schedule('migrated', '1 day'), zk_job_add_tick('migrated');} . due('migrated', 'retry'));
unlike($other->query(q{SELECT zk_job_schedule('migrated', '1 hour', first_at => now()); COMMIT}), qr/cannot run|ERROR/, 'a change in an older transaction');
is($s->query(due('migrated', 'retry')) . job($node_b, 'migrated', 'state'), 'not due|idle', 'is not stopped by a tick that ran meanwhile');

$s->query('SELECT pg_advisory_lock(1)');
$other->send(call_job('adopted', 'CALL gate(); SELECT 1/0', q{mode => 'no retry'}));
$node_a->poll_query_until('postgres', 'SELECT count(*) = 1 FROM pg_locks WHERE NOT granted');
forget_schedule($zk, 'adopted');
$s->query(schedule_hourly('adopted') . ';' . due('adopted', 'retry') . '; SELECT pg_advisory_unlock(1)');
$other->wait;
is($s->query(due('adopted', 'retry')) . job($node_b, 'adopted', 'state'), 'not due|failing', 'a change of mode does not hide how a tick without retry ends');

# The broken server a always calls first. An added tick stands for the next one.
foreach my $case ([ fails => 'SELECT 1/0' ], [ dies => 'SELECT pg_terminate_backend(pg_backend_pid())' ])
{
	foreach my $mode (qw(retry target))
	{
		my $name = "$mode $case->[0]";
		$s->query(schedule_hourly($name, "mode => '$mode'") . "; SELECT zk_job_set_retry('$name', max_attempts => 1)");
		answer($node_a, due($name, $mode, $case->[1]));
		job_becomes($node_b, $name, 'state', 'failing');
		is(answer($node_b, due($name, $mode)), 'not due|', "$name: the limit has skipped the tick");
		$added = add_tick($name);
		is(answer($node_a, due($name, $mode, $case->[1])) . answer($node_b, due($name, $mode)), "busy|done|$added", "$name: b gets the next one");
	}
}

# A tick at the limit proves done.
foreach my $mode (qw(retry target))
{
	foreach my $name ("reply $mode", "reply $mode, then a skip")
	{
		$s->query(schedule_hourly($name, "mode => '$mode'") . "; SELECT zk_job_set_retry('$name', max_attempts => 1);" . due($name, $mode, 'SELECT 1/0'));
		like(job($node_b, $name, 'last_error'), qr/^the tick is given up/, "$name: the tick seems given up");
		set_progress($name, $mode, $t2);
		$s->query("SELECT zk_job_skip('$name', now()), zk_job_set_retry('$name')") if $name =~ /skip/;
		like($s->query(due($name, $mode)) . job($node_b, $name, 'state, last_tick, last_error'), qr/^not due\|idle\|\Q$t2\E\|the tick is done despite/,
			"$name: the next call corrects that");
	}
}

# A skip does not hide that the target has lost a tick.
my %skips = (
	added => q{SELECT zk_job_add_tick('added');} . due('added', 'target'),
	skipped => q{SELECT zk_job_skip('skipped', now())},
	changed => q{SELECT zk_job_schedule('changed', '@yearly', mode => 'target')},
	moved => "SELECT zk_job_schedule('moved', '1 hour', mode => 'target', first_at => '$t3')");
foreach my $name (sort keys %skips)
{
	finished_job($name, 'target');
	$s->query($skips{$name});
	set_progress($name, 'target', $t1);
	like($s->query(due($name, 'target')), qr/WARNING: .* lacks the finished tick.*unless they are skipped.*^not due/ms, "$name: the call warns");
	like($s->query(due($name, 'target')) . job($node_b, $name, 'last_error'), qr/\Anot due\|a: the target lacks/, "$name: once, and zk_jobs says so");
}
finished_job('new target', 'retry');
$s->query("SELECT zk_job_schedule('new target', '1 hour', mode => 'target', first_at => '$t3')");
is($s->query(due('new target', 'target')) . job($node_b, 'new target', 'last_error'), 'not due|', 'a target need not have the ticks of another mode');

# A target that has the work, but no row for the job
sub lose_row { my ($name) = @_; return sql($ledger, "DELETE FROM zk_fence WHERE resource = '$name'"); }
{
	my $name = 'stored';
	my $call = due($name, 'target');
	finished_job($name, 'target');
	lose_row($name);
	like($s->query($call), qr/\A[^\n]*ERROR:  55000: the target of job "$name" has no row/, "$name: the call is refused");
	my ($remedy) = answer($node_b, $call) =~ /HINT: .* run (SELECT zk_fence_once_reset\(.*?\)) there/;
	is($remedy, "SELECT zk_fence_once_reset('$name', '$t2')", "$name: so is the next one, whose hint has the remedy");
	like(job($node_a, $name, 'last_tick, failures, last_error'), qr/^\Q$t2\E\|0\|b: the target lacks the finished tick .* no row.*zk_fence_once_reset/,
		"$name: zk_jobs keeps the last tick, and has the cause");
	answer($ledger, $remedy);
	is($s->query($call) . runs($name), 'not due|3|3', "$name: the remedy ends the refusal");
	answer($ledger, "SELECT zk_fence_once_reset('$name')");
	like($s->query($call) . runs($name), qr/WARNING: .* lacks .*^done\|\Q$t2\E3\|6\z/ms, "$name: after a reset, the ticks run again");
}

# A managed target has its functions in a schema outside search_path. Its foreign server is not updatable.
sql($ledger, 'DO $$ BEGIN CREATE ROLE owner LOGIN; EXCEPTION WHEN duplicate_object THEN NULL; END $$');
install_target($ledger, create_database($ledger, 'managed'), 'CREATE SCHEMA "Zk"; SET search_path = "Zk"');
sql($node_a, <<"END");
CREATE SERVER managed FOREIGN DATA WRAPPER postgres_fdw
	OPTIONS (host '@{[ $ledger->host ]}', port '@{[ $ledger->port ]}', dbname 'managed', updatable 'false');
CREATE USER MAPPING FOR CURRENT_USER SERVER managed;
CREATE SCHEMA managed;
CREATE SCHEMA "Zk";
IMPORT FOREIGN SCHEMA "Zk" LIMIT TO (zk_fence_remote) FROM SERVER managed INTO managed;
IMPORT FOREIGN SCHEMA "Zk" LIMIT TO (zk_fence_remote) FROM SERVER managed INTO "Zk";
ALTER FOREIGN TABLE "Zk".zk_fence_remote OPTIONS (DROP schema_name, ADD updatable 'off')
END

# The hint belongs only to that error. Those that PostgreSQL raises first keep their codes.
sql($node_a, 'CREATE ROLE visitor; GRANT USAGE ON SCHEMA managed TO visitor; CREATE USER MAPPING FOR visitor SERVER managed');
sql($node_a, 'GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO visitor');
foreach my $case ([ 'SET LOCAL ROLE visitor', '42501' ], [ 'SET TRANSACTION READ ONLY', '25006' ])
{
	my ($setting, $code) = @$case;
	my $presentation = "BEGIN; SELECT zk_xact_lock_acquire('probe'); $setting; SELECT zk_fence_present('managed.zk_fence_remote', 'probe')";
	like($s->query($presentation), qr/ERROR:  $code: (?!.*updatable).*zk_fence_remote/s, "after $setting, the error is $code");
	$s->query('ROLLBACK');
}
foreach my $case ([ 'managed', 'server "managed"' ], [ '"Zk"', 'the table' ])
{
	my ($schema, $culprit) = @$case;
	my $call = call_job($schema, 'SELECT', "target => '$schema.zk_fence_remote'");
	my $refusal = $s->query($call);
	like($refusal, qr/ERROR:  55000: .* does not allow inserts\nDETAIL: .* of $culprit is false/, "$culprit is not updatable");
	sql($node_a, $refusal =~ /HINT: .* run (ALTER .*)\./);
	like($s->query($call), qr/\Adone/, "the hint's command corrects $culprit");

	sql($ledger, 'DELETE FROM "Zk".zk_fence', 'managed');
	my ($keep, $repeat) = $s->query($call) =~ /(SELECT "Zk"\.zk_fence_once_reset\(.*?\))/g;
	sql($ledger, $keep, 'managed');
	like($s->query($call), qr/\Anot due/, "through $schema, the first command of the hint runs in a managed target");
	sql($ledger, $repeat, 'managed');
	like($s->query($call), qr/^done/m, "through $schema, so does the second");
}

finished_job('covered', 'target');
$s->query(q{SELECT zk_job_skip('covered', now())});
lose_row('covered');
like($s->query(due('covered', 'target')), qr/WARNING: .* lacks .*no row.*^not due/ms, 'a call that starts no finished tick only warns');
my $record = $zk->get(record_path('covered'));
is($s->query(due('covered', 'target')) . $zk->get(record_path('covered')), "not due|$record", 'the next one writes nothing');
$s->query(undo('covered'));
like($s->query(due('covered', 'target')), qr/ERROR:  55000: .* has no row/, 'without the skip, the call is refused');
$added = add_tick('covered');
like($s->query(due('covered', 'target')) . runs('covered'), qr/WARNING: .* lacks .*^done\|\Q$added\E4\|4\z/ms, 'a later tick runs');

foreach my $case ([ delayed => q{retry_delay => '1 h'}, 'busy', 'a' ], [ limited => 'max_attempts => 1', 'not due', 'the tick is given up' ])
{
	my ($name, $setting, $outcome, $beginning) = @$case;
	finished_job("$name, no row", 'target');
	lose_row("$name, no row");
	$s->query("SELECT zk_job_set_retry('$name, no row', $setting), zk_job_add_tick('$name, no row')");
	$s->query(due("$name, no row", 'target', 'SELECT 1/0'));
	like($s->query(due("$name, no row", 'target')), qr/WARNING: .* lacks .*no row.*^$outcome/ms, "$name: the call after a failure warns of the missing row");
	like(job($node_b, "$name, no row", 'last_error'), qr/^$beginning.*22012.*the target lacks/, "$name: last_error keeps the failure");
}

# Removing a job
my %removed = (
	waiting => [ $t2, "SELECT zk_job_schedule('waiting', '1 hour', mode => 'target', first_at => '$t2')" ],
	failed => [ $t0, schedule_hourly('failed', $catch_up) . ';' . due('failed', 'retry', 'SELECT 1/0') ],
	missed => [ $t0, schedule_hourly('missed', q{max_delay => '1 min'}) ],
	paused => [ $t0, schedule_hourly('paused', q{mode => 'no retry'}, $catch_up) . q{; SELECT zk_job_pause('paused')} ],
	behind => [ $t1, schedule_hourly('behind', $catch_up) . q{; SELECT zk_job_begin('behind')} ],
	unstored => [ $t2, call_job('unstored', 'SELECT 1/0', $target) ]);
foreach my $name (sort keys %removed)
{
	my ($first, $setup) = @{ $removed{$name} };
	$other->query($setup);
	forget_schedule($zk, $name) if $name eq 'unstored';
	like($s->query("SELECT zk_job_unschedule('$name')"), qr/WARNING: .* drops ticks that are due and not done\nDETAIL:  The first of them is \Q$first/,
		"$name: zk_job_unschedule names the first tick that it gives up");
}
$other->query(q{SELECT zk_job_end('behind')});
like($s->query("SELECT zk_job_schedule('failed', '1 hour', first_at => '$t0'::timestamptz - interval '1 min')"),
	qr/WARNING: .* cannot run.*\nDETAIL:  The last tick is \Q$t0/, 'a new schedule warns that it lacks the failed tick');
$s->query("SELECT zk_job_skip('failed', '$t0')");
like($s->query(due('failed', 'retry')), qr/^done/m, 'the skip of its hint lets the job run');
foreach my $mode ('retry', 'no retry', 'target')
{
	finished_job("done $mode", $mode);
	is($s->query("SELECT zk_job_unschedule('done $mode')"), 't', "$mode: there is no warning if all ticks are done");
}

# An attempt keeps the timeout that it began with. The record makes it two hours old.
foreach my $case ([ 'NULL', q{'1 s'}, 'running' ], [ q{'1 day'}, q{'1 s'}, 'running' ], [ q{'1 h'}, 'NULL', 'failing' ], [ q{'1 h'}, q{'1 day'}, 'failing' ])
{
	my ($old, $new, $state) = @$case;
	my $name = "timeout $old $new" =~ tr/'//dr;
	my $schedule = "SELECT zk_job_schedule('$name', '1 hour', first_at => '$t2', timeout => %s);";
	$s->query(sprintf "$schedule SELECT zk_job_begin('$name'); $schedule", $old, $new);
	$zk->set(record_path($name), $zk->get(record_path($name)) =~ s/"started":\d+/'"started":' . ($^T - 7200) . '000000'/er);
	is(job($node_b, $name, 'state'), $state, "$name: an attempt of two hours");
	is(job($node_b, $name, q{last_error LIKE '%past its timeout%'}), $state eq 'failing' ? 't' : '', "$name: last_error");
	$s->query("SELECT zk_job_end('$name')");
}

$_->quit foreach $s, $other;
$_->stop foreach $node_a, $node_b, $ledger;
done_testing();
