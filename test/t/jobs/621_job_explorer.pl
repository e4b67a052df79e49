# The explorer of test/unit must notice each of these faults when that is put into a copy of the rules.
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
my @compile = ($ENV{CC} // 'cc', qw(-std=gnu23 -D_GNU_SOURCE -O2 -Isrc));

# Each has the number of the rule that it breaks, a file, a text there, and its replacement.
my %faults = (
	'undoing a skip uncovers an added tick' =>
	  [ 6, 'change.c', '{record->last_tick, change->last, change->claimed,', '{may_have_tick ? NONE : record->last_tick,' ],
	'undoing a skip opens the ticks of a target' => [ 1, 'change.c', 'lowest = zkl_later(lowest, record->floor);', '(void) 0;' ],
	'max_attempts prevents a takeover' => [ 4, 'call.c', ' || record->max_attempts > 0;', ';' ],
	'a skip hides a lost tick' => [ 5, 'call.c', ' && record->last_tick <= call->claimed;', ';' ],
	'zk_job_unschedule drops a tick in silence' => [ 2, 'change.c', 'due <= change->now ? due : NONE', 'NONE' ],
	'a new timeout applies to the running attempt' => [ 6, 'status.c', 'record->attempt_timeout > 0 && now - record->started_at > record->attempt_timeout',
		'record->timeout > 0 && now - record->started_at > record->timeout' ],
	'a committed tick stays skipped' => [ 6, 'status.c', 'record->first_owed = ZKL_CALENDAR_NONE; zkl_status_close_gap(record, tick);', 'record->first_owed = ZKL_CALENDAR_NONE;' ],
	'a target without marks repeats ticks' => [ 1, 'call.c', 'call->error = ZKL_CALL_UNMARKED;', '(void) 0;' ],
	'a row without a tick counts as a reset' => [ 1, 'call.c', 'call->row != ZKL_ROW_HAS_PROGRESS', 'call->row == ZKL_ROW_MISSING' ],
	'an attempt ignores a new schedule in mode target' => [ 1, 'call.c', 'return record->mode != ZKL_JOB_TARGET ||', 'return true ||' ],
	'a schedule overtakes the claim of a removed job' => [ 1, 'call.c', 'if (record->token == call->token)', 'if (record->token == call->token || !record->schedule[0])' ],
	'an old claim keeps a removed job from being scheduled again' =>
	  [ 8, 'change.c', 'zkl_later(started, change->claimed)', 'change->claimed != NONE ? change->now : started' ],
	'a first tick is missed in silence' => [ 2, 'call.c', 'if (is_new &&', 'if (false &&' ],
	'a schedule repeats the ticks of zk_job_run in another mode' =>
	  [ 1, 'change.c', 'if (reopens_started(', 'if (!zkl_record_is_scheduled(old) && change->exists) return true; if (reopens_started(' ],
	'a missing row replaces the error of an attempt' => [ 5, 'call.c', 'if (!keeps_error)', 'if (true)' ],
	'an added tick waits for the turn of a dead server' =>
	  [ 9, 'change.c', 'zkl_turns_success(&record->turns);', '(void) 0;' ],
	'a broken caller uses up an added tick' => [ 4, 'change.c', ' && record->max_attempts == 0)', ')' ],
	'a late retry replaces the cause' => [ 5, 'status.c', 'if (!keeps_cause &&', 'if (' ],
	'a late attempt shows the error of another tick' =>
	  [ 5, 'call.c', 'record->failures > 0 && record->tick == turn.tick;', 'record->failures > 0;' ],
	'a command that has reached its end runs again' => [ 1, 'ticks.c', 'return ticks->has_unfinished &&', 'return false &&' ],
	'the end of another command counts' => [ 2, 'ticks.c', ' && ticks->token == token;', ';' ],
	'an added tick leaves no gap' => [ 2, 'change.c', 'note_passed_ticks(change, record);', '(void) 0;' ],
	'max_attempts leaves no gap' => [ 2, 'status.c', 'zkl_gaps_add(&record->gaps, &gap);', '(void) 0;' ],
	'a reopened tick in the target runs again' => [ 10, 'call.c', 'if (call->found_done != ZKL_CALENDAR_NONE)', 'if (false)' ],
	'a reopened tick without retry runs again' => [ 1, 'call.c', 'if (call->mode == ZKL_JOB_NO_RETRY) zkl_status_close_gap', 'if (false) zkl_status_close_gap' ],
	'a reopened tick moves the last tick back' => [ 10, 'status.c', 'report->tick_is_over && report->is_behind', 'false' ],
	'a reopened tick waits for another caller' => [ 10, 'call.c', '.failures == 0) return true;', '.failures < 0) return true;' ],
	'a reopened command that has reached its end runs again' => [ 1, 'call.c', 'record->gaps.list[i].claim == token', 'false' ],
	'a skip drops a reopened tick in silence' => [ 2, 'change.c', 'change->withdrawn = gap->first;', '(void) 0;' ],
	'a reopened tick that is done keeps the skip' => [ 10, 'status.c', 'if (tick == record->floor)', 'if (false)' ],
	'a target loses a reopened tick in silence' => [ 5, 'status.c', 'record->done_behind = tick;', '(void) 0;' ],
	'the closed tick of a dead attempt has no gap' => [ 2, 'call.c', 'return record->unreported && !record->paused', 'return false && !record->paused' ],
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
	my $source = slurp_file((grep { -e } "src/backend/job/rules/$file", "src/common/$file")[0]);
	my $pattern = join '\s+', map { quotemeta } split / /, $right, -1;
	$source =~ s/$pattern/$wrong/ or die "$file no longer has the text for the fault: $name";
	unlink "$dir/faulty.c";
	append_to_file("$dir/faulty.c", $source);
	my $output = explore({ %objects, $file => object("$dir/faulty.c") }, 4, $rule);
	my ($broken) = $output =~ /^not ok $rule - (.*)$/m;
	ok(defined $broken, "the gate's depth finds: $name");
	note map { s/^# //mgr } $output =~ /^(# broken: \Q$broken\E\n(?:#   .*\n)+)/m if defined $broken;
}

done_testing();
