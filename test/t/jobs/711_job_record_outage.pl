# An outage that the lease survives does not cost a tick, although it lasts longer than a query may.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(sleep);
use ZkJobs qw(wait_for_waiter);
use ZkSchedules qw(job_server tick schedule_hourly run_due);
use ZkTest;

my $zk = coordinator(tick => 2000, proxy => 1)->start;
my $node = job_server('a', $zk);
my ($s, $gate) = map { ZkTest::Session->new($node) } 1, 2;
my $t2 = tick(2);

# Returns the answer to a statement that the code starts while the coordinator is silent.
sub through_outage
{
	my ($start) = @_;
	$zk->proxy(1, 'freeze');
	$start->();
	sleep 2.5;
	$zk->proxy(1, 'pass');
	return $s->wait;
}

$s->query(schedule_hourly('due'));
$gate->query('SELECT pg_advisory_lock(1)');
$s->send(run_due('due', 'CALL gate()'));
wait_for_waiter($node);
like(through_outage(sub { $gate->query('SELECT pg_advisory_unlock(1)') }), qr/^done\|\Q$t2\E\z/m, 'zk_job_run_due records its tick');
like($s->query(run_due('due', 'SELECT')), qr/^not due/, 'which does not run again');

$s->query(schedule_hourly('client') . q{; SELECT zk_job_begin('client')});
is(through_outage(sub { $s->send(q{SELECT zk_job_end('client')}) }), '', 'so does zk_job_end');
is($s->query(q{SELECT zk_tick_last('client')}), $t2, 'the tick is done');

$s->query("SELECT zk_tick_claim('plain', '$t2', retry => true)");
is(through_outage(sub { $s->send(q{SELECT zk_tick_done('plain')}) }), 't', 'and zk_tick_done');

# Without a retry, a claim that is recorded but not reported would lose its tick.
$s->query(q{SELECT zk_lock_acquire('once')});
like(through_outage(sub { $s->send("SELECT zk_tick_claim('once', '$t2', retry => false)") }), qr/^\d+$/, 'a holder waits for its claim');

$zk->proxy(1, 'freeze');
like($s->query(q{SELECT zk_tick_last('plain')}), qr/ERROR:  ZK003: .* within 2000 ms/, 'other queries keep their limit');
$zk->proxy(1, 'pass');

# Four queries are sent at a time, so the last ones wait longer than the limit for an answer.
my @askers = map { ZkTest::Session->new($node) } 1 .. 40;
$zk->proxy(1, 'delay', 150);
$_->send(q{SELECT zk_tick_last('unknown')}) foreach @askers;
is(join('', map { $_->wait } @askers), '', 'the limit does not count the wait behind other queries');
$zk->proxy(1, 'delay', 0);

$_->quit foreach $s, $gate, @askers;
$node->stop;
done_testing();
