# After a pause that the lease survives, the worker keeps its connection. Another node could be silent.
# After a longer pause, the lease lapses only once.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(sleep);
use ZkTest;

zookeeper_only('the chain of heartbeats');

# Without the tick, the lease lasts about 11 s of the 20. The library gives a connection up after 13 s.
my $zk = coordinator(nodes => 3, tick => 500, proxy => 1)->start;
my $node = zk_server('a', $zk, conf => "zklock.session_timeout = 20s\nzklock.server_tick_time = 0");
my ($holder, $observer) = map { ZkTest::Session->new($node) } 1, 2;
my $worker = worker_of($node);
my $used = $zk->node_of($worker);
my @others = grep { $_ != $used } $zk->all;

sub becomes
{
	my ($condition) = @_;
	return poll_until(sub { $observer->query("SELECT $condition FROM zk_session") eq 't' }) // die "never: $condition";
}

# A chain of heartbeats takes less than 7 s.
sub outlast_chain
{
	sleep 8;
	return becomes(q{lease_left > '10 s'});
}

# With this delay, a heartbeat is always unanswered when the pause begins.
$zk->proxy($used, 'delay_answers', 650);
$zk->proxy($_, 'freeze') foreach @others;
$holder->query(q{BEGIN; SELECT zk_xact_lock_acquire('x')});
my $before = $observer->query('SELECT connects, lapses FROM zk_session');
kill 'STOP', $worker;
$zk->proxy($used, 'delay_answers', 0);
sleep 7.5;
kill 'CONT', $worker;
outlast_chain();
is($observer->query('SELECT connects, lapses FROM zk_session'), $before, 'the worker keeps its connection and its lease');
is($holder->query('SELECT 1; COMMIT'), 1, 'the transaction commits');
$zk->proxy($_, 'pass') foreach @others;

my $lapses = $observer->query('SELECT lapses FROM zk_session');
$holder->query(q{SELECT zk_lock_acquire('x')});
kill 'STOP', $worker;
becomes(q{lease_left = '0'});
sleep 1;
kill 'CONT', $worker;
outlast_chain();
is($observer->query('SELECT lapses FROM zk_session'), $lapses + 1, 'a longer pause costs one lapse');
is($holder->query(q{SELECT zk_lock_is_held('x')}), 't', 'and no lock of an idle backend');

$_->quit foreach $holder, $observer;
$node->stop;
done_testing();
