# A job that was just scheduled can be called on a server whose node has not received the schedule yet.

use strict;
use warnings;

use Test::More;
use ZkSchedules qw(job_server schedule_hourly run_due answer);
use ZkTest;

zookeeper_only('only a node of ZooKeeper answers a read from its own copy');

my $zk = coordinator(nodes => 3, tick => 2000, quorum_proxy => 1)->start;
my ($prompt, $lagging) = grep { $zk->mode($_) eq 'follower' } $zk->all;
my $node_a = job_server('a', $zk, hosts => $zk->hosts($prompt));
my $node_b = job_server('b', $zk, hosts => $zk->hosts($lagging));
my $caller = ZkTest::Session->new($node_b);

# On a slow machine, the call's second read can time out.
my ($jobs, $outcome);
poll_until(
	sub {
		my $job = 'job' . ++$jobs;
		$zk->isolate($lagging);
		answer($node_a, schedule_hourly($job));
		$caller->send(run_due($job, 'SELECT'));
		poll_until(sub { $caller->answered }, 0.5);
		$zk->rejoin($lagging);
		return ($outcome = $caller->wait) !~ /ZK003/;
	});
like($outcome, qr/^done/, 'the call finds the schedule');

$caller->quit;
$_->stop foreach $node_a, $node_b;
done_testing();
