# A range, a repetition and a dismissal of lost ticks, each combined with the other things that happen to a job.
#
# The test sets the servers' clock. Night N is the Nth of January 2025, at 02:00. Each case has a job of its own, which
# has done the nights 1, 5 and 6, and missed 2, 3 and 4. It begins at 10:00 after night 6, which is still open.
# The expectations follow doc/job-repair.md and doc/job-rules.md. A case ends by running all lost nights, so the work
# in the database shows which were listed.
#
# Either coordinator will do.

use strict;
use warnings;

use POSIX qw(strftime);
use Test::More;
use ZkJobs qw(start_ledger link_ledger wait_for_waiter);
use ZkRun;
use ZkSchedules qw(job_server run_due job answer);
use ZkTest;

plan skip_all => 'an instrumented server has its own preloaded library' unless ZkTest::Clock->possible;

use constant { NIGHT_0 => 1_735_610_400, HOUR => 3600, DAY => 86_400 };

# The job of the present case, how it is called, the day, and the last row of work that was seen.
my ($job, $way, $today, $seen);

my $clock = ZkTest::Clock->new;
sub night { my ($n, $hours) = @_; return strftime('%F %T+00', gmtime(NIGHT_0 + $n * DAY + ($hours // 0) * HOUR)); }
sub at { ($today, my $hours) = @_; return $clock->shift_by(NIGHT_0 + $today * DAY + ($hours // 8) * HOUR + 5 - time); }
at(0);

my $zk = coordinator(tick => 2000)->start;
my ($node, $other, $ledger) = do {
	local %ENV = (%ENV, $clock->environment);
	(job_server('a', $zk), job_server('b', $zk), start_ledger(<<'END', 'timezone = UTC'));
CREATE TABLE work (n serial, job text, tick timestamptz);
CREATE INDEX ON work (job);
CREATE VIEW entry AS SELECT job, tick FROM work;
CREATE TABLE broken (job text);
CREATE FUNCTION admit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	PERFORM 1 / (count(*) - 1) FROM public.broken WHERE job = NEW.job;
	PERFORM pg_advisory_xact_lock_shared(1);
	RETURN NEW;
END $$;
CREATE TRIGGER admit BEFORE INSERT ON work FOR EACH ROW EXECUTE FUNCTION admit();

CREATE TABLE source (tick timestamptz PRIMARY KEY);
INSERT INTO source SELECT generate_series(timestamptz '2025-01-01 02:00', '2025-01-20', '4 hours');
CREATE TABLE copied (LIKE source INCLUDING ALL);
CREATE TABLE copier (job text);
CREATE FUNCTION note_copy() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	INSERT INTO public.entry SELECT job, NEW.tick FROM public.copier;
	RETURN NULL;
END $$;
CREATE TRIGGER note_copy AFTER INSERT ON copied FOR EACH ROW EXECUTE FUNCTION note_copy();
END
};
foreach my $server ($node, $other)
{
	link_ledger($server, $ledger);
	sql($server, 'CREATE EXTENSION dblink');
}
my ($session, $successor, $target, $gate) = map { ZkTest::Session->new($_) } $node, $other, $ledger, $ledger;

# The ways to call a job

my $insert = q{INSERT INTO entry SELECT '%1$s', $1};
my $local = $insert =~ s/entry/ledger.entry/r;
my $remote = "CALL zk_job_run_remote('%1\$s', \$c\$$insert\$c\$, 'ledger')";

# A copy passes over the rows that it has copied before, which would hide a second run.
my $copy = q{DELETE FROM ledger.copied; DELETE FROM ledger.copier; INSERT INTO ledger.copier VALUES ('%1$s'); COMMIT;
	CALL zk_batch_copy('source', 'tick = ' || quote_literal($1), 'ledger', 'ledger', 'copied')};

my %ways = (
	'retry' => { mode => 'retry', statement => run_due('%1$s', $local) },
	'no retry' => { mode => 'no retry', statement => run_due('%1$s', $local) },
	'target' => { mode => 'target', statement => run_due('%1$s', $local, q{target => 'ledger.zk_fence_remote'}) },
	'remote retry' => { mode => 'retry', statement => $remote },
	'remote target' => { mode => 'target', statement => $remote },
	'batch' => { mode => 'retry', statement => run_due('%1$s', q{SELECT zk_batch_stop_at(now() + interval '1 hour'); } . $copy) },
	'deadline' => { mode => 'retry', statement => run_due('%1$s', q{SELECT zk_batch_stop_at($1 + interval '12 hours'); } . $copy) },
	'zk_job_begin' => { mode => 'retry', program => \&client },
	'zk_job_begin, no retry' => { mode => 'no retry', program => \&client },
	'zklock-run' => { mode => 'retry', program => \&script });

sub mode { return $ways{$way}{mode}; }
sub work { my ($tick) = @_; return $target->query("INSERT INTO entry VALUES ('$job', '$tick')"); }

# These two run one tick, and return false if there is none.
sub client
{
	my ($caller, $meanwhile) = @_;
	my ($tick) = $caller->query("SELECT outcome, tick FROM zk_job_begin('$job')") =~ /^started\|(.*)/m or return 0;
	$meanwhile->() if $meanwhile;
	work($tick);
	$caller->query("SELECT zk_job_end('$job')");
	return 1;
}

sub script
{
	my $run = ZkRun->start($node, "--job=$job", '--grace=100ms', '--', 'printenv', 'ZKLOCK_TICK');
	$run->status == 0 or die 'zklock-run has failed: ' . $run->stderr;
	work($_) foreach split /\n/, $run->stdout;
	return $run->stdout ne '';
}

sub call
{
	my $caller = shift // $session;
	return $caller->query(sprintf $ways{$way}{statement}, $job) if $ways{$way}{statement};
	foreach (1 .. 20) { return '' unless $ways{$way}{program}->($caller); }
	die "$job does not end";
}

# What an operator does and sees

# Returns the last line of the result, or the SQLSTATE of the error.
sub operate
{
	my ($function, @arguments) = @_;
	my $answer = $session->query("SELECT $function(" . join(', ', "'$job'", @arguments) . ')');
	return $answer =~ /ERROR: +(\w{5})/ ? $1 : ($answer =~ /(.*)\z/)[0];
}

sub must { my @call = @_; my $result = operate(@call); die "$job: @call: $result" if $result =~ /^\w{5}$/; return; }
sub days { my ($first, $last) = @_; return map { "'$_'" } night($first, -2), night($last, 21); }
sub reopen { my @nights = @_; return operate('zk_job_reopen', days(@nights)); }
sub again { my @nights = @_; return operate('zk_job_reopen', days(@nights), 'again => true'); }
sub schedule { my ($hour, @more) = @_; return must('zk_job_schedule', "'0 $hour * * *'", "mode => '@{[ mode() ]}'", @more); }
sub lost { return $successor->query("SELECT lost_ticks FROM zk_jobs WHERE name = '$job'"); }

# Returns the nights that have run since the last look, in their order. One that has run at 06:00 is "N.17".
sub ran
{
	my ($nights, $last) = split /\|/, $target->query(<<"END");
SELECT string_agg(trim_scale(round((extract(epoch FROM tick) - @{[ NIGHT_0 ]}) / @{[ DAY ]}, 2))::text, ' ' ORDER BY n), max(n)
FROM work WHERE job = '$job' AND n > $seen
END
	$seen = $last if $last;
	return $nights // '';
}

sub back_up { return $target->query("DROP TABLE IF EXISTS saved; CREATE TABLE saved AS SELECT * FROM zk_fence"); }
sub restore { return $target->query('DELETE FROM zk_fence; INSERT INTO zk_fence TABLE saved'); }
sub change_mode { ($way) = @_; return schedule(2, 'first_at => now()'); }

sub reset_to
{
	my ($n) = @_;
	return must('zk_tick_reset', "'@{[ night($n) ]}'") if mode() ne 'target';
	return $target->query("SELECT zk_fence_once_reset('$job', '@{[ night($n) ]}')");
}

# The next attempt of server a dies before its work.
sub die_in_attempt
{
	my $caller = ZkTest::Session->new($node);
	if ($ways{$way}{program})
	{
		$caller->query("SELECT outcome FROM zk_job_begin('$job')") =~ /^started$/m or die "$job does not begin";
	}
	else
	{
		my $pid = $caller->query('SELECT pg_backend_pid()');
		$gate->query('SELECT pg_advisory_lock(1)');
		$caller->send(sprintf $ways{$way}{statement}, $job);
		wait_for_waiter($ledger) or die "$job does not wait";
		$session->query("SELECT pg_terminate_backend($pid)");
		$caller->wait;
		$gate->query('SELECT pg_terminate_backend(pid, 60000) FROM pg_locks WHERE NOT granted');
		$gate->query('SELECT pg_advisory_unlock_all()');
	}
	$caller->quit;
	poll_until(sub { job($other, $job, 'running_tick IS NULL') eq 't' }) or die "$job keeps running";
	return;
}

sub new_job
{
	($job, $way, $seen) = (@_, 0);
	at(0);
	schedule(2);
	foreach my $n (1, 5, 6)
	{
		at($n);
		call();
		back_up() if $n == 1 && $job =~ /restore/;
	}
	ran() eq '1 5 6' or die "$job has not run its first nights";
	return;
}

# The table

my %operations = (
	range => sub { reopen(3, 4) },
	again => sub { again(3, 5) },
	dismiss => sub { operate('zk_job_dismiss', days(3, 4)) });

my @modes = ('retry', 'no retry', 'target');
my @clients = ('zk_job_begin', 'zk_job_begin, no retry');
my @calls = (@modes, 'remote retry', 'remote target', @clients);

# An expectation has the operation's result, the nights that have run after the steps and one more call, and those
# that are then lost. A key with a mode overrides the plain one. After a change of the ticks, "hour" has their new hour.
my %undisturbed = (range => '2; 3 4; 2', again => '3; 3 4 5; 2', dismiss => '2; ; 2');
my %request_ended = (range => '2; ; 2 3 4', again => '3; ; 2 3 4 5', dismiss => '2; ; 2');
my %went_back = (range => '2; 6 3 4; 2 5', again => '3; 6 3 4 5; 2', dismiss => '2; 6; 2 3 4 5');

# The gap of an earlier schedule stays whole, unless the range covers it.
my %of_earlier_schedule = (range => '55000; ; 2 3 4', again => '3; 3 4 5; 2 3 4', dismiss => '0; ; 2 3 4');

my @pairs = (
	{ name => 'alone', ways => [ @calls, 'zklock-run', 'batch' ], steps => sub { $_[0]->() }, %undisturbed },
	{
		name => 'before a new night', ways => [ 'zk_job_begin', 'zklock-run', 'batch' ],
		steps => sub { $_[0]->(); at(7) },
		range => '2; 7 3 4; 2', again => '3; 7 3 4 5; 2', dismiss => '2; 7; 2'
	},
	{
		name => 'in the takeover of an open night', ways => \@calls,
		steps => sub { at(7); die_in_attempt(); $_[0]->(); call($successor) },
		range => '2; 7 3 4; 2', again => '3; 7 3 4 5; 2', dismiss => '2; 7; 2',
		map { ("$_, no retry" => $undisturbed{$_}) } keys %undisturbed
	},
	{
		name => 'in the takeover of a reopened night', ways => \@calls,
		steps => sub { reopen(3, 3); die_in_attempt(); $_[0]->(); call($successor) },
		%undisturbed, again => '55000; 3; 2 4',
		'range, no retry' => '1; 4; 2', 'again, no retry' => '3; 3 4 5; 2', 'dismiss, no retry' => '1; ; 2'
	},
	{
		name => 'before a takeover', ways => \@calls,
		steps => sub { $_[0]->(); die_in_attempt(); call($successor) },
		%undisturbed, dismiss => undef, 'range, no retry' => '2; 4; 2', 'again, no retry' => '3; 4 5; 2'
	},
	{
		name => 'while an open night runs', ways => \@clients, steps => sub { at(7); client($successor, $_[0]) },
		range => '2; 7 3 4; 2', again => '3; 7 3 4 5; 2', dismiss => '2; 7; 2'
	},
	{
		name => 'while a reopened night runs', ways => \@clients, steps => sub { reopen(3, 3); client($successor, $_[0]) },
		%undisturbed, again => '55000; 3; 2 4', dismiss => '1; 3; 2', 'range, no retry' => '1; 3 4; 2'
	},
	{
		name => 'running during a move', ways => \@clients, hour => 6,
		steps => sub { $_[0]->(); client($successor, sub { schedule(6) }) }, range => '2; 3; 2 4', again => '3; 3; 2 4 5'
	},
	{
		name => 'running during a change to target', ways => \@clients, hour => 2,
		steps => sub { $_[0]->(); client($successor, sub { change_mode('target') }) }, range => '2; 3; 2 4', again => '3; 3; 2 4 5'
	},
	{
		name => 'running during a pause', ways => \@clients,
		steps => sub { $_[0]->(); client($successor, sub { must('zk_job_pause') }); call(); at(7); must('zk_job_resume') },
		range => '2; 3 7 4; 2', again => '3; 3 7 4 5; 2'
	},
	{
		name => 'in a pause', ways => [ @modes, 'zk_job_begin' ],
		steps => sub { must('zk_job_pause'); $_[0]->(); call(); at(9); call(); must('zk_job_resume') },
		range => '2; 9 3 4; 2 7 8', again => '3; 9 3 4 5; 2 7 8', dismiss => '2; 9; 2 7 8'
	},
	{
		name => 'in a pause that ends with a skip', ways => \@modes,
		steps => sub { must('zk_job_pause'); at(9); $_[0]->(); must('zk_job_skip', 'now()'); must('zk_job_resume') },
		%request_ended
	},
	{
		name => 'before a longer max_delay', ways => \@modes,
		steps => sub { $_[0]->(); schedule(2, q{max_delay => '30 days'}) }, %undisturbed
	},
	{ name => 'before a move', ways => \@modes, hour => 6, steps => sub { $_[0]->(); schedule(6) }, %request_ended },
	{
		name => 'after a move', ways => \@modes, hour => 6, steps => sub { schedule(6); $_[0]->() },
		%of_earlier_schedule, again => '3; 3.17 4.17 5.17; 2 3 4'
	},
	{ name => 'done before a move', ways => \@modes, hour => 6, steps => sub { $_[0]->(); call(); schedule(6) }, %undisturbed },
	(map { mode_pairs($_) } @modes),
	{ name => 'before a reset', ways => \@calls, steps => sub { $_[0]->(); reset_to(1) }, %went_back },
	{
		name => 'after a reset', ways => \@modes, steps => sub { reset_to(1); call(); $_[0]->() },
		%went_back, dismiss => '2; 6; 2 5'
	},
	{
		name => 'done before a reset', ways => \@modes, steps => sub { $_[0]->(); call(); reset_to(1) },
		range => '2; 3 4 6; 2 3 4 5', again => '3; 3 4 5 6; 2 3 4 5', dismiss => '2; 6; 2 3 4 5'
	},
	{ name => 'before a restore', ways => [ 'target', 'remote target' ], steps => sub { $_[0]->(); restore() }, %went_back },
	{
		name => 'after a restore', ways => [ 'target', 'remote target' ],
		steps => sub { restore(); must('zk_job_pause'); $_[0]->(); must('zk_job_resume') }, %went_back
	},
	{ name => 'after an unnoticed restore', ways => ['remote retry'], steps => sub { restore(); $_[0]->() }, %undisturbed },
	{
		name => 'undone by a restore', ways => [ 'target', 'remote target' ],
		steps => sub { back_up(); $_[0]->(); call(); restore() },
		range => '2; 3 4; 2 4', again => '3; 3 4 5; 2 5', dismiss => '2; ; 2'
	});

sub mode_pairs
{
	my ($new) = @_;
	my @common = (ways => [ grep { $_ ne $new } @modes ], hour => 2);
	return (
		{ name => "before a change to $new", @common, steps => sub { $_[0]->(); change_mode($new) }, %request_ended },
		{ name => "after a change to $new", @common, steps => sub { change_mode($new); $_[0]->() }, %of_earlier_schedule },
		{ name => "done before a change to $new", @common, steps => sub { $_[0]->(); call(); change_mode($new) }, %undisturbed });
}

# Returns the first and the last of each run of consecutive nights.
sub gaps
{
	my @nights = @_;
	my @gaps;
	foreach my $n (@nights)
	{
		push @gaps, [$n] unless @gaps && $gaps[-1][1] == $n - 1;
		$gaps[-1][1] = $n;
	}
	return @gaps;
}

sub try_pair
{
	my ($pair, $operation, $expected) = @_;
	my ($result, $nights, $lost) = split /; /, $expected;
	my @lost = split ' ', $lost;
	my $suffix = ($pair->{hour} // 2) == 6 ? '.17' : '';
	my @got;

	$pair->{steps}->(sub { push @got, $operations{$operation}->() });
	call();
	push @got, ran(), lost();

	# Only "again" runs the nights of an earlier schedule, so each gap needs a request.
	my $requested = 0;
	foreach my $gap ($pair->{hour} ? gaps(@lost) : [ -100, 100 ])
	{
		$requested += $pair->{hour} ? again(@$gap) : reopen(@$gap);
		call();
	}
	push @got, $requested, ran(), lost();
	at($today + 1);
	call();
	push @got, ran(), job($node, $job, 'state, lost_ticks, reopened_tick');
	return is(join('; ', @got),
		join('; ', $result, $nights, (scalar @lost) x 2, join(' ', map { "$_$suffix" } @lost), 0, "$today$suffix", 'idle|0|'), $job);
}

foreach my $pair (@pairs)
{
	foreach my $each (@{ $pair->{ways} })
	{
		foreach my $operation (grep { $pair->{$_} } sort keys %operations)
		{
			new_job("$operation $pair->{name}, $each", $each);
			try_pair($pair, $operation, $pair->{"$operation, @{[ mode() ]}"} // $pair->{$operation});
		}
	}
}

# The commit of a target's latest attempt could still arrive. The attempts of the earlier nights settle that.
foreach my $each ('target', 'remote target')
{
	new_job("failed and moved, $each", $each);
	$target->query("INSERT INTO broken VALUES ('$job')");
	at($_), call() foreach 7 .. 9;
	$target->query('DELETE FROM broken');
	schedule(6);
	my @got = (again(7, 9), again(7, 8));
	call();
	push @got, again(9, 9);
	call();
	is(join('; ', @got, ran(), lost()), '55000; 2; 1; 7.17 8.17 9.17; 3', "$job: two requests run the nights");
}

# A deadline that is counted from the tick has passed long ago.
foreach my $operation (qw(range again))
{
	new_job("$operation, deadline", 'deadline');
	$operations{$operation}->();
	my $lost = lost();
	like(call(), qr/ERROR: +55000: .* deadline.*HINT: +The tick is reopened/s, "$job: the call fails");
	is(ran() . '; ' . lost(), "; $lost", "$job: a night that has copied nothing stays lost");
	$way = 'batch';
	call();
	is(ran() . '; ' . lost(), ($undisturbed{$operation} =~ /; (.*);/)[0] . '; 1', "$job: it runs with a deadline that is counted from now");
}

$_->quit foreach $session, $successor, $target, $gate;
$_->stop foreach $node, $other, $ledger;
done_testing();
