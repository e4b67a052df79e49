# doc/examples/pg_cron_dblink.sql as it stands: pg_cron on two servers, the clock of one 300 ms behind, the same
# job every two seconds. At no time do two run; each tick's work is done exactly once. In every other tick the
# work is long, so that the second server waits for the lock; in the others it is short, so that the lock is
# free when the second one comes. Either way it is told that the tick is done: what zk_fence_once is for.
# Who is later than that, on a busy machine, may find that the next tick was done, and his own is passed over.
#
# ZKLOCK_CRON_SECONDS (default 20) is how long.
#
# Either coordinator will do.

use strict;
use warnings;

use File::Basename qw(dirname);
use Test::More;
use Time::HiRes qw(time);
use Time::Local qw(timegm);
use PostgreSQL::Test::Utils;
use ZkTest;

chomp(my $share = `pg_config --sharedir`);
plan skip_all => 'no pg_cron (package postgresql-NN-cron)' unless -e "$share/extension/pg_cron.control";
my ($version) = slurp_file("$share/extension/pg_cron.control") =~ /^default_version = '(\d+\.\d+)/m;
plan skip_all => "pg_cron $version has no schedule in seconds: 1.5 or later has" if $version < 1.5;
plan skip_all => 'an instrumented server has its own preloaded library' unless ZkTest::Clock->possible;
my $seconds = $ENV{ZKLOCK_CRON_SECONDS} // 20;

# The two parts of the example, with this rig's servers in place of the named ones.
my (undef, $once, $everywhere) =
  split /^-- -{60,}\n(?=-- \d\.)/m, slurp_file(dirname(__FILE__) . '/../../../doc/examples/pg_cron_dblink.sql');

my $zk = coordinator(tick => 500)->start;
my $ledger = PostgreSQL::Test::Cluster->new('ledger');
$ledger->init;
$ledger->start;
$ledger->safe_psql('postgres', "CREATE ROLE billing LOGIN; $once");
# The witness: when work began and ended, by this server's clock, whatever becomes of the transaction. And the work
# replaced by one that takes its time.
my ($host, $port) = ($ledger->host, $ledger->port);
$ledger->safe_psql('postgres', <<"END");
CREATE EXTENSION dblink;
CREATE TABLE witness (id serial, at timestamptz DEFAULT clock_timestamp(), what text, tick timestamptz);
GRANT ALL ON witness, witness_id_seq TO billing;
CREATE FUNCTION note(what text, tick timestamptz) RETURNS void LANGUAGE sql SECURITY DEFINER AS \$\$
	SELECT dblink_exec('host=$host port=$port dbname=postgres',
		format('INSERT INTO witness (what, tick) VALUES (%L, %L)', what, tick));
\$\$;
ALTER FUNCTION bill RENAME TO bill_as_in_the_example;
CREATE FUNCTION bill(due timestamptz) RETURNS void LANGUAGE plpgsql AS \$\$
BEGIN
	PERFORM note('begin', due);
	-- the test's gate
	PERFORM pg_advisory_xact_lock_shared(1);
	IF extract(epoch FROM due)::bigint % 4 = 0 THEN
		PERFORM pg_sleep(1.2);
	END IF;
	PERFORM bill_as_in_the_example(due);
	PERFORM note('end', due);
END \$\$;
END

my $clock = ZkTest::Clock->new;
$clock->shift_by(-0.3);
my %node;
foreach my $name (qw(a b))
{
	local %ENV = (%ENV, $name eq 'b' ? $clock->environment : ());
	$node{$name} = zk_server($name, $zk, conf => <<"END");
shared_preload_libraries = 'zklock, pg_cron'
cron.host = '$host'
END
	$everywhere =~ s/host 'ledger\.example', dbname 'accounts'/host '$host', port '$port', dbname 'postgres'/;
	# With the schedule last
	my ($setup, $schedule) = $everywhere =~ /^(.*)^(SELECT cron\.schedule.*)$/ms;
	$node{$name}->safe_psql('postgres', $setup);
	$node{$name}{schedule} = $schedule;
}
my %session = map { $_ => ZkTest::Session->new($node{$_}) } qw(a b);
# by an answer that was not long on its way
my $behind;
poll_until(
	sub {
		my $asked = time;
		$behind = $session{b}->query('SELECT extract(epoch FROM clock_timestamp())') - time;
		return time - $asked < 0.02;
	}, 10);
cmp_ok($behind, '<', -0.25, "b's clock is behind");
cmp_ok($behind, '>', -0.35, 'by 300 ms');

sub ledger { my ($sql) = @_; return $ledger->safe_psql('postgres', $sql); }
sub runs { my ($name, $condition) = @_; return $node{$name}->safe_psql('postgres', "SELECT count(*) FROM cron.job_run_details WHERE $condition"); }

# At the same moment: each server keeps to the rhythm that it has begun with, and as a rule the second one comes
# while the first is at its long work.
$session{$_}->send($node{$_}{schedule}) foreach qw(a b);
foreach my $session (@session{qw(a b)})
{
	like($session->wait // 'nothing', qr/^\d+$/, 'the job is scheduled');
	$session->quit;
}
my $start = time;
poll_until(sub { time - $start >= $seconds }, $seconds + 1);
# No more of it: to unschedule a job cancels it, so it is put off to a day that never comes, and its last run ends
sql($node{$_}, q{SELECT cron.alter_job(jobid, schedule => '0 0 30 2 *') FROM cron.job WHERE jobname = 'billing'}) foreach qw(a b);
ok(defined poll_until(sub { !grep { runs($_, q{status NOT IN ('succeeded', 'failed')}) ne '0' } qw(a b) }), 'a moment without a run');
$node{$_}->safe_psql('postgres', q{SELECT cron.unschedule('billing')}) foreach qw(a b);

my (%outcome, %at);
foreach my $name (qw(a b))
{
	my $log = slurp_file($node{$name}->logfile);
	while ($log =~ /^(\d+)-(\d+)-(\d+) (\d+):(\d+):(\d+\.\d+) .*LOG:  [0-9A-Z]{5}: tick (\S+ \S+): (too late|done)$/mg)
	{
		my ($tick, $what) = ($7, $8);
		push @{ $outcome{$what}{$name} }, $tick;
		$at{$what}{$tick} = timegm(int $6, $5, $4, $3, $2 - 1, $1) + $6 - int($6) - ($name eq 'b' ? $behind : 0);
	}
	is(runs($name, q{status = 'failed'}), 0, "$name: no run failed")
	  or diag $node{$name}->safe_psql('postgres', q{SELECT return_message FROM cron.job_run_details WHERE status = 'failed'});
}
my %count;
foreach my $what (keys %outcome)
{
	$count{$what} += @{ $outcome{$what}{$_} // [] } foreach qw(a b);
	note sprintf '%s: a %d, b %d', $what, map { scalar @{ $outcome{$what}{$_} // [] } } qw(a b);
}
my $all = 0;
$all += $_ foreach values %count;
is($all, runs('a', 'true') + runs('b', 'true'), 'every run says how it went');

# Each tick that any server began has its work, once, unless a later one was done before its turn came
my %ticks = map { map { map { $_ => 1 } @$_ } values %$_ } values %outcome;
my $rows = ledger('SELECT count(DISTINCT tick) FROM entry');
note "$seconds s: " . scalar(keys %ticks) . " ticks, $all runs, $rows done";
my @passed;
foreach my $tick (grep { !exists $at{done}{$_} } keys %ticks)
{
	push @passed, $tick if grep { $_ gt $tick && $at{done}{$_} < $at{'too late'}{$tick} } keys %{ $at{done} };
}
note "passed over: @passed" if @passed;
my ($first) = sort keys %{ $at{done} };
is($rows, keys(%ticks) - @passed, 'every tick is done');
is(ledger('SELECT count(*) FROM entry'), $rows, 'and none twice');
is(ledger(q{SELECT count(*) FROM zk_fence WHERE resource = 'billing/tick'}), 1, 'one row remembers them all');
is($count{done}, $rows, 'the servers say so too');
cmp_ok($rows, '>=', $seconds / 2 - 3, 'there were as many as the time allows');
is(ledger(q{SELECT count(*) FROM generate_series((SELECT min(tick) FROM entry), (SELECT max(tick) FROM entry), '2 s') g WHERE g NOT IN (SELECT tick FROM entry)}),
	scalar(grep { $_ gt $first } @passed), 'none in between is missing') or diag ledger('SELECT tick FROM entry ORDER BY 1');

# The rhythm may have kept them apart, on a busy machine. So once more, by hand: one comes while another is at it.
sub waited
{
	my $waited = 0;
	$waited += $node{$_}->safe_psql('postgres', q{SELECT waited FROM zk_lock_stats WHERE name = 'billing/tick'}) foreach qw(a b);
	return $waited;
}
my $waited = waited();
note "$waited waits";
ok(defined poll_until(sub { ledger(q{SELECT clock_timestamp() >= max(tick) + interval '2 s' FROM entry}) eq 't' }), 'another tick is due');
my $begins = q{SELECT count(*) FROM witness WHERE what = 'begin'};
my $before = ledger($begins);
my $gate = ZkTest::Session->new($ledger);
$gate->query('SELECT pg_advisory_lock(1)');
%session = map { $_ => ZkTest::Session->new($node{$_}) } qw(a b);
$session{a}->send('SELECT bill_tick()');
ok(defined poll_until(sub { ledger($begins) > $before }), 'one is at it');
$session{b}->send('SELECT bill_tick()');
ok(defined poll_until(sub { $node{b}->safe_psql('postgres', q{SELECT count(*) FROM zk_locks WHERE state = 'waiting'}) eq '1' }), 'whoever comes then waits');
$gate->quit;
is($session{a}->wait, 'done', 'the first one does its work');
like($session{b}->wait, qr/^(too late|done)$/, 'then the other one has its turn');
is(waited(), $waited + 1, 'it has waited for the lock');
$_->quit foreach values %session;

# Both at work at the same time
my ($running, $together, $begun) = (0, 0, 0);
foreach my $what (split /\n/, ledger('SELECT what FROM witness ORDER BY id'))
{
	if ($what eq 'begin') { $together++ if $running; $running = 1; $begun++; }
	else { $running = 0; }
}
is($begun, ledger('SELECT count(*) FROM entry'), 'all work was witnessed');
is($together, 0, 'at no time do two run');

cmp_ok($count{'too late'} // 0, '>', 0, 'the lock alone would have done a tick twice');

$node{$_}->stop foreach qw(a b);
$ledger->stop;
done_testing();
