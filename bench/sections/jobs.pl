# jobs - the time of zk_jobs for 100 and for 1,000 jobs, and for overdue ones
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use Time::HiRes qw(time);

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
	}
	return;
}

1;
