# jobs - the time of zk_jobs, of zk_check() and of a call with nothing due, for few and for many jobs
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use Time::HiRes qw(time);

use BenchJobs qw(schedule_idle_jobs idle_call);
use BenchMeasure;
use BenchPage;
use BenchRuns;
use BenchServer;

use constant LISTINGS => 10;

# Returns the milliseconds of one listing, which must have $count rows that meet the condition.
sub time_listing
{
	my ($server, $count, $condition) = @_;
	my $start = time;
	foreach (1 .. LISTINGS)
	{
		my $rows = $server->query("SELECT count(*) FROM zk_jobs WHERE $condition");
		die "zk_jobs has $rows of $count jobs" if $rows != $count;
	}
	return { ms => 1000 * (time - $start) / LISTINGS };
}

# The same for 1,000 jobs whose first tick has passed, after a call of the function for each.
sub list_late_jobs
{
	my ($server, $function, $state) = @_;
	$server->query("SELECT count($function(name)) FROM zk_jobs");
	return time_listing($server, 1000, "state = '$state'");
}

# Store or remove jobs until there are $count, and return the milliseconds of one listing.
sub list_jobs
{
	my ($server, $count) = @_;
	$server->query(<<"END");
SELECT count(zk_job_unschedule(name)) FROM zk_jobs WHERE split_part(name, '/', 2)::int > $count;
SELECT count(zk_job_schedule('job/' || i, '0 2 * * mon-fri', 'Europe/Berlin'))
FROM generate_series(1 + (SELECT count(*) FROM zk_jobs), $count) i
END
	return time_listing($server, $count, 'true');
}

# Returns the milliseconds of an idle call and of zk_check().
sub time_calls
{
	my ($server, $seconds) = @_;
	my $start = time;
	$server->query('SELECT count(*) FROM zk_check()');
	my $check = 1000 * (time - $start);
	return { check => $check, idle => $server->pgbench_start(script => idle_call(), clients => 1, seconds => $seconds)->finish->{median} };
}

# Each server has a coordinator root of its own.
sub measure_calls
{
	my ($kind) = @_;
	my ($few, $many) = map { BenchServer->new('a', coordinator => ensemble($kind, 1), conf => "zklock.root = '/jobs$_'") } 10, 10_000;
	schedule_idle_jobs($few, 10);
	schedule_idle_jobs($many, 10_000);
	my $r = take_turns($runs, many => sub { return time_calls($many, @_) }, few => sub { return time_calls($few, @_) });
	$_->stop foreach $few, $many;
	figure("$kind: a call with nothing due among 10,000 jobs, compared with 10",
		us($r->{many}{idle}) . ', with 10 ' . us($r->{few}{idle}), [ ratios($r, 'many', 'few', 'idle') ]);
	figure("$kind: `zk_check()` with 10,000 jobs, compared with 10",
		sprintf('%.0f ms, with 10 %.0f ms', $r->{many}{check}, $r->{few}{check}), [ ratios($r, 'many', 'few', 'check') ]);
	return;
}

sub section_jobs
{
	foreach my $kind (@coordinators)
	{
		stage('jobs', $kind);
		my $server = BenchServer->new('a', coordinator => ensemble($kind, 1));
		my $r = take_turns($runs,
			large => sub { return list_jobs($server, 1000) },
			small => sub { return list_jobs($server, 100) });
		$server->query('SELECT count(zk_job_unschedule(name)) FROM zk_jobs');
		$server->query(q{SELECT count(zk_job_schedule('job/' || i, '1 day', first_at => now() - interval '2 h')) FROM generate_series(1, 1000) i});
		my $late = take_turns($runs,
			overdue => sub { return list_late_jobs($server, 'zk_job_resume', 'overdue') },
			paused => sub { return list_late_jobs($server, 'zk_job_pause', 'paused') });
		$server->query('SET client_min_messages = error; SELECT count(zk_job_unschedule(name)) FROM zk_jobs');
		$server->stop;
		figure("$kind: `zk_jobs` with 1,000 idle jobs, compared with 100",
			sprintf('%.1f ms, a tenth %.1f ms', $r->{large}{ms}, $r->{small}{ms}), [ ratios($r, 'large', 'small', 'ms') ]);
		figure("$kind: `zk_jobs` with 1,000 overdue jobs, compared with paused ones",
			sprintf('%.1f ms, paused %.1f ms', $late->{overdue}{ms}, $late->{paused}{ms}), [ ratios($late, 'overdue', 'paused', 'ms') ]);
		measure_calls($kind);
	}
	return;
}

1;
