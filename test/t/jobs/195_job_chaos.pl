# zk_job_run under the random faults of ZkFaults: three servers whose clocks are 5 s apart, a ledger
# on a fourth, and a tick every two seconds. Every tick must be in the ledger exactly once with a
# target, at least once without one, and at most once with retry => false.
#
# A fourth job takes the same steps without the lock and the fence. The same check must reject it.
#
# JOBS_SECONDS (default 30) is the duration of the faults, and JOBS_SEED chooses them.
# test/long/jobs runs this file for ten minutes.

use strict;
use warnings;

use POSIX qw(strftime);
use Test::More;
use Time::HiRes qw(time sleep);
use ZkFaults;
use ZkJobs qw(start_ledger link_ledger);
use ZkTest;

plan skip_all => 'an instrumented server has its own preloaded library' unless ZkTest::Clock->possible;

my $seconds = $ENV{JOBS_SECONDS} // 30;
my $seed = $ENV{JOBS_SEED} // 1;
srand $seed;
note "seed $seed, $seconds seconds";

# The first server has the fastest clock, and most of the faults.
my $one_sided = $seed % 2;
my ($zk, $conf) = start_chaos_coordinator($one_sided);
my $ledger = start_ledger(<<'END');
CREATE TABLE entry (job text, tick timestamptz, server text);
CREATE TABLE guarded () INHERITS (entry);
CREATE TRIGGER guard BEFORE INSERT ON guarded FOR EACH STATEMENT EXECUTE FUNCTION zk_fence_guard('target');
END
my %ahead = (a => 5, b => 0, c => -5);
my @servers;
foreach my $name (sort keys %ahead)
{
	my $clock = ZkTest::Clock->new;
	$clock->shift_by($ahead{$name});
	local %ENV = (%ENV, $clock->environment);
	push @servers, zk_server($name, $zk, $one_sided && $name ne 'a' ? (hosts => $zk->direct_hosts) : (), conf => $conf);
	link_ledger($servers[-1], $ledger);
	sql($servers[-1], <<'END');
CREATE PROCEDURE record(job text, tick timestamptz, destination text) LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE format('INSERT INTO ledger.%I VALUES ($1, $2, $3)', destination) USING job, tick, current_setting('zklock.server_name');
END $$;
-- Sometimes longer than a lease. Short for old ticks, so that a job can catch up.
CREATE FUNCTION linger(tick timestamptz) RETURNS void
	RETURN pg_sleep(random() * CASE WHEN clock_timestamp() > tick + interval '6 s' THEN 0.4 WHEN random() < 0.25 THEN 8 ELSE 1.5 END);
CREATE PROCEDURE run_unprotected(first_at timestamptz) LANGUAGE plpgsql AS $$
DECLARE
	due timestamptz;
BEGIN
	LOOP
		SELECT coalesce(max(tick) + interval '2 s', first_at) INTO due FROM ledger.entry WHERE job = 'unprotected';
		EXIT WHEN due > clock_timestamp();
		CALL record('unprotected', due, 'entry');
		PERFORM linger(due);
		COMMIT;
	END LOOP;
END $$;
END
}

my $first = int time;
my $first_at = strftime('%F %T', gmtime $first);
my $schedule = "'2 s', '$first_at', 'UTC', max_delay => '1 day'";

# Without a target the row is committed early, so that the ledger also counts runs that fail later.
my %call = (
	target => "CALL zk_job_run('target', \$\$CALL record('target', \$1, 'guarded'); SELECT linger(\$1)\$\$, $schedule, target => 'ledger.zk_fence_remote')",
	retry => "CALL zk_job_run('retry', \$\$SELECT linger(\$1); CALL record('retry', \$1, 'entry'); COMMIT; SELECT pg_sleep(0.1)\$\$, $schedule)",
	once => "CALL zk_job_run('once', \$\$CALL record('once', \$1, 'entry'); COMMIT; SELECT linger(\$1)\$\$, $schedule, retry => false)",
	unprotected => "CALL run_unprotected('$first_at Z')");
my $count_locks = q{SELECT 'locks', count(*) FROM zk_locks WHERE pid = pg_backend_pid() AND state <> 'releasing'};

my (@clients, %count, @violations);
foreach my $server ($servers[0], @servers)
{
	push @clients, map { { server => $server, job => $_, free_at => 0 } } sort keys %call;
}

sub read_answer
{
	my ($client, $answer) = @_;
	my @errors = $answer =~ /ERROR:  (\w{5})/g;
	$count{"error $_"}++ foreach @errors;
	$count{$1}++ if $answer =~ /^(done|busy|not due)\|/m;
	push @violations, "$client->{job}: $answer"
	  if $answer =~ /^locks\|[1-9]|^too late|WARNING:  \w+: job/m
	  || (grep { $_ eq 'ZK001' } @errors) > 1
	  || grep { /^(?:XX|42(?!501)|22|25|2D|0A|55000|ZK004)/ } @errors;
	return;
}

# Advances a client without waiting for its statement.
sub drive
{
	my ($client, $may_start) = @_;
	if (defined $client->{sql})
	{
		read_answer($client, $client->{session}->wait(0) // return);
		$client->{sql} = undef;
		$client->{session} = undef if $client->{session}{ended};
		$client->{free_at} = time + rand 0.5;
	}
	return if !$may_start || time < $client->{free_at};
	$client->{session} //= eval { ZkTest::Session->new($client->{server}) };
	$client->{free_at} = time + 0.3;
	$client->{session}->send($client->{sql} = "$call{ $client->{job} }; $count_locks") if $client->{session};
	return;
}

begin_faults(servers => \@servers, clients => \@clients, count => \%count);
while (time < $first + $seconds)
{
	drive($_, 1) foreach @clients;
	advance_faults();
	sleep 0.01;
}
end_faults();
$zk->wait_for_quorum;
make_room() if on_etcd();

# The jobs catch up with the last tick of the run, and then stop.
my $ticks = int($seconds / 2) + 1;
my $last = $first + 2 * ($ticks - 1);
my $observer = ZkTest::Session->new($ledger);
my $caught_up = poll_until(
	sub {
		drive($_, 1) foreach @clients;
		return $observer->query("SELECT count(DISTINCT job) FROM entry WHERE tick >= to_timestamp($last)") == keys %call;
	},
	90 + $seconds / 2);
ok(defined $caught_up, 'all jobs catch up when the faults end');
my $ended = poll_until(sub { drive($_, 0) foreach @clients; return !grep { defined $_->{sql} } @clients }, 90);
ok(defined $ended, 'every call ends');
is(scalar @violations, 0, 'no call leaves a lock, skips a tick or raises an unexpected error') or diag join "\n", splice @violations, 0, 10;
ok(defined poll_until(sub { !grep { contenders($zk, $_) } keys %call }), 'the coordinator has no lock left');

# The numbers of the job's ticks that are missing from the ledger, and that are in it repeatedly.
sub audit
{
	my ($job) = @_;
	my ($missing, $repeated) = split /\|/, $observer->query(<<"END");
SELECT count(*) FILTER (WHERE runs = 0), count(*) FILTER (WHERE runs > 1)
FROM generate_series($first, $last, 2) t, LATERAL (SELECT count(*) FROM entry WHERE job = '$job' AND tick = to_timestamp(t)) r (runs)
END
	note "$job: $ticks ticks, $missing missing, $repeated repeated";
	return { missing => $missing, repeated => $repeated };
}
my %audit = map { $_ => audit($_) } sort keys %call;
is_deeply($audit{target}, { missing => 0, repeated => 0 }, 'with a target, every tick ran exactly once');
is($audit{retry}{missing}, 0, 'without a target, every tick ran at least once');
is($audit{once}{repeated}, 0, 'with retry => false, no tick ran twice');
cmp_ok($audit{once}{missing}, '<', $ticks / 2, 'and most ticks ran');
cmp_ok($audit{unprotected}{repeated}, '>', 0, 'without the lock and the fence, the check finds repeated ticks');
is($observer->query("SELECT count(*) FROM entry WHERE mod(extract(epoch FROM tick) - $first, 2) <> 0"), 0, 'every row has a tick of the schedule');
cmp_ok(scalar(grep { /^fault/ } keys %count), '>', 0, 'faults have struck');
note 'rows by server: ' . $observer->query(q{SELECT server, count(*) FROM entry WHERE job <> 'unprotected' GROUP BY 1 ORDER BY 1}) =~ s/\n/, /gr;
note join ', ', map { "$_: $count{$_}" } sort keys %count;

$_->quit foreach $observer, grep { $_ } map { $_->{session} } @clients;
$_->stop foreach @servers, $ledger;
done_testing();
