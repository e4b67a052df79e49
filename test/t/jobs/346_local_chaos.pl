# A primary and its synchronous standby run an unedited INSERT procedure each second, in the default mode, under
# crashes, cancels and promotions. Each tick is billed exactly once.
#
# JOBS_SECONDS and JOBS_SEED choose the duration and the faults; test/long/jobs sets them.
#
# Tier: long.

use strict;
use warnings;

use POSIX qw(_exit);
use PostgreSQL::Test::Utils ();
use Test::More;
use Time::HiRes qw(time sleep);
use ZkSchedules qw(job_server run_due job);
use ZkTest;

my ($seconds, $seed) = ($ENV{JOBS_SECONDS} // 60, $ENV{JOBS_SEED} // 1);
srand $seed;
note "$seconds seconds, seed $seed";

my $zk = coordinator(tick => 500, proxy => 1)->start;
my $primary = job_server('n0', $zk, conf => "wal_level = replica\nmax_wal_senders = 4\nwal_keep_size = 64MB\n"
	  . "wal_retrieve_retry_interval = 100ms\nzklock.session_timeout = 4s");
sql($primary, <<'END');
CREATE ROLE app LOGIN;
SELECT zk_grant('app', 'job');
CREATE TABLE invoice (tick timestamptz);
GRANT INSERT ON invoice TO app;
CREATE PROCEDURE bill(tick timestamptz) LANGUAGE sql AS $$ INSERT INTO invoice VALUES (tick); SELECT pg_sleep(0.2) $$;
SELECT zk_job_schedule('bill', '1 second', first_at => now(), max_delay => '1 day');
END
my $call = run_due('bill', 'CALL bill($1)');
my ($standby, @callers);
my $nodes = 0;

# All servers keep the first one's name. After a failed attempt, a server would otherwise leave its turn to a dead one.
sub add_standby
{
	my $name = 'n' . ++$nodes;
	$primary->backup($name);
	$standby = PostgreSQL::Test::Cluster->new($name);
	$standby->init_from_backup($primary, $name, has_streaming => 1);
	$standby->start;
	sql($primary, $_) foreach q{ALTER SYSTEM SET synchronous_standby_names = '*'}, 'SELECT pg_reload_conf()', 'CHECKPOINT', 'CHECKPOINT';
	$primary->poll_query_until('postgres', q{SELECT sync_state = 'sync' FROM pg_stat_replication}) or die 'no synchronous standby';
	return;
}

# Two schedulers call the job on the primary, until they are killed or the test has ended.
sub start_callers
{
	my $test = $$;
	foreach (1, 2)
	{
		my $pid = fork // die "fork: $!";
		push @callers, $pid;
		next if $pid;
		while (getppid == $test)
		{
			system 'psql', '-Xq', '-o', '/dev/null', '-d', $primary->connstr('postgres'), '-U', 'app', '-c', $call;
			sleep 0.1;
		}
		_exit(0);
	}
	return;
}

sub stop_callers
{
	kill 'KILL', @callers;
	waitpid $_, 0 foreach splice @callers;
	return;
}

sub signal_calls
{
	my ($function) = @_;
	return sql($primary, "SELECT $function(pid) FROM pg_stat_activity WHERE usename = 'app'");
}

sub await_call
{
	my ($event) = @_;
	return poll_until(sub { sql($primary, "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app' AND wait_event = '$event'") }, 15);
}

# Most crashes come after a commit of which the coordinator has not heard.
sub crash
{
	await_call('PgSleep');
	$zk->proxy(1, 'freeze') if rand() < 0.7;
	sleep rand 0.6;
	$primary->stop('immediate');
	$zk->proxy(1, $_) foreach qw(cut pass);
	return;
}

my %faults = (
	cancel => sub { sleep rand 0.3; signal_calls(rand() < 0.5 ? 'pg_cancel_backend' : 'pg_terminate_backend') },
	crash => sub { crash(); $primary->start },
	'missing standby' => sub {
		$standby->stop('immediate');
		foreach (0 .. rand 3)
		{
			await_call('SyncRep');
			signal_calls('pg_cancel_backend');
			sleep 0.3;
		}
		$standby->start;
	},
	promotion => sub {
		crash();
		stop_callers();
		$standby->promote;
		$primary = $standby;
		start_callers();
		add_standby();
	});

add_standby();
start_callers();
my (%count, @round, @logs);
my $end = time + $seconds;
while (time < $end || keys %count < keys %faults)
{
	@round = sort keys %faults unless @round;
	my $fault = splice @round, rand @round, 1;
	push @logs, $primary->logfile;
	note $fault;
	$faults{$fault}->();
	$count{$fault}++;
	sleep rand 2;
}
note join ', ', map { "$count{$_} x $_" } sort keys %count;

my $goal = sql($primary, 'SELECT now()');
wait_for_lease($primary);
ok(defined poll_until(sub { job($primary, 'bill', "last_tick >= '$goal'") eq 't' }), 'the job catches up');
stop_callers();
answer_becomes($primary, q{SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'}, 0, 'its calls end');

my %seen;
my $adopted = () = join('', map { PostgreSQL::Test::Utils::slurp_file($_) } grep { !$seen{$_}++ } @logs, $primary->logfile) =~ /is only recorded/g;
cmp_ok($adopted, '>', 0, "$adopted faults came between a commit and its report");
is(sql($primary, 'SELECT tick FROM invoice GROUP BY tick HAVING count(*) > 1'), '', 'no tick is billed twice');
is(sql($primary, q{SELECT generate_series(first_at, last_tick, '1 s') FROM zk_jobs EXCEPT TABLE invoice}), '', 'each tick is billed');
is(job($primary, 'bill', 'lost_ticks'), 0, 'and none is lost');

$_->stop foreach $primary, $standby;
done_testing();
