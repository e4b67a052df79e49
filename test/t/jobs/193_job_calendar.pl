# The calendar of a job against PostgreSQL's date arithmetic over ten years, and the nights in
# which daylight saving time begins and ends, on two servers whose clocks are 5 s apart.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes qw(time);
use ZkJobs qw(start_ledger link_ledger);
use ZkTest;

plan skip_all => 'an instrumented server has its own preloaded library' unless ZkTest::Clock->possible;

my $library = ZkTest::shared_library('calendar',
	qw(-D_GNU_SOURCE src/backend/job/rules/calendar.c src/backend/job/schedule.c src/common/encoding.c));

my $ledger = start_ledger('CREATE TABLE entry (job text, tick timestamptz)', "timezone = 'UTC'");
sql($ledger, <<"END");
CREATE FUNCTION calendar_tick(interval, timestamp, text, bigint) RETURNS timestamptz AS '$library' LANGUAGE c STRICT;
CREATE FUNCTION calendar_number(interval, timestamp, text, timestamptz) RETURNS bigint AS '$library' LANGUAGE c STRICT;
END

# Santiago changes its clocks at midnight, and Lord Howe by half an hour.
my @zones = qw(Europe/Berlin America/New_York America/Santiago Australia/Lord_Howe UTC);
my @schedules = ([ '1 day', 3653 ], [ '7 days', 522 ], [ '1 month', 120 ], [ '1 year', 10 ], [ '24 hours', 3653 ], [ '7 hours', 12524 ]);
foreach my $zone (@zones)
{
	foreach my $schedule (@schedules)
	{
		my ($every, $ticks) = @$schedule;
		my $expected = $every =~ /hour/ ? '(first_at AT TIME ZONE zone) + n * every' : '(first_at + n * every) AT TIME ZONE zone';
		my @times = $every =~ /hour/ ? '02:30' : qw(00:00 01:30 01:45 02:00 02:15 02:30 23:30);
		is(sql($ledger, <<"END"), $ticks * @times, "$zone, every $every: all ticks of ten years, and their numbers");
SELECT count(*)
FROM (VALUES (interval '$every', '$zone')) s (every, zone), unnest('{@{[ join ',', @times ]}}'::time[]) t,
	LATERAL (SELECT date '2024-01-31' + t) f (first_at), generate_series(0, $ticks - 1) n, LATERAL (SELECT $expected) e (tick)
WHERE calendar_tick(every, first_at, zone, n) = tick AND calendar_number(every, first_at, zone, tick) = n
	AND calendar_number(every, first_at, zone, tick - interval '1 us') = n - 1
END
	}
}

my $zk = coordinator(tick => 500)->start;
my (@clocks, @servers);
foreach my $name (qw(a b))
{
	push @clocks, ZkTest::Clock->new;
	local %ENV = (%ENV, $clocks[-1]->environment);
	push @servers, zk_server($name, $zk, conf => "timezone = 'Asia/Tokyo'");
	link_ledger($servers[-1], $ledger);
}

# Calls the job on both servers at each of the instants, with the second clock 5 s behind. Returns the ticks that ran.
my $jobs = 0;
sub ticks_run
{
	my ($schedule, $first_at, @instants) = @_;
	my $job = 'job' . ++$jobs;
	foreach my $instant (@instants)
	{
		my $shift = int(sql($ledger, "SELECT extract(epoch FROM timestamptz '$instant')") - time) + 2;
		foreach my $i (0, 1)
		{
			$clocks[$i]->shift_by($shift - 5 * $i);
			sql($servers[$i], "SELECT zk_job_schedule('$job', '$schedule', 'Europe/Berlin', 'target', first_at => '$first_at Europe/Berlin')");
			sql($servers[$i], "CALL zk_job_run_due('$job', 'INSERT INTO ledger.entry VALUES (''$job'', \$1)', 'ledger.zk_fence_remote')");
		}
	}
	return sql($ledger, "SELECT string_agg(to_char(tick, 'MM-DD HH24:MI'), ', ' ORDER BY tick) FROM entry WHERE job = '$job'");
}

is(ticks_run('1 day', '2025-03-29 02:30', map { "2025-03-$_" } '30 00:30', '30 01:30', '30 02:30', '31 00:30'),
	'03-29 01:30, 03-30 01:30, 03-31 00:30', 'the missing 02:30 runs once, at 03:30');
is(ticks_run('1 day', '2025-10-25 02:30', map { "2025-10-$_" } '26 00:30', '26 01:30', '26 02:30', '27 01:30'),
	'10-25 00:30, 10-26 01:30, 10-27 01:30', 'the repeated 02:30 runs once, the second time');
is(ticks_run('1 hour', '2025-10-26 01:00', '2025-10-25 23:00', map { "2025-10-26 0$_:00" } 0 .. 2),
	'10-25 23:00, 10-26 00:00, 10-26 01:00, 10-26 02:00', 'an hourly job skips no hour in autumn');
is(ticks_run('1 month', '2025-01-31 12:00', map { "2025-$_ 12:00" } '01-31', '02-28', '03-28', '03-31'),
	'01-31 11:00, 02-28 11:00, 03-31 10:00', 'a monthly job returns to the 31st');

$_->stop foreach @servers, $ledger;
done_testing();
