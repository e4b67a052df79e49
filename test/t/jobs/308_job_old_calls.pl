# A job that zk_job_run of 1.14.3 has run goes on under a stored schedule, by the steps of the changelog.
# No tick is repeated or lost. test/long/releases provides the old sources.
#
# Tier: long.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use ZkJobs qw(start_ledger link_ledger);
use ZkRelease;
use ZkSchedules qw(run_due job);
use ZkTest;

my $sources = ($ENV{ZKLOCK_WORK} // '') . '/other/da9d5c09';
plan skip_all => 'test/long/releases runs this file with the old sources' unless -d $sources;
plan skip_all => 'an instrumented server has its own preloaded library' unless ZkTest::Clock->possible;

# The jobs are called on three days. "old" has the arguments of zk_job_run, and "new" those of zk_job_schedule.
# "last" is the latest tick on the second day, and "gap" counts the ticks just before it that no call has met.
# All ticks are in UTC.
my @days = ('2024-06-01 12:00Z', '2025-03-29 12:00Z', '2025-04-01 12:00Z');
my %schedules = (
	daily => {
		old => q{'1 day', '2024-05-30 02:30', 'Europe/Berlin', max_delay => '3 days'},
		new => q{'1 day', 'Europe/Berlin', max_delay => '3 days', first_at => '2024-05-30 02:30 Europe/Berlin'},
		before => [ (map { "2024-$_ 00:30" } qw(05-30 05-31 06-01)), '2025-03-27 01:30', '2025-03-28 01:30' ],
		last => '2025-03-29 01:30',
		after => [ '2025-03-30 01:30', '2025-03-31 00:30', '2025-04-01 00:30' ]
	},
	monthly => {
		old => q{'1 mon', '2024-01-31 12:00', 'Asia/Tokyo', max_delay => '40 days'},
		new => q{'1 month', 'Asia/Tokyo', max_delay => '40 days', first_at => '2024-01-31 12:00 Asia/Tokyo'},
		before => [ '2024-04-30 03:00', '2024-05-31 03:00' ],
		gap => 8,
		last => '2025-02-28 03:00',
		after => ['2025-03-31 03:00']
	},
	yearly => {
		old => q{'1 year', '2023-03-01', 'UTC'},
		new => q{'12 months', 'UTC', first_at => '2023-03-01 UTC'},
		before => ['2024-03-01 00:00'],
		last => '2025-03-01 00:00',
		after => []
	},
	'repeated-hour' => {
		old => q{'1 hour 30 min', '2023-11-05 01:30', 'America/New_York'},
		new => q{'90 minutes', 'America/New_York', first_at => '2023-11-05 01:30 America/New_York'},
		before => ['2024-06-01 11:00'],
		gap => 4815,
		last => '2025-03-29 11:00',
		after => ['2025-04-01 11:00']
	},
	'skipped-hour' => {
		old => q{'1 day', '2024-03-31 02:30', 'Europe/Berlin'},
		new => q{'1 day', 'Europe/Berlin', first_at => '2024-03-30 02:30 Europe/Berlin'},
		before => ['2024-06-01 00:30'],
		gap => 300,
		last => '2025-03-29 01:30',
		after => ['2025-04-01 00:30']
	});
my $target = q{target => 'ledger.zk_fence_remote'};
my %old_mode = (retry => 'retry => true', 'no retry' => 'retry => false', target => $target);

# What the command does after its work in the tick "last", and the answer.
my %endings = (
	done => [ 'true', qr/^done\|/m ],
	failed => [ '1 / (random() * 0)', qr/ERROR:  22012/ ],
	unfinished => [ 'pg_terminate_backend(pg_backend_pid()), pg_sleep(3600)', qr/FATAL:  57P01/ ]);

# The schedule is stored before the upgrade, after it, or by a current server beside the old one.
my @jobs;
foreach my $when (qw(before after beside))
{
	foreach my $schedule (sort keys %schedules)
	{
		foreach my $mode (sort keys %old_mode)
		{
			push @jobs, map { { %{ $schedules{$schedule} }, name => "$when/$schedule/$mode/$_", when => $when, mode => $mode, ending => $_ } }
			  sort keys %endings;
		}
	}
}

my $zk = coordinator(tick => 2000)->start;
my $ledger = start_ledger('CREATE TABLE entry (job text, tick timestamptz)', 'timezone = UTC');
my $installation = ZkRelease->new->install_from($sources);
my $old = $installation->node('old');
my $conf = "timezone = 'Australia/Sydney'\nzklock.session_timeout = 40s";
$old->append_conf('postgresql.conf', "shared_preload_libraries = 'zklock'\nzklock.hosts = '@{[ $zk->hosts ]}'\nzklock.server_name = 'old'\n$conf");
my $clock = ZkTest::Clock->new;
my $new;
{
	local %ENV = (%ENV, $clock->environment);
	$new = zk_server('new', $zk, conf => $conf);
	$old->start;
}
sql($old, 'CREATE EXTENSION zklock');
wait_for_lease($old);
link_ledger($_, $ledger) foreach $old, $new;
my ($on_old, $on_new) = map { ZkTest::Session->new($_) } $old, $new;

sub go_to { my ($day) = @_; return $clock->shift_by(int(sql($ledger, "SELECT extract(epoch FROM timestamptz '$day')") - time)); }
sub work { my ($job) = @_; return "INSERT INTO ledger.entry VALUES ('$job->{name}', \$1)"; }
sub new_call { my ($job) = @_; return run_due($job->{name}, work($job), $job->{mode} eq 'target' ? $target : ()); }
sub is_repeated { my ($job) = @_; return $job->{ending} ne 'done' && $job->{mode} ne 'no retry'; }

sub old_call
{
	my ($job, $more) = @_;
	return "CALL zk_job_run('$job->{name}', \$\$" . join('; ', work($job), $more // ()) . "\$\$, $job->{old}, $old_mode{ $job->{mode} })";
}

# Stores the schedule, and then calls the job on the same day. With a target, only a finished tick reports its gap.
sub move_job
{
	my ($job, $operator, $caller, $call) = @_;
	my $stored = $operator->query("SELECT zk_job_schedule('$job->{name}', $job->{new}, mode => '$job->{mode}') IS NOT NULL");
	my $verb = $job->{when} eq 'after' ? 'has missed' : 'skips';
	my $gap = $job->{mode} eq 'target' && $job->{gap} ? qr/.*WARNING: .* $verb $job->{gap} ticks .*\nHINT: .*\nLOCATION: .*\n/ : '';
	my $outcome = is_repeated($job) ? qr/${gap}done\|.+/ : qr/not due\|/;
	like("$stored, " . $caller->query($call), qr/\At, $outcome\z/, "$job->{name}: the job moves without a warning of its own");
	return;
}

go_to($days[0]);
is(join(' ', map { $_->{name} } grep { $on_old->query(old_call($_)) !~ /^done\|/ } @jobs), '', 'zk_job_run runs each job');
go_to($days[1]);
foreach my $job (@jobs)
{
	my ($ending, $answer) = @{ $endings{ $job->{ending} } };
	like($on_old->query(old_call($job, "SELECT $ending WHERE \$1 = '$job->{last}Z'")), $answer, "$job->{name}: the last tick ends so");
	$on_old = ZkTest::Session->new($old) if $job->{ending} eq 'unfinished';
}
is(nodes_left($zk, $PostgreSQL::Test::Utils::timeout_default), 0, 'no lock stays');
is(sql($new, 'SELECT count(*) FROM zk_jobs WHERE state IS NULL AND last_tick IS NOT NULL'), scalar @jobs, 'a current server lists the records');
like($on_new->query(new_call($jobs[0])), qr/ERROR:  42704: .* has no schedule/, 'and needs a schedule to run them');

move_job($_, $on_old, $on_old, new_call($_)) foreach grep { $_->{when} eq 'before' } @jobs;
move_job($_, $on_new, $on_old, old_call($_)) foreach grep { $_->{when} eq 'beside' } @jobs;

$on_old->quit;
$installation->install_current;
{
	local %ENV = (%ENV, $clock->environment);
	$old->restart;
}
wait_for_lease($old);
$on_old = ZkTest::Session->new($old);
like($on_old->query(old_call($jobs[0])), qr/ERROR:  0A000/, 'after the restart, zk_job_run is refused');
sql($old, 'ALTER EXTENSION zklock UPDATE');
move_job($_, $on_old, $on_old, new_call($_)) foreach grep { $_->{when} eq 'after' } @jobs;

go_to($days[2]);
foreach my $job (@jobs)
{
	my $is_done = $job->{ending} eq 'done' || is_repeated($job);
	($job->{when} eq 'beside' ? $on_new : $on_old)->query(new_call($job));
	is(sql($ledger, "SELECT string_agg(to_char(tick, 'YYYY-MM-DD HH24:MI'), ', ' ORDER BY tick) FROM entry WHERE job = '$job->{name}'"),
		join(', ', @{ $job->{before} }, $is_done ? $job->{last} : (), @{ $job->{after} }), "$job->{name}: each tick has run once");
	is(job($new, $job->{name}, 'state'), $is_done || @{ $job->{after} } ? 'idle' : 'failing', "$job->{name}: the state");
}

$_->quit foreach $on_old, $on_new;
$_->stop foreach $old, $new, $ledger;
done_testing();
