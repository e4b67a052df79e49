# Real pg_cron on three servers. On server a, one job fails and another hangs until its timeout.
# That server calls first in every minute, so only the takeover rule lets another one run the tick.
#
# Tier: long.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkSchedules qw(job_server job job_becomes);
use ZkTest;

my $pg_config = $ENV{PGCONFIG} || 'pg_config';
chomp(my $share = `$pg_config --sharedir`);
plan skip_all => 'no pg_cron (package postgresql-NN-cron)' unless -e "$share/extension/pg_cron.control";
plan skip_all => 'an instrumented server has its own preloaded library' unless ZkTest::Clock->possible;

my $zk = coordinator(tick => 2000)->start;
my @jobs = qw(fails hangs);

# Each server has its own clock. They start at a full minute, so that the next one is far away.
my (%clock, %shift, @servers);
my $first_shift = -(time % 60);
foreach my $name (qw(a b c))
{
	$clock{$name} = ZkTest::Clock->new;
	$clock{$name}->shift_by($shift{$name} = $first_shift);
	local %ENV = (%ENV, $clock{$name}->environment);
	push @servers, job_server($name, $zk, conf => "shared_preload_libraries = 'zklock, pg_cron'\ncron.host = '$ENV{PGHOST}'");
	sql($servers[-1], 'CREATE EXTENSION pg_cron; CREATE TABLE done (job text)');
}
my ($faulty, @healthy) = @servers;

sub schedule_calls
{
	my ($server, %before) = @_;
	sql($server, "SELECT cron.schedule('$_', '* * * * *', \$\$CALL zk_job_run_due('$_', '$before{$_}; INSERT INTO done VALUES (''$_'')')\$\$)")
	  foreach @jobs;
	return;
}

# Moves the clocks of these servers close to their next minute.
sub next_minute
{
	my (@which) = @_;
	foreach my $name (map { $_->name } @which)
	{
		my $seconds = (time + $shift{$name}) % 60;
		$clock{$name}->shift_by($shift{$name} += 58 - $seconds) if $seconds < 58;
	}
	return;
}

sub await_calls
{
	my ($count, @which) = @_;
	ok($_->poll_query_until('postgres', "SELECT count(*) >= 2 * $count FROM cron.job_run_details WHERE status IN ('succeeded', 'failed')"),
		"the calls of minute $count have ended on " . $_->name) foreach @which;
	return;
}

sql($faulty, <<'END');
SELECT zk_job_schedule('fails', '1 day', first_at => now() - interval '1 hour');
SELECT zk_job_schedule('hangs', '1 day', first_at => now() - interval '1 hour', timeout => '15 s');
END

# The first minute: the others call while the attempts of a are running.
my $gate = ZkTest::Session->new($faulty);
$gate->query('SELECT pg_advisory_lock(1)');
schedule_calls($faulty, fails => 'CALL gate(); SELECT 1 / 0', hangs => 'SELECT pg_sleep(3600)');
next_minute($faulty);
job_becomes($healthy[0], $_, 'state, last_caller', 'running|a') foreach @jobs;
schedule_calls($_, fails => 'SELECT', hangs => 'SELECT') foreach @healthy;
next_minute(@healthy);
await_calls(1, @healthy);
$gate->quit;
await_calls(1, $faulty);
is(job($healthy[0], 'fails', 'state, last_error'), 'failing|a: 22012: division by zero', 'one attempt has failed');
like(job($healthy[0], 'hangs', 'state, last_error'), qr/^failing\|a: ZK001: .* timeout of 15 s/, 'the other has timed out');

# The second minute: a calls first, and finds the locks free.
next_minute($faulty);
await_calls(2, $faulty);
is(sql($faulty, q{SELECT string_agg(status, ' ' ORDER BY runid) FROM cron.job_run_details}),
	'failed failed succeeded succeeded', 'a makes no second attempt');
next_minute(@healthy);
await_calls(2, @healthy);

foreach my $job (@jobs)
{
	my $rows = join '', map { $_->name x sql($_, "SELECT count(*) FROM done WHERE job = '$job'") } @servers;
	like($rows, qr/^[bc]$/, "$job: one healthy server has run the tick");
	is(job($faulty, $job, 'state, failures, last_caller'), "idle|0|$rows", "$job: zk_jobs shows it");
	is(job($faulty, $job, q{last_started_at - last_error_at BETWEEN '0' AND '2 min'}), 't', "$job: within two minutes of the failure");
	note "$job: replaced after " . job($faulty, $job, 'last_started_at - last_error_at');
}

$_->stop foreach @servers;
done_testing();
