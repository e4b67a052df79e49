# Once per tick, for many ticks: three servers whose clocks are 5 s apart start the same jobs twice a second, while
# whoever is at work is killed, and a server stands still. How often is each tick's work done?
#
#	nothing but the lock	many of them more than once: that is what the others are for
#	zk_tick_claim			none twice
#	the same with retry		none left out, and so many twice at most as there were faults
#	zk_fence_once			each exactly once, though one in seven transactions fails
#
# ZKLOCK_TICK_SECONDS (default 20) is how long.
#
# Then a nightly script that calls zk_fence_once through dblink, with a server that is killed at it.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use PostgreSQL::Test::Utils;
use ZkTest;

plan skip_all => 'an instrumented server has its own preloaded library' unless ZkTest::Clock->possible;
my $seconds = $ENV{ZKLOCK_TICK_SECONDS} // 20;
my @kinds = qw(lock claim retry ledger);

# The ledger has the extension, and neither the library preloaded nor a coordinator.
my $ledger = PostgreSQL::Test::Cluster->new('ledger');
$ledger->init;
$ledger->start;
$ledger->safe_psql('postgres', <<'END');
CREATE EXTENSION zklock;
CREATE TABLE work (job text, tick timestamptz, what text);
CREATE FUNCTION work_once(job text, tick timestamptz, token bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF zk_fence_once(job, tick, token) THEN
		INSERT INTO work VALUES (job, tick, 'done');
		IF random() < 1 / 7.0 THEN
			RAISE 'the work failed';
		END IF;
	END IF;
END $$;
END

my $zk = coordinator(tick => 500)->start;
my ($host, $port) = ($ledger->host, $ledger->port);
my %ahead = (a => -5, b => 0, c => 5);
my (%node, %clock);
foreach my $name (sort keys %ahead)
{
	my $clock = $clock{$name} = ZkTest::Clock->new;
	$clock->shift_by($ahead{$name});
	local %ENV = (%ENV, $clock->environment);
	$node{$name} = zk_server($name, $zk, conf => 'zklock.session_timeout = 4s');
	$node{$name}->safe_psql('postgres', <<"END");
CREATE EXTENSION dblink;
CREATE PROCEDURE schedule(job text, seconds float) LANGUAGE plpgsql AS \$\$
DECLARE
	step CONSTANT interval := '500 ms';
	ends CONSTANT timestamptz := clock_timestamp() + seconds * interval '1 s';
	latest timestamptz := '-infinity';
	due timestamptz;
	token bigint;
BEGIN
	PERFORM dblink_connect('ledger', 'host=$host port=$port dbname=postgres');
	WHILE clock_timestamp() < ends LOOP
		COMMIT;
		due := date_bin(step, clock_timestamp(), '2000-01-01');
		-- those that can tell what was done begin with what was left out
		IF job = 'retry' THEN
			latest := zk_tick_last(job);
			due := least(due, latest + step);
		ELSIF job = 'ledger' THEN
			SELECT * INTO latest FROM dblink('ledger', 'SELECT zk_fence_once_last(''ledger'')') AS t(at timestamptz);
			due := least(due, latest + step);
		END IF;
		IF due <= latest THEN
			PERFORM pg_sleep(0.03);
			CONTINUE;
		END IF;

		token := CASE job WHEN 'lock' THEN zk_lock_acquire(job) WHEN 'ledger' THEN zk_lock_try_acquire(job) ELSE zk_tick_claim(job, due, job = 'retry') END;
		latest := due;
		IF token IS NULL THEN
			PERFORM pg_sleep(0.03);
			CONTINUE;
		END IF;
		IF job = 'ledger' THEN
			-- false: its errors are the next one's business
			PERFORM * FROM dblink('ledger', format('SELECT work_once(%L, %L, %s)', job, due, token), false) AS t(nothing text);
		ELSE
			PERFORM dblink_exec('ledger', format('INSERT INTO work VALUES (%L, %L, ''begun'')', job, due));
			PERFORM pg_sleep(random() * 0.1);
			PERFORM dblink_exec('ledger', format('INSERT INTO work VALUES (%L, %L, ''done'')', job, due));
		END IF;
		-- dblink has written for this transaction
		COMMIT;
		IF job IN ('claim', 'retry') THEN
			PERFORM zk_tick_done(job);
		ELSE
			PERFORM zk_lock_release(job);
		END IF;
	END LOOP;
END \$\$;
END
}

# From the clock that is most behind on
my $begin = $node{a}->safe_psql('postgres', q{SELECT date_bin('500 ms', clock_timestamp(), '2000-01-01')});
$node{b}->safe_psql('postgres', "SELECT zk_tick_reset('retry', '$begin')");
$ledger->safe_psql('postgres', "SELECT zk_fence_once_reset('ledger', '$begin')");

my $end = time + $seconds;
my %session;
sub start
{
	my ($server, $job) = @_;
	$session{"$server $job"} = ZkTest::Session->new($node{$server});
	$session{"$server $job"}->send("SET client_min_messages = error; CALL schedule('$job', @{[$end - time]})");
	return;
}
foreach my $server (sort keys %node) { start($server, $_) foreach @kinds; }

# Each fault costs a claimant one tick at most.
my $faults = 0;
my %killer = map { $_ => ZkTest::Session->new($node{$_}) } keys %node;
my %errors;
my ($freeze, $thaw) = ($end - $seconds * 0.7, $end - $seconds * 0.7 + 6);
my @stopped;
my $latest_kill = time;
# Whoever is at work; often there is nobody.
sub kill_at_work
{
	my ($job) = @_;
	foreach my $server (grep { !@stopped || $_ ne 'c' } keys %node)
	{
		next if $killer{$server}->query("SELECT pg_terminate_backend(pid) FROM zk_locks WHERE name = '$job' AND state = 'held'") ne 't';
		$faults++;
		$latest_kill = time;
	}
	return;
}
while (time < $end - 1)
{
	# The server whose clock is ahead is the one that has most of the ticks.
	if ($freeze && time > $freeze)
	{
		@stopped = processes_of($node{c});
		kill 'STOP', @stopped;
		($freeze, $faults) = (0, $faults + 1);
	}
	if (@stopped && time > $thaw)
	{
		kill 'CONT', reverse @stopped;
		@stopped = ();
	}
	my $job = $kinds[ 1 + int rand $#kinds ];
	kill_at_work($job);
	my $next = time + 0.3;
	poll_until(
		sub {
			# not for want of luck
			kill_at_work($job) if time > $latest_kill + 2;
			# a server that stands still takes no connection
			foreach my $ended (grep { !(@stopped && /^c /) && $session{$_}->answered } keys %session)
			{
				my $answer = $session{$ended}->wait(0);
				$errors{ $answer =~ /(ERROR|FATAL):  (\w+)/ ? $2 : $answer }++;
				start(split / /, $ended) if time < $end - 1;
				delete $session{$ended} if time >= $end - 1;
			}
			return time >= $next;
		}, 5);
}
kill 'CONT', reverse @stopped if @stopped;
foreach my $name (sort keys %session) { $session{$name}->wait // die "$name does not end"; }
note "$faults faults; errors: " . join ', ', map { "$_ $errors{$_}" } sort keys %errors;

# How many ticks were done so often: once, more often
sub how_often
{
	my ($job, $what) = @_;
	my ($once, $more) = split /\|/, $ledger->safe_psql('postgres',
		"SELECT count(*) FILTER (WHERE n = 1), count(*) FILTER (WHERE n > 1) FROM (SELECT count(*) AS n FROM work WHERE job = '$job' AND what = '$what' GROUP BY tick) t");
	note "$job: $what once $once, more often $more";
	return ($once, $more);
}
# and how many were left out, up to the latest that is over
sub left_out
{
	my ($job, $last) = @_;
	return $ledger->safe_psql('postgres',
		"SELECT count(*) FROM generate_series(timestamptz '$begin' + interval '500 ms', '$last', '500 ms') t WHERE t NOT IN (SELECT tick FROM work WHERE job = '$job' AND what = 'done')");
}

my ($once, $more) = how_often('lock', 'done');
cmp_ok($more, '>', $seconds / 2, 'a lock that remembers nothing: many ticks are done more than once');
cmp_ok($faults, '>', 3, 'whoever was at work was killed');

($once, $more) = how_often('claim', 'begun');
is($more, 0, 'a_tick_given_out_twice: zk_tick_claim');
cmp_ok($once, '>', $seconds / 2, 'there were enough');

($once, $more) = how_often('retry', 'done');
my $last = $node{b}->safe_psql('postgres', q{SELECT zk_tick_last('retry')});
is(left_out('retry', $last), 0, 'a_tick_left_out: zk_tick_claim with retry');
cmp_ok($more, '<=', $faults, 'so many twice as there were faults, at most');
cmp_ok($once, '>', $seconds / 2, 'there were enough');

($once, $more) = how_often('ledger', 'done');
$last = $ledger->safe_psql('postgres', q{SELECT zk_fence_once_last('ledger')});
is($more, 0, 'a_tick_committed_twice: zk_fence_once');
is(left_out('ledger', $last), 0, 'and none is left out');
cmp_ok($once, '>', $seconds / 2, 'there were enough');

# The script: three servers begin the night, and the one that is at it dies before it has committed.
$_->set(0) foreach values %clock;
my $nightly = <<'END' =~ s/TARGET/host=$host port=$port dbname=postgres/r;
BEGIN;
SELECT zk_xact_lock_acquire('billing/nightly', timeout => '1 h') AS token \gset
SELECT dblink_connect('accounts', 'TARGET');
SELECT dblink_exec('accounts', 'BEGIN');
SELECT * FROM dblink('accounts', format('SELECT zk_fence_once(%L, %L, %s)',
	'billing/nightly', date_trunc('day', now(), 'UTC'), :token)) AS t (mine boolean) \gset
\if :mine
SELECT dblink_exec('accounts', $$INSERT INTO work VALUES ('nightly', now(), 'done')$$);
\endif
SELECT dblink_exec('accounts', 'COMMIT');
COMMIT;
END
my ($work) = $nightly =~ /^(.*)^SELECT dblink_exec\('accounts', 'COMMIT'\);$/ms or die 'no COMMIT in it';
sub nights { return $ledger->safe_psql('postgres', q{SELECT count(*) FROM work WHERE job = 'nightly'}); }
my %at = map { $_ => ZkTest::Session->new($node{$_}) } keys %node;
unlike($at{a}->query($work), qr/ERROR/, 'the script: the first server is at it');
$at{$_}->send($nightly) foreach qw(b c);
ok(defined poll_until(sub { !grep { $node{$_}->safe_psql('postgres', q{SELECT state FROM zk_locks WHERE name = 'billing/nightly'}) ne 'waiting' } qw(b c) }), 'the script: the others wait');
is(nights(), 0, 'the script: nothing is committed');
$node{a}->stop('immediate');
unlike($at{$_}->wait // 'ERROR: no answer', qr/ERROR/, "the script: $_ ends without an error") foreach qw(b c);
is(nights(), 1, 'a_night_that_nobody_does: one of them does it, and the other one does not');
$at{$_}->quit foreach keys %at;
unlike(ZkTest::Session->new($node{b})->query($nightly), qr/ERROR/, 'the script: whoever comes later');
is(nights(), 1, 'the script: finds it done');

$node{$_}->stop foreach qw(b c);
$ledger->stop;
done_testing();
