# The list of lost ticks under the random faults of ZkFaults, and under random operations. After each healthy call,
# zk_jobs.lost_ticks must be the number of ticks that are owed and whose work the database lacks.
#
# Each job has one client, which takes turns as its caller and its operator, on any of three servers. The test moves
# their clocks by hours, and the jobs have a tick at minute 0 or 30 of each hour. An operation that fails is repeated
# until it is confirmed.
#
# The operator keeps to the limits that the manual states. A reset stops at dismissed ticks and at a change of schedule,
# a call precedes each change of schedule, and the gaps of an earlier schedule are dismissed as a whole.
#
# JOBS_SECONDS (default 30) is the duration of the faults, and JOBS_SEED chooses them.
#
# Tier: long.

use strict;
use warnings;

use List::Util qw(any max min);
use Test::More;
use Time::HiRes qw(time sleep);
use ZkFaults;
use ZkJobs qw(start_ledger link_ledger);
use ZkRemote qw(run_remote);
use ZkSchedules qw(run_due);
use ZkTest;

plan skip_all => 'an instrumented server has its own preloaded library' unless ZkTest::Clock->possible;

use constant { HOUR => 3600 };

my $seconds = $ENV{JOBS_SECONDS} // 30;
my $seed = $ENV{JOBS_SEED} // 1;
srand $seed;
note "seed $seed, $seconds seconds";

# The clocks are always set to minute 45, in the past. No round lasts until the next tick.
my $hour = 480_000;
my $clock = ZkTest::Clock->new;
sub set_clocks { return $clock->shift_by(int($hour * HOUR + 45 * 60 - time)); }
set_clocks();

my ($zk, $conf) = start_chaos_coordinator(0);
my ($ledger, @servers) = do {
	local %ENV = (%ENV, $clock->environment);
	(start_ledger('CREATE TABLE entry (job text, tick timestamptz)'), map { zk_server($_, $zk, conf => $conf) } qw(a b c));
};
foreach my $server (@servers)
{
	link_ledger($server, $ledger);
	sql($server, 'CREATE EXTENSION dblink');
}
my $observer = ZkTest::Session->new($ledger);
my (%count, @violations);

# "owed" has the ticks that must be done, open or lost, in seconds since 1970. "dropped" has those of earlier schedules.
sub new_job
{
	my ($name, $mode, $server) = @_;
	return { name => $name, mode => $mode, server => $server, minute => 0, owed => {}, dropped => {}, plan => [], fixed_to => 0 };
}
my @jobs = map { (new_job("fdw $_", 'target', $servers[$_]), new_job("target $_", 'target', $servers[$_]), new_job("retry $_", 'retry', $servers[$_])) } 0 .. 2;

sub latest_tick { my ($job) = @_; return $hour * HOUR + $job->{minute} * 60; }
sub schedule { my ($job) = @_; return "SELECT zk_job_schedule('$job->{name}', '$job->{minute} * * * *', mode => '$job->{mode}')"; }
sub in_ledger { my ($job) = @_; return split /\n/, $observer->query("SELECT extract(epoch FROM tick)::int8 FROM entry WHERE job = '$job->{name}'"); }

sub missing
{
	my ($job) = @_;
	my %done = map { ($_ => 1) } in_ledger($job);
	my @missing = sort { $a <=> $b } grep { !$done{$_} } keys %{ $job->{owed} };
	return @missing;
}

sub call
{
	my ($job, $rest) = @_;
	my $work = "INSERT INTO entry VALUES ('$job->{name}', \$1); $rest";
	return run_remote($job->{name}, $work, 'ledger') unless $job->{name} =~ /^fdw/;
	return run_due($job->{name}, $work =~ s/entry/ledger.entry/r, q{target => 'ledger.zk_fence_remote'});
}

# A step has a statement, and a function that gets its answer and returns true unless it must be repeated.
sub is_confirmed { my ($answer) = @_; return $answer =~ /^confirmed$/m && $answer !~ /ERROR|FATAL/; }

sub confirmed_step
{
	my ($statement, $then) = @_;
	return [ "$statement; SELECT 'confirmed'", sub { my ($answer) = @_; return is_confirmed($answer) && (!$then || $then->($answer) || 1) } ];
}

# Calls until nothing is left to run, and then compares.
sub healthy_call
{
	my ($job) = @_;
	my $view = "SELECT 'lost', lost_ticks FROM zk_jobs WHERE name = '$job->{name}' AND reopened_tick IS NULL AND running_tick IS NULL";
	my $compare = sub {
		my ($answer) = @_;
		my ($lost) = $answer =~ /^not due\|\nlost\|(\d+)$/m;
		return 0 if !defined $lost || $answer =~ /ERROR|FATAL/;
		my @missing = missing($job);
		my $expected = @missing + keys %{ $job->{dropped} };
		push @violations, "$job->{name}: lost_ticks is $lost, but the database lacks $expected: @missing, after $job->{did}" if $lost != $expected;
		$count{'comparisons' . ($lost > 0 ? ' with lost ticks' : '')}++;
		return 1;
	};
	return [ call($job, 'SELECT pg_sleep(random() / 20)') . "; $view", $compare ];
}

sub range_of
{
	my ($job) = @_;
	my $first = max(latest_tick($job) - HOUR * int rand 12, $job->{first});
	return ($first, min($first + HOUR * int rand 6, latest_tick($job)));
}

sub bounds { my ($job, $first, $last) = @_; return "'$job->{name}', to_timestamp($first), to_timestamp($last)"; }

# Each operation follows a healthy call, so no tick is open. It returns its steps.
my %operations = (
	'a range' => sub {
		my ($job) = @_;
		return confirmed_step('SELECT zk_job_reopen(' . bounds($job, range_of($job)) . ')');
	},
	'again' => sub {
		my ($job) = @_;
		my ($first, $last) = range_of($job);
		$observer->query("DELETE FROM entry WHERE job = '$job->{name}' AND extract(epoch FROM tick) BETWEEN $first AND $last");
		$job->{owed}{ $first + $_ * HOUR } = 1 foreach 0 .. ($last - $first) / HOUR;

		# An unconfirmed request may be pending.
		my $request = 'zk_job_reopen(' . bounds($job, $first, $last) . ', again => true)';
		return confirmed_step("SELECT CASE WHEN reopened_tick IS NULL THEN $request END FROM zk_jobs WHERE name = '$job->{name}'");
	},
	'a dismissal' => sub {
		my ($job) = @_;
		my ($first, $last) = range_of($job);
		delete @{ $job->{owed} }{ grep { $_ >= $first && $_ <= $last } missing($job) };
		$job->{fixed_to} = max($job->{fixed_to}, $last);
		return confirmed_step('SELECT zk_job_dismiss(' . bounds($job, $first, $last) . ')');
	},
	'a dismissal of all' => \&dismiss_all,
	'a reset' => sub {
		my ($job) = @_;
		my $to = max(latest_tick($job) - HOUR * (1 + int rand 4), $job->{fixed_to}, $job->{first});
		return if $to >= latest_tick($job);
		$observer->query("DELETE FROM entry WHERE job = '$job->{name}' AND tick > to_timestamp($to)");
		return confirmed_step("SELECT zk_tick_reset('$job->{name}', to_timestamp($to))") if $job->{mode} eq 'retry';
		$observer->query("SELECT zk_fence_once_reset('$job->{name}', to_timestamp($to))");
		return confirmed_step('SELECT');
	},
	'a change of schedule' => sub {
		my ($job) = @_;
		$job->{dropped}{$_} = delete $job->{owed}{$_} foreach missing($job);
		$job->{minute} = 30 - $job->{minute};
		$job->{first} = latest_tick($job) + HOUR;
		return confirmed_step(schedule($job));
	});

sub dismiss_all
{
	my ($job) = @_;
	delete @{ $job->{owed} }{ missing($job) };
	@$job{qw(dropped fixed_to)} = ({}, latest_tick($job));
	return confirmed_step("SELECT zk_job_dismiss('$job->{name}', '-infinity', 'infinity')");
}

# Plans a round. An operation is chosen only when its turn comes.
sub plan_round
{
	my ($job) = @_;
	my $failure = [ call($job, 'SELECT 1 / 0'), sub { return 1 } ];
	return push @{ $job->{plan} }, $failure if chance(25);
	my $operate = sub {
		# A request can need further gaps, and a full list refuses it.
		my @missing = missing($job);
		my $gaps = keys(%{ $job->{dropped} }) + grep { $_ == 0 || $missing[$_] - $missing[ $_ - 1 ] > HOUR } 0 .. $#missing;
		my $name = $gaps > 2 ? 'a dismissal of all' : pick(('a range', 'again') x 2, sort keys %operations);
		return if latest_tick($job) < $job->{first};
		my @steps = $operations{$name}->($job) or return;
		$job->{did} = $name;
		$count{$name}++;
		return (@steps, healthy_call($job));
	};
	return push @{ $job->{plan} }, chance(30) ? $failure : (), healthy_call($job), $operate;
}

# Advances a job's client without waiting for its statement.
sub drive
{
	my ($job) = @_;
	if (defined $job->{sql})
	{
		my $answer = $job->{session}->wait(0) // return;
		$count{"error $_"}++ foreach $answer =~ /ERROR:  (\w{5})/g;
		push @violations, "$job->{name}: $job->{sql}: $answer" if $answer =~ /ERROR:  (?:XX|42(?!501)|22(?!012)|0A|55000)/;
		my $is_over = $job->{plan}[0][1]->($answer);
		shift @{ $job->{plan} } if $is_over;
		@$job{qw(sql free_at)} = (undef, $is_over || $answer =~ /^done/m ? 0 : time + 0.3);
		$job->{session} = undef if $job->{session}{ended};
	}
	unshift @{ $job->{plan} }, (shift @{ $job->{plan} })->() while ref $job->{plan}[0] eq 'CODE';
	return if !@{ $job->{plan} } || time < ($job->{free_at} // 0);
	$job->{session} //= eval { ZkTest::Session->new($job->{server}) };
	$job->{session}->send($job->{sql} = $job->{plan}[0][0]) if $job->{session};
	return;
}

sub finish_round
{
	my ($with_faults) = @_;
	my $began = time;
	while (!@violations && any { @{ $_->{plan} } } @jobs)
	{
		drive($_) foreach @jobs;
		advance_faults() if $with_faults;
		die 'a round does not end' if time > $began + $PostgreSQL::Test::Utils::timeout_default;
		sleep 0.01;
	}
	return;
}

foreach my $job (@jobs)
{
	sql($job->{server}, schedule($job));
	@$job{qw(first did)} = (latest_tick($job) + HOUR, 'its start');
}
begin_faults(seed => $seed, servers => \@servers, clients => \@jobs, count => \%count);
my $until = time + $seconds;
while (!@violations && time < $until)
{
	foreach (1 .. pick(1, 1, 2, 4))
	{
		$hour++;
		$_->{owed}{ latest_tick($_) } = 1 foreach @jobs;
	}
	set_clocks();
	plan_round($_) foreach @jobs;
	finish_round(1);
	$count{rounds}++;
}
end_faults();
$zk->wait_for_quorum;
make_room() if on_etcd();

# One request then runs all that is still owed under the present schedule.
foreach my $job (@violations ? () : @jobs)
{
	my $request = "SELECT zk_job_reopen('$job->{name}', to_timestamp($job->{first}), 'infinity')";
	push @{ $job->{plan} }, healthy_call($job), confirmed_step($request), healthy_call($job);
}
finish_round(0);
is(scalar @violations, 0, 'lost_ticks agrees with the database after each healthy call') or diag join "\n", splice @violations, 0, 10;
is(join(' ', missing($_)), '', "$_->{name}: in the end, each tick that is owed has run") foreach @jobs;
is($observer->query('SELECT job, tick FROM entry GROUP BY 1, 2 HAVING count(*) > 1'), '', 'no tick has its work twice');
cmp_ok($count{$_} // 0, '>', 0, "the run has: $_") foreach 'comparisons with lost ticks', sort keys %operations;
cmp_ok(scalar(grep { /^fault/ } keys %count), '>', 0, 'faults have struck');
note join ', ', map { "$_: $count{$_}" } sort keys %count;

$_->quit foreach $observer, grep { $_ } map { $_->{session} } @jobs;
$_->stop foreach @servers, $ledger;
done_testing();
