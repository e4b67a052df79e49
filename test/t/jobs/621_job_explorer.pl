# The explorer of test/unit must notice each of these faults when that is put into a copy of the rules. Those
# in sim_job.c are faults of the steps that it takes in place of run.c and view.c.
# 819_job_explorer_deep searches the correct rules one step deeper than the gate does.
#
# Either coordinator will do.

use strict;
use warnings;

use File::Basename qw(basename);
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

my $dir = PostgreSQL::Test::Utils::tempdir();
my @compile = ($ENV{CC} // 'cc', qw(-std=gnu23 -D_GNU_SOURCE -O2 -Isrc -Itest/unit));

# Each has the number of the rule that it breaks, a file, a text there, and its replacement.
my %faults = (
	'undoing a skip uncovers an added tick' =>
	  [ 6, 'change.c', '{record->last_tick, change->last, change->claimed,', '{may_have_tick ? NONE : record->last_tick,' ],
	'undoing a skip opens the ticks of a target' => [ 1, 'change.c', 'lowest = zkl_later(lowest, record->floor);', '(void) 0;' ],
	'max_attempts prevents a takeover' => [ 4, 'call.c', ' || record->max_attempts > 0;', ';' ],
	'a skip hides a lost tick' => [ 5, 'call.c', ' && record->last_tick <= call->claimed;', ';' ],
	'zk_job_unschedule drops a tick in silence' => [ 2, 'change.c', 'due <= change->now ? due : NONE', 'NONE' ],
	'a new timeout applies to the running attempt' => [ 6, 'state.c', 'record->attempt_timeout > 0 && now - record->started_at > record->attempt_timeout',
		'record->timeout > 0 && now - record->started_at > record->timeout' ],
	'a committed tick stays skipped' => [ 12, 'status.c', 'if (tick > before &&', 'if (false &&' ],
	'a target without marks repeats ticks' => [ 1, 'call.c', 'if (runs && call->plan.tick <= record->last_tick)', 'if (false)' ],
	'a row without a tick counts as a reset' => [ 1, 'call.c', 'call->row != ZKL_ROW_HAS_PROGRESS', 'call->row == ZKL_ROW_MISSING' ],
	'an attempt ignores a new schedule in mode target' => [ 1, 'call.c', 'return record->mode != ZKL_JOB_TARGET ||', 'return true ||' ],
	'a schedule overtakes the claim of a removed job' => [ 1, 'call.c', 'if (record->token == call->token)', 'if (record->token == call->token || !record->schedule[0])' ],
	'an old claim keeps a removed job from being scheduled again' =>
	  [ 8, 'change.c', 'zkl_later(started, change->claimed)', 'change->claimed != NONE ? change->now : started' ],
	'a first tick is missed in silence' => [ 11, 'ledger.c', 'if (record->first_owed != NONE)', 'if (false)' ],
	'a schedule repeats the ticks of zk_job_run in another mode' =>
	  [ 1, 'change.c', 'if (reopens_started(', 'if (!zkl_record_is_scheduled(old) && change->exists) return true; if (reopens_started(' ],
	'a missing row replaces the error of an attempt' => [ 5, 'call.c', 'if (!is_refused && record->owner != 0 && has_failed)', 'if (false && has_failed)' ],
	'an added tick waits for the turn of a dead server' =>
	  [ 9, 'change.c', 'zkl_turns_success(&record->turns);', '(void) 0;' ],
	'a broken caller uses up an added tick' => [ 4, 'change.c', ' && record->max_attempts == 0)', ')' ],
	'a late retry replaces the cause' => [ 5, 'status.c', 'if (!keeps_cause &&', 'if (' ],
	'a late attempt shows the error of another tick' =>
	  [ 5, 'call.c', 'record->failures > 0 && record->tick == turn.tick;', 'record->failures > 0;' ],
	'a command that has reached its end runs again' => [ 1, 'ticks.c', 'return ticks->has_unfinished &&', 'return false &&' ],
	'the end of another command counts' => [ 2, 'ticks.c', ' && ticks->token == token;', ';' ],
	'an added tick leaves no gap' => [ 11, 'change.c', '(void) store_lost(change, record, ZKL_CALENDAR_NEVER); zkl_status_exclude', 'zkl_status_exclude' ],
	'max_attempts leaves no gap' => [ 11, 'status.c', 'zkl_gaps_insert(gaps, &single);', '(void) single;' ],
	'a reopened tick in the target runs again' => [ 10, 'call.c', 'zkl_status_find_done(record, call->found_done, caller, call->now);', '(void) 0;' ],
	'a reopened tick without retry runs again' => [ 12, 'call.c', 'if (call->mode == ZKL_JOB_NO_RETRY) zkl_status_close_gap', 'if (false) zkl_status_close_gap' ],
	'a reopened tick moves the last tick back' => [ 10, 'status.c', 'report->tick_is_over && !report->is_behind', 'report->tick_is_over' ],
	'a reopened tick waits for another caller' => [ 10, 'call.c', '.failures == 0) return true;', '.failures < 0) return true;' ],
	'a reopened command that has reached its end runs again' => [ 1, 'gaps.c', 'gap->claim == token', 'false' ],
	'a skip drops a reopened tick in silence' => [ 2, 'change.c', 'change->withdrawn = gap->first;', '(void) 0;' ],
	'a reopened tick that is done keeps the skip' => [ 10, 'status.c', 'if (tick == record->floor)', 'if (false)' ],
	'a target loses a reopened tick in silence' => [ 5, 'status.c', 'record->done_behind = tick;', '(void) 0;' ],
	'the closed tick of a dead attempt has no gap' => [ 11, 'ledger.c', 'if (has_closed && !record->paused)', 'if (has_closed && !record->paused && record->failures == 0)' ],
	'a change of schedule drops its open ticks' =>
	  [ 11, 'change.c', 'zkl_ledger_store(&old, change->calendar, change->now, change->now);', '(void) store_lost(change, &old, ZKL_CALENDAR_NEVER);' ],
	'a restore hides the ticks under a skip of max_attempts' => [ 11, 'status.c', 'if (record->chosen_skip == ZKL_CALENDAR_NONE)', 'if (false)' ],
	'the row of an earlier run ends a repetition' => [ 11, 'status.c', 'proof = zkl_later(proof, record->repeated_at);', '(void) 0;' ],
	'the row of an earlier run survives a reset' => [ 11, 'status.c', 'zkl_later(tick, record->went_back_at);', 'tick;' ],
	'1.16 takes a repeated tick for done' => [ 11, 'events.c', 'if (gap->is_repeated)', 'if (false)' ],
	'a full list forgets a gap' => [ 11, 'gaps.c', 'zkl_gaps_add_older(gaps, &gaps->list[position]);', '(void) 0;' ],
	'a reset to a lost tick hides it' => [ 11, 'status.c', 'if (tick > before &&', 'if (tick != before &&' ],
	'mode "no retry" hides a tick that another mode has lost' => [ 11, 'ledger.c', ' && record->gaps.list[at].state != ZKL_GAP_FINAL', '' ],
	'a reset to a later tick repeats one that is done' => [ 1, 'ledger.c', 'record->mode != ZKL_JOB_TARGET &&', 'record->mode == ZKL_JOB_NO_RETRY &&' ],
	'a finished command passes for a reset' => [ 11, 'ledger.c', 'last != record->unfinished', 'true' ],
	'a skip hides that an earlier tick is lost again' => [ 11, 'change.c', 'record->done_before_skip = record->last_tick;', '(void) 0;' ],
	'a new schedule takes over a tick that a running attempt passes' => [ 11, 'change.c', 'tick = zkl_later(tick, record->tick - 1);', '(void) 0;' ],
	'a full list counts a gap at each write' => [ 7, 'gaps.c', 'gaps->list[oldest[kind]].state != ZKL_GAP_FINAL)', 'true)' ],
	'a tick is stored twice' => [ 12, 'gaps.c', 'like.first = zkl_later(like.first, tick_after(gap, &whole));', '(void) 0;' ],
	'a dismissed tick comes back' => [ 12, 'change.c', 'exclude_up_to(record, zkl_gaps_last_tick(gap, change->calendar));', '(void) 0;' ],
	'an open tick is listed' => [ 12, 'ledger.c', 'gap->state == ZKL_GAP_LOST && gap->first > closed_to', 'false' ],
	'a delayed COMMIT stays listed' => [ 12, 'call.c', 'zkl_status_close_gap(record, call->found_done);', '(void) 0;' ],
	'a started tick without retry is listed' => [ 12, 'sim_job.c', 'if (w->is.exists && w->record.mode != ZKL_JOB_TARGET)', 'if (false)' ],
	'a local command runs again without its record' => [ 1, 'sim_job.c', 'w->is.finished_token = w->is.claim;', '(void) 0;' ],
	'an attempt claims with the token of that record' => [ 2, 'sim_job.c', 'if (has_recorded_token ||', 'if (false ||' ],
	'a key is not stored' => [ 7, 'record.c', 'record->unreported && record->attempt_timeout != record->timeout', 'false' ]);

sub object
{
	my ($source) = @_;
	my $object = "$dir/" . basename($source) . '.o';
	system(@compile, '-c', '-o', $object, $source) == 0 or die "cannot compile $source";
	return $object;
}
my %objects = map { (basename($_) => object($_)) } glob('src/backend/job/rules/*.c'),
  qw(src/common/nodedata.c src/common/ticks.c test/unit/sim_job.c test/unit/sim_ledger.c test/unit/test_job_explorer.c);

# Returns the output of the explorer that these objects make.
sub explore
{
	my ($objects, @arguments) = @_;
	system(@compile, '-o', "$dir/explorer", values %$objects) == 0 or die 'cannot link the explorer';
	IPC::Run::run([ "$dir/explorer", @arguments ], '>', \my $output);
	return $output;
}

foreach my $name (sort keys %faults)
{
	my ($rule, $file, $right, $wrong) = @{ $faults{$name} };
	my $source = slurp_file((grep { -e } "src/backend/job/rules/$file", "src/common/$file", "test/unit/$file")[0]);
	my $pattern = join '\s+', map { quotemeta } split / /, $right, -1;
	$source =~ s/$pattern/$wrong/ or die "$file no longer has the text for the fault: $name";
	unlink "$dir/faulty.c";
	append_to_file("$dir/faulty.c", $source);
	my $output = explore({ %objects, $file => object("$dir/faulty.c") }, 3, $rule);
	my ($broken) = $output =~ /^not ok $rule - (.*)$/m;
	ok(defined $broken, "the gate's depth finds: $name");
	note map { s/^# //mgr } $output =~ /^(# broken: \Q$broken\E\n(?:#   .*\n)+)/m if defined $broken;
}

done_testing();
