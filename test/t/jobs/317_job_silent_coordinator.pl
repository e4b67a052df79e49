# While the coordinator is silent, the report of a failure neither delays a cancel nor costs the
# connection, and a change whose reply is lost is logged.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use ZkJobs qw(wait_for_waiter);
use ZkSchedules qw(job_server schedule_hourly run_due job);
use ZkTest;

my $zk = coordinator(tick => 2000, proxy => 1)->start;
my $node = job_server('a', $zk);
my ($s, $gate) = map { ZkTest::Session->new($node) } 1, 2;
my $count = 0;

# Returns the seconds from a cancel to the end of the call. After an error, the cancel meets the report.
sub cancel_call
{
	my ($when) = @_;
	my $name = 'job' . ++$count;
	wait_for_lease($node);
	$s->query(schedule_hourly($name));
	$gate->query('SELECT pg_advisory_lock(1)');
	$s->send(run_due($name, 'CALL gate(); SELECT 1/0'));
	wait_for_waiter($node);
	$zk->proxy(1, 'freeze');
	if ($when eq 'report')
	{
		$gate->query('SELECT pg_advisory_unlock(1)');
		poll_until(sub { $s->answered || $gate->query('SELECT wait_event_type FROM pg_stat_activity WHERE pid = ' . $s->backend) eq 'Extension' });
	}
	my ($start, $was_running) = (time, !$s->answered);
	$gate->query('SELECT pg_cancel_backend(' . $s->backend . ')');
	my $answer = $s->wait;
	my $took = time - $start;
	$zk->proxy(1, 'pass');
	$gate->query('SELECT pg_advisory_unlock_all()');
	like($answer, $when eq 'report' ? qr/ERROR:  22012/ : qr/ERROR:  57014/, "a cancel in the $when: the error");
	return $was_running ? $took : 1;
}
foreach my $when (qw(command report))
{
	ok(ever_faster_than(0.9, sub { cancel_call($when) }), "a cancel in the $when ends the call within a second");
}

# The request is executed, and the connection stays silent until the call has failed.
wait_for_lease($node);
$s->query(schedule_hourly('paused'));
$zk->proxy(1, 'lose_reply', on_etcd() ? 'create' : 14);
$zk->proxy(1, 'refuse');
like($s->query(q{SELECT zk_job_pause('paused')}), qr/ERROR:  ZK003/, 'a pause without a reply fails');
like(log_since($node, 0), qr/job "paused": user ".*" paused the job, but the coordinator has not confirmed that/, 'and is logged');
$zk->proxy(1, 'accept');
wait_for_lease($node);
is(job($node, 'paused', 'state'), 'paused', 'because it was made');

# The connection returns in time, and meanwhile another server has changed the record again.
my $other = job_server('b', $zk, hosts => $zk->direct_hosts(1));
my $observer = ZkTest::Session->new($other);
my $answer;
poll_until(
	sub {
		my $name = 'job' . ++$count;
		wait_for_lease($node);
		$observer->query(schedule_hourly($name));
		$zk->proxy(1, 'lose_reply', on_etcd() ? 'create' : 14);
		$zk->proxy(1, 'refuse');
		$s->send("SELECT zk_job_pause('$name')");
		poll_until(sub { $observer->query("SELECT state FROM zk_jobs WHERE name = '$name'") eq 'paused' });
		$observer->query(schedule_hourly($name, q{timeout => '1 h'}));
		$zk->proxy(1, 'accept');
		return ($answer = $s->wait) !~ /ZK003/;
	});
is($answer, 't', 'a pause recognizes its own change');
like(log_since($node, 0), qr/job "job$count": user ".*" paused the job$/m, 'and logs it');
$observer->quit;
$other->stop;

# A procedure with a second lock and an exception handler is ended if it outlasts its cancel by a second.
$_->quit foreach $s, $gate;
$node->append_conf('postgresql.conf', "zklock.session_timeout = 8s");
$node->restart;
sql($node, <<'END');
CREATE PROCEDURE work() LANGUAGE plpgsql AS $$
BEGIN
	PERFORM zk_xact_lock_acquire('second');
	BEGIN
		CALL gate();
	EXCEPTION WHEN OTHERS THEN NULL;
	END;
END $$
END
wait_for_lease($node);
($s, $gate) = map { ZkTest::Session->new($node) } 1, 2;
$gate->query('SELECT pg_advisory_lock(1)');
$s->query(schedule_hourly('lost'));
$s->send(run_due('lost', 'CALL work()'));
wait_for_waiter($node);
$zk->proxy(1, 'freeze');
like($s->wait, qr/ERROR:  ZK001/, 'the lease lapses during a job');
is($s->query('SELECT 1'), 1, 'and the connection stays usable');
$zk->proxy(1, 'pass');

$_->quit foreach $s, $gate;
$node->stop;
done_testing();
