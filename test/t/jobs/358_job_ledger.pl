# Each past tick of a nightly job is done, open, skipped or lost, through weeks of failures, changes and restores.
# The test sets the servers' clock. Night N is the Nth of January 2025, at 02:00.
#
# Either coordinator will do.

use strict;
use warnings;

use JSON::PP qw(decode_json encode_json);
use POSIX qw(strftime);
use Test::More;
use ZkJobs qw(start_ledger link_ledger wait_for_waiter);
use ZkSchedules qw(job_server run_due job job_becomes answer record_path);
use ZkTest;

plan skip_all => 'an instrumented server has its own preloaded library' unless ZkTest::Clock->possible;

use constant { NIGHT_0 => 1_735_610_400, HOUR => 3600, DAY => 86_400 };

my $clock = ZkTest::Clock->new;
sub night { my ($n, $hours) = @_; return strftime('%F %T+00', gmtime(NIGHT_0 + $n * DAY + ($hours // 0) * HOUR)); }
sub at { my ($n, $hours) = @_; return $clock->shift_by(NIGHT_0 + $n * DAY + ($hours // 0) * HOUR + 5 - time); }
at(0, 10);

my $zk = coordinator(tick => 2000)->start;
my ($node, $ledger) = do {
	local %ENV = (%ENV, $clock->environment);
	(job_server('a', $zk), start_ledger(<<'END', 'timezone = UTC'));
CREATE TABLE work (n serial, job text, tick timestamptz);
CREATE VIEW entry AS SELECT job, tick FROM work;
CREATE TABLE broken (job text);
CREATE FUNCTION admit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	PERFORM 1 / (count(*) - 1) FROM public.broken WHERE job = NEW.job;
	PERFORM pg_advisory_xact_lock_shared(1);
	RETURN NEW;
END $$;
CREATE TRIGGER admit BEFORE INSERT ON work FOR EACH ROW EXECUTE FUNCTION admit();
END
};
link_ledger($node, $ledger);
sql($node, 'CREATE EXTENSION dblink');
my $session = ZkTest::Session->new($node);
sub ask { my ($statement) = @_; return $session->query($statement); }

# Each way has a mode, and makes the call of a job.
my $insert = q{INSERT INTO entry SELECT '%1$s', $1};
my $local = $insert =~ s/entry/ledger.entry/r;
my $remote = sub { my ($command) = @_; return "CALL zk_job_run_remote('%1\$s', \$c\$$command\$c\$, 'ledger')"; };
my %ways = (
	'retry' => [ 'retry', run_due('%1$s', $local) ],
	'no retry' => [ 'no retry', run_due('%1$s', $local) ],
	'target' => [ 'target', run_due('%1$s', $local, q{target => 'ledger.zk_fence_remote'}) ],
	'remote target' => [ 'target', $remote->($insert) ],
	'remote retry' => [ 'retry', $remote->($insert) ],
	'once' => [ 'retry', run_due('%1$s', $local . q{ WHERE zk_fence_once('%1$s', $1, zk_fencing_token('%1$s'))}) ],
	'remote once' => [ 'retry', $remote->($insert . q{ WHERE zk_fence_once('%1$s', $1, (SELECT token FROM zk_fence WHERE resource = '%1$s'))}) ]);

# The job that the helpers work on.
my ($job, $way, $seen);

sub schedule
{
	my ($schedule, @more) = @_;
	return ask('SELECT zk_job_schedule(' . join(', ', "'$job'", "'$schedule'", @more) . ')');
}

sub new_job
{
	($way, my ($name, @more)) = @_;
	($job, $seen) = ("$name, $way", 0);
	at(0, 10);
	return schedule('0 2 * * *', "mode => '$ways{$way}[0]'", @more);
}

sub call { return ask(sprintf $ways{$way}[1], $job); }
sub run { my @nights = @_; at($_), call() foreach @nights; return; }
sub lost { return job($node, $job, 'lost_ticks'); }
sub bound { my ($n) = @_; return $n =~ /^\d+$/ ? night($n) : $n; }
sub reopen { my ($first, $last) = @_; return ask("SELECT zk_job_reopen('$job', '@{[ bound($first) ]}', '@{[ bound($last) ]}')"); }
sub again { my ($first, $last) = @_; return ask("SELECT zk_job_reopen('$job', '@{[ bound($first) ]}', '@{[ bound($last) ]}', again => true)"); }
sub dismiss { my ($first, $last) = @_; return ask("SELECT zk_job_dismiss('$job', '@{[ bound($first) ]}', '@{[ bound($last) ]}')"); }
sub limit { my ($attempts) = @_; return ask("SELECT zk_job_set_retry('$job', max_attempts => $attempts)"); }
sub finding { return sql($node, qq{SELECT detail FROM zk_check() WHERE subject = 'job "$job"' AND detail ~ 'Lost ticks'}); }

sub fail_at
{
	my @nights = @_;
	sql($ledger, "INSERT INTO broken VALUES ('$job')");
	run(@nights);
	sql($ledger, 'DELETE FROM broken');
	return;
}

# Returns the nights that have run since the last look, in their order.
sub ran
{
	my ($nights, $last) = split /\|/, sql($ledger, <<"END");
SELECT string_agg(trim_scale(round((extract(epoch FROM tick) - @{[ NIGHT_0 ]}) / @{[ DAY ]}, 2))::text, ' ' ORDER BY n), max(n)
FROM work WHERE job = '$job' AND n > $seen
END
	$seen = $last if $last;
	return $nights // '';
}

# Checks that exactly these nights are lost, and that one request and one call run them.
sub catches_up
{
	my ($nights, $label) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	my $count = () = $nights =~ /\S+/g;
	ran();
	my @got = (lost(), reopen('-infinity', 'infinity'));
	call();
	return is(join('; ', @got, ran(), lost()), "$count; $count; $nights; 0", "$job: $label");
}

sub change_record
{
	my ($change) = @_;
	my $path = record_path($job);
	my $record = decode_json($zk->get($path));
	$change->($record);
	$zk->set($path, encode_json($record));
	return;
}

sub back_up { return sql($ledger, 'DROP TABLE IF EXISTS saved; CREATE TABLE saved AS TABLE zk_fence'); }
sub restore { return sql($ledger, 'DELETE FROM zk_fence; INSERT INTO zk_fence TABLE saved'); }

foreach my $each (sort keys %ways)
{
	new_job($each, 'range');
	run(1, 10);
	ran();
	is(reopen(4, 4) . reopen(4, 4), 11, "$job: a request can be repeated");
	call();
	is(reopen(3, 7), 4, "$job: a range leaves out a night that is done");
	like(reopen(2, 2), qr/55000: .* has a reopened tick already/, "$job: another request must wait");
	is(job($node, $job, 'lost_ticks, reopened_tick'), '7|' . night(3), "$job: zk_jobs shows the oldest night");
	at(11);
	call();
	is(ran(), '4 11 3 5 6 7', "$job: one call runs the open night, and then the range in order");
	like(reopen(3, 7), qr/WARNING: .* no tick to reopen.*^0$/ms, "$job: a late repetition finds nothing");

	is(dismiss(8, 8) . dismiss(8, 8) . lost(), '102', "$job: a night is dismissed once");
	ask("SELECT zk_job_skip('$job', now())");
	catches_up('2 9', 'a skip keeps the others');
	is(finding(), '', "$job: zk_check() is content");

	# The ranges have nights that ran in the ordinary way, as reopened and as repeated ones, and the dismissed one.
	foreach my $range ([ 1, 4 ], [ 3, 11 ], [ 11, 11 ])
	{
		my @nights = $range->[0] .. $range->[1];
		my @got = (again(@$range), lost());
		call() foreach 1, 2;
		is(join('; ', @got, ran()), @nights . '; ' . @nights . "; @nights", "$job: again repeats @nights");
	}
	is(job($node, $job, 'state, lost_ticks, last_tick, target_behind_at'), 'idle|0|' . night(11) . '|', "$job: the last tick stays");

	# 1.16 keeps five numbers of a gap, and only the words that it knows.
	again(9, 11);
	change_record(sub {
		my ($record) = @_;
		unlike($record->{ev}, qr/\b[mg][lr]\./, "$job: 1.16 finds no repeated night that it could run");
		$record->{ev} = join ' ', map { /^([bwcomg]\w?(?:\.\w+){1,5})/ } split / /, $record->{ev};
	});
	call();
	catches_up('9 10 11', 'they stay lost when 1.16 has written the record');
	next if $each eq 'no retry';

	limit(1);
	again(2, 4);
	fail_at(11);
	is(job($node, $job, 'lost_ticks, reopened_tick'), '3|', "$job: max_attempts ends a request");
	catches_up('2 3 4', 'its nights are still repeated');
}

like(again('-infinity', 3), qr/22023: first is out of range/, 'again needs a first night');
like(ask("SELECT zk_job_reopen('$job', now(), now(), NULL)"), qr/22004/, 'and is not null');
like(reopen(5, 2), qr/WARNING.*^0$/ms, 'reversed bounds are an empty range');
$job = 'ancient';
schedule('1 second', q{first_at => '1900-01-01'});
like(again('1900-01-01', 'infinity'), qr/22023: the range has more than/, 'a range must fit into a gap');

my $member = ROOT . '/.zklock/older-' . '0' x 15 . '1';
$zk->create($member, '{"server":"older","version":"1.16.0"}');
like(again(1, 1), qr/55000: ticks cannot be repeated .*"older"/s, 'again is refused beside a server of 1.16');
$zk->delete($member);

new_job('retry', 'broken');
run(1);
fail_at(2 .. 13);
run(14);
catches_up("@{[ 2 .. 13 ]}", 'twelve failed nights are one gap');

new_job('retry', 'two gaps');
run(1, 3, 6);
is(job($node, $job, 'last_error'), "2 ticks were missed, the first at @{[ night(4) ]}; 3 are lost in all", "$job: last_error counts both");

new_job('retry', 'uncalled');
run(1);
at(4);
like(lost() . finding(), qr/^2At .* Lost ticks that are not done: 2/, "$job: nights are lost although nobody calls");
is(dismiss('-infinity', 'infinity') . lost() . finding(), 20, "$job: a dismissal ends the report");
call();
is(ran() . lost(), '1 40', "$job: and leaves the open night");

new_job('retry', 'full');
run(map { 4 * $_ + 1 } 0 .. 8);
like(dismiss(3, 3), qr/55000: .* no room for another gap/, "$job: a full list refuses to split a gap");
catches_up("@{[ grep { $_ % 4 != 1 } 1 .. 33 ]}", 'but runs all its nights');
run(map { 2 * $_ + 35 } 0 .. 9);
like(reopen(34, 36), qr/keeps its lost ticks from \Q${\ night(34)}\E to \Q${\ night(36)}\E.*^0$/ms, "$job: the oldest of ten gaps are only counted");
ran();
dismiss(38, 38);
again(34, 36);
call();
is(ran() . '; ' . lost(), '34 35 36; 7', "$job: again replaces that sum");

new_job('retry', 'added');
run(1);
at(1, 12);
ask("SELECT zk_job_add_tick('$job')");
sql($ledger, "INSERT INTO broken VALUES ('$job')");
call();
sql($ledger, 'DELETE FROM broken');
run(2);
catches_up('1.5', 'an added tick that closes is lost');

new_job('retry', 'minutes');
schedule('* * * * *');
at(0, 10.01), call();
at(70, 10.01), call();
is(lost(), 100_799, "$job: a long gap of a cron schedule has its exact length");

new_job('retry', 'patient');
run(1);
fail_at(4);
schedule('0 2 * * *', q{max_delay => '7 days'});
is(job($node, $job, 'next_tick, lost_ticks'), night(4) . '|2', "$job: a longer max_delay opens no night that a claim has passed");
ask("SELECT zk_job_skip('$job', '@{[ night(1) ]}')");
is(job($node, $job, 'next_tick, lost_ticks'), night(4) . '|2', "$job: nor after a skip has cleared the failures");

new_job('remote retry', 'moved', q{max_delay => '3 days'});
run(1);
fail_at(2 .. 4);
at(4, 10);
like(schedule('0 6 * * *', q{max_delay => '3 days'}), qr/drops the ticks of its old schedule/, "$job: a change drops three open nights");
at(5, 4), call();
is(ran() . '; ' . lost(), '1 5.17; 3', "$job: they are lost");
like(reopen(2, 4), qr/55000: .* belongs to an earlier schedule/, "$job: and cannot be reopened");
like(dismiss(3, 3), qr/keeps its lost ticks from \Q${\ night(3)}\E to \Q${\ night(4)}\E.*^0$/ms, "$job: nor be dismissed in part");
again(2, night(4, 10));
call();
is(ran() . '; ' . lost(), '2.17 3.17 4.17; 0', "$job: again runs them at their new time");

foreach my $change ([ zone => q{time_zone => 'Europe/Helsinki'}, '1.92 2.92 3.92 4.92 5.92' ], [ mode => q{mode => 'no retry'}, '2 3 4 5 6' ])
{
	new_job('retry', "new $change->[0]", q{max_delay => '6 hours'});
	run(1);
	fail_at(2);
	at(6, 8), call();
	schedule('0 2 * * *', $change->[1], q{max_delay => '6 hours', first_at => now()});
	run(7);
	ran();
	is(lost(), 5, "$job: the lost nights outlast the change");
	again(night(1, 12), night(6, 12));
	call();
	is(ran() . '; ' . lost(), "$change->[2]; 0", "$job: again runs them, although they precede first_at");
}

foreach my $each ('target', 'remote target')
{
	new_job($each, 'restored');
	run(1);
	back_up();
	run(2);
	limit(1);
	fail_at(3);
	run(4, 5);
	restore();
	like(call(), qr/lacks the finished tick/, "$job: a call reports the restore");
	catches_up('2 3 4', 'the closed nights are lost, also under the skip of max_attempts');

	foreach my $later ([], [4])
	{
		new_job($each, "skip before (@$later)");
		run(1);
		back_up();
		run(2);
		at(3);
		ask("SELECT zk_job_skip('$job', now())");
		run(@$later);
		restore();
		run(5);
		catches_up('2 4', 'a skip covers only its own night');
	}

	new_job($each, 'reset', q{max_delay => '6 hours'});
	run(1, 3);
	catches_up('2', 'a night is reopened');
	at(3, 8);
	answer($ledger, "SELECT zk_fence_once_reset('$job', '@{[ night(1) ]}')");
	run(4);
	catches_up('2 3', 'after a reset, its row proves nothing');

	foreach my $request (\&reopen, \&again)
	{
		run(6);
		back_up();
		$request->(5, 5);
		call();
		restore();
		like(call(), qr/lacks the finished tick \Q${\ night(5)}/, "$job: a failover loses a reopened night");
		catches_up('5', 'it is lost again');
	}
}

# A deferred trigger holds the COMMIT of an attempt, and its caller fails meanwhile. The trigger survives a cancel.
sql($ledger, <<'END');
CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	LOOP
		BEGIN
			PERFORM pg_advisory_xact_lock_shared(2);
			RETURN NULL;
		EXCEPTION WHEN query_canceled THEN
		END;
	END LOOP;
END $$;
CREATE CONSTRAINT TRIGGER hold AFTER INSERT ON work INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION hold();
END
my $gate = ZkTest::Session->new($ledger);

sub die_at_gate
{
	my ($lock) = @_;
	my $caller = ZkTest::Session->new($node);
	my $pid = $caller->query('SELECT pg_backend_pid()');
	$gate->query("SELECT pg_advisory_lock($lock)");
	$caller->send(sprintf $ways{$way}[1], $job);
	wait_for_waiter($ledger) or die 'the attempt does not wait';
	sql($node, "SELECT pg_terminate_backend($pid)");
	$caller->wait;
	$caller->quit;
	return job_becomes($node, $job, 'running_tick IS NULL', 't');
}
sub open_gate { return $gate->query('SELECT pg_advisory_unlock_all()'); }

# A pooler can hide a failover from an attempt that has read the last tick. It waits at its token, or at its first statement.
foreach my $table ('zk_fence IN SHARE MODE', 'broken')
{
	local $ways{'remote target'}[1] = $remote->("LOCK broken IN SHARE MODE; $insert");
	new_job('remote target', "failover at \L$table", q{max_delay => '6 hours'});
	run(1, 2);
	at(3);
	$gate->query("BEGIN; LOCK $table");
	$session->send(sprintf $ways{$way}[1], $job);
	wait_for_waiter($ledger) or die 'the attempt does not wait';
	$gate->query("UPDATE zk_fence SET tick = '@{[ night(1) ]}' WHERE resource = '$job'; COMMIT");
	$session->wait;
	call();
	catches_up('2', 'the new night does not cover the one that the target has lost');
}

{
	local $ways{target}[1] = run_due('%1$s', "SELECT pg_advisory_xact_lock(1); $local", q{target => 'ledger.zk_fence_remote'});
	my $blocker = ZkTest::Session->new($node);
	new_job('target', 'failover before the first use', q{max_delay => '6 hours'});
	run(1, 2);
	at(3);
	$blocker->query('SELECT pg_advisory_lock(1)');
	$session->send(sprintf $ways{$way}[1], $job);
	wait_for_waiter($node) or die 'the command does not wait';
	sql($ledger, "UPDATE zk_fence SET tick = '@{[ night(1) ]}' WHERE resource = '$job'");
	$blocker->quit;
	like($session->wait, qr/40001: .* has lost tick \Q${\ night(2)}/, "$job: the attempt fails");
	call();
	catches_up('2', 'the new night does not cover the one that the target has lost');
}

new_job('target', 'moved repetition');
run(1, 2);
again(1, 1);
call();
again(1, 1);
fail_at(2);
schedule('0 1 * * *', q{mode => 'target'});
call();
is(lost(), 1, "$job: the row of an earlier repetition does not count for one that a change has dropped");

new_job('target', 'late commit', q{max_delay => '6 hours'});
run(1);
at(6);
die_at_gate(2);
like(again(5, 6), qr/^1$/m, "$job: again leaves out an open night");
ask("SELECT zk_job_skip('$job', '@{[ night(5) ]}')");
at(6, 8);
like(again(5, 6), qr/55000: .* does not know yet whether tick \Q${\ night(6)}/, "$job: and refuses one whose commit may arrive");
ask("SELECT zk_job_add_tick('$job')");
open_gate();
poll_until(sub { sql($ledger, "SELECT count(*) FROM work WHERE job = '$job'") == 2 });
call();
catches_up('2 3 4 5', 'its commit removes only that night');

# The next attempt waits for the first one's commit when it presents its token.
new_job('target', 'overtaken');
run(1, 4);
ran();
reopen(2, 2);
die_at_gate(2);
ask("SELECT zk_job_skip('$job', now())");
reopen(3, 3);
$session->send(sprintf $ways{$way}[1], $job);
$ledger->poll_query_until('postgres', q{SELECT count(*) = 2 FROM pg_stat_activity WHERE wait_event_type = 'Lock'}) or die 'no second waiter';
open_gate();
$session->wait;
is(ran() . '; ' . lost(), '2 3; 0', "$job: a reopened night that commits after the next has started is not lost");

new_job('no retry', 'killed', q{max_delay => '6 hours'});
run(1);
at(2);
die_at_gate(1);
open_gate();
at(2, 8);
is(lost(), 0, "$job: a night that has started is not lost");
ask("SELECT zk_job_pause('$job'), zk_tick_reset('$job', '@{[ night(3) ]}'), zk_job_resume('$job')");
at(3, 8);
like(reopen(2, 2), qr/^0$/m, "$job: and no pause or reset makes it so");

# The coordinator does not learn of the command's end. Its records are put back as they were during the attempt.
new_job('remote retry', 'ended', q{max_delay => '6 hours'});
run(1);
at(2);
$gate->query('SELECT pg_advisory_lock(1)');
$session->send(sprintf $ways{$way}[1], $job);
wait_for_waiter($ledger) or die 'the attempt does not wait';
my %during = map { ($_ => $zk->get($_)) } record_path($job), ROOT . "/.zklock/ticks/$job";
open_gate();
$session->wait;
$zk->set($_, $during{$_}) foreach keys %during;
at(2, 8);
again(2, 2);
call();
is(ran() . '; ' . lost(), '1 2 2; 0', "$job: again repeats a command that has ended without its caller");

new_job('remote retry', 'twice', q{max_delay => '6 hours'});
limit(1);
run(1);
at(3);
fail_at(3);
at(6, 8), call();
run(7);

# 1.16 could store that night in a second gap.
change_record(sub { my ($record) = @_; $record->{ev} .= sprintf ' ml.%x.%x.5', map { (NIGHT_0 + $_ * DAY) * 1_000_000 } 7, 2 });
catches_up('2 3 4 5 6', 'a night that was given up is listed once');

$_->quit foreach $gate, $session;
$_->stop foreach $node, $ledger;
done_testing();
