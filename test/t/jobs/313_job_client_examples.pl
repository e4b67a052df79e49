# The examples of zk_job_begin and zk_job_end for psycopg and JDBC, with the real drivers.
#
# A program of test/drivers calls the example for each job name in its input. The work prints
# "working", the tick and the token, and executes the next line unless it is empty. The program
# then prints the outcome, or "error" and the SQLSTATE.
#
# Either coordinator will do.

use strict;
use warnings;

use Sys::Hostname qw(hostname);
use Test::More;
use ZkDriver;
use ZkSchedules qw(job_server tick schedule_hourly job);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk, conf => "listen_addresses = '127.0.0.1'");
sql($node, q{CREATE ROLE app LOGIN; SELECT zk_grant('app', 'job')});
my ($address, $host) = ('127.0.0.1:' . $node->port . '/postgres', hostname());

sub command
{
	my ($driver) = @_;
	return ('env', 'PYTHONPATH=doc/examples', '/usr/bin/python3', '-B', 'test/drivers/scheduled_job.py', "postgresql://app\@$address")
	  if $driver eq 'psycopg';
	return (ZkDriver::compile_java('test/drivers/RunScheduledJob.java', 'doc/examples/ScheduledJob.java'),
		'RunScheduledJob', "jdbc:postgresql://$address?user=app", $host);
}

sub run_scenes
{
	my ($name) = @_;
	my $client = ZkDriver->spawn($name, command($name));
	my $call = sub {
		$node->poll_query_until('postgres', "SELECT count(*) = 0 FROM zk_lock_queue('$name')") or die 'the lock is not released';
		return $client->call($name);
	};
	is($call->(), 'error 42704', "$name: a job needs a schedule");
	sql($node, schedule_hourly($name));

	my $working = $call->();
	is($working, sql($node, "SELECT format('working %s %s', extract(epoch FROM timestamptz '@{[ tick(2) ]}')::bigint, token) FROM zk_locks WHERE name = '$name'"),
		"$name: the work gets the tick and the token");
	is(job($node, $name, 'running_tick, last_caller'), tick(2) . "|$host", "$name: zk_jobs shows the host");
	is($client->call('SELECT 1 / 0'), 'error 22012', "$name: an error of the work reaches the program");
	like(job($node, $name, 'state, last_tick, last_error'), qr/^failing\|\|\Q$host\E: .*division by zero/, "$name: and zk_jobs");

	foreach my $statement ('', 'SELECT 1')
	{
		like($call->(), qr/^working/, "$name: the tick is repeated");
		sql($node, "SELECT zk_lock_break('$name')");
		is($client->call($statement), 'error ZK001', "$name: a loss before " . ($statement || 'the end') . ' is an error');
		like(job($node, $name, 'last_tick, last_error'), qr/^\|\Q$host\E: ZK001: /, "$name: it is recorded, and the tick is not done");
	}

	sql($node, "SELECT zk_job_pause('$name')");
	is($call->(), 'paused', "$name: another outcome runs nothing");
	sql($node, "SELECT zk_job_resume('$name')");
	like($call->(), qr/^working/, "$name: a last attempt");
	is($client->call('SELECT 1'), 'done', "$name: it succeeds");
	is(job($node, $name, 'state, last_tick'), 'idle|' . tick(2), "$name: the tick is done");
	is($call->(), 'not due', "$name: and is not repeated");
	return;
}

foreach my $driver (qw(psycopg jdbc))
{
  SKIP:
	{
		my $missing = ZkDriver::missing($driver);
		skip $missing, 1 if $missing;
		run_scenes($driver);
	}
}

$node->stop;
done_testing();
