# The history has each attempt that is stopped from outside: by its timeout, zk_lock_break, a cancel or a lost lease.
# That includes commands during whose error the guard leaves a cancel pending, and clients.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(wait_for_waiter);
use ZkRun;
use ZkSchedules qw(job_server schedule_hourly run_due job job_becomes runs);
use ZkTest;

my $zk = coordinator(tick => 2000, proxy => 1)->start;
my $node_a = job_server('a', $zk);
my $node_b = job_server('b', $zk, hosts => $zk->direct_hosts(1));
my ($s, $gate) = map { ZkTest::Session->new($node_a) } 1, 2;
my $observer = ZkTest::Session->new($node_b);
sql($node_a, <<'END');
CREATE TABLE item (id int PRIMARY KEY);
INSERT INTO item VALUES (1);
CREATE FUNCTION at_gate() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN CALL public.gate(); RETURN NULL; END $$;
CREATE TABLE old_item (LIKE item INCLUDING ALL);
CREATE TRIGGER at_gate AFTER INSERT ON old_item EXECUTE FUNCTION at_gate()
END
$gate->query('SELECT pg_advisory_lock(1)');

my %commands = (
	plain => 'CALL gate()',
	handler => 'DO $$ BEGIN CALL gate(); EXCEPTION WHEN unique_violation THEN NULL; END $$',
	batch => q{CALL zk_batch_move('item', 'true', NULL, NULL, 'old_item')});

# The newest entry of a job.
sub newest { my ($name) = @_; return (split /\n/, runs($node_b, $name, 'outcome, error'))[0]; }

sub break_lock { my ($name) = @_; return $observer->query("SELECT zk_lock_break('$name')"); }
sub cancel { return $gate->query('SELECT pg_cancel_backend(' . $s->backend . ')'); }

foreach my $kind (sort keys %commands)
{
	$s->query(schedule_hourly("$kind-timeout", q{timeout => '0.5 s'}));
	like($s->query(run_due("$kind-timeout", $commands{$kind})), qr/ERROR:  ZK001/, "$kind: the timeout ends the call");
	like(newest("$kind-timeout"), qr/^failed\|ZK001: .*timeout/, "$kind: the history has the timeout");

	foreach my $case ([ 'break', \&break_lock, 'ZK001' ], [ 'cancel', \&cancel, '57014' ])
	{
		my ($ending, $end, $code) = @$case;
		$s->query(schedule_hourly("$kind-$ending"));
		$s->send(run_due("$kind-$ending", $commands{$kind}));
		wait_for_waiter($node_a);
		$end->("$kind-$ending");
		like($s->wait, qr/ERROR:  $code/, "$kind: a $ending ends the call");
		like(newest("$kind-$ending"), qr/^failed\|$code/, "$kind: the history has the $ending");
	}
}

# Clients
$s->query(schedule_hourly('client') . q{; SELECT zk_job_begin('client')});
break_lock('client');
like(newest('client'), qr/^lost\|/, 'a client whose lock is broken is lost');
like($s->query(q{SELECT zk_job_end('client')}), qr/ERROR:  ZK001/, 'its end fails');
like(newest('client'), qr/^failed\|ZK001/, 'and adds the reason');

$s->query(schedule_hourly('program'));
my $program = ZkRun->start($node_a, qw(--job program -- sh -c), 'echo started; exec sleep 600');
$program->await('stdout', qr/(started)/);
break_lock('program');
isnt($program->status, 0, 'zklock-run ends its command after a break');
like(newest('program'), qr/^(?:failed\|.*ZK001|lost\|)/, 'the history has that attempt');

# A cancel arrives while the backend waits for the reply to the write that starts its attempt. A slow machine can
# miss that moment, and tries again.
my $count = 0;
poll_until(
	sub {
		my $name = 'start' . ++$count;
		$s->query(schedule_hourly($name));
		$zk->proxy(1, 'delay_answers', 150);
		$s->send(run_due($name, 'CALL gate()'));
		my $has_started = "SELECT running_tick IS NOT NULL FROM zk_jobs WHERE name = '$name'";
		for (my $until = time + 10; time < $until && !$s->answered;)
		{
			last if $observer->query($has_started) eq 't';
		}
		cancel();
		$zk->proxy(1, 'delay_answers', 0);
		$s->wait;
		return job($node_b, $name, 'last_duration IS NOT NULL') eq 't' && log_since($node_a, 0) !~ /job "$name": tick/;
	}) or fail('a cancel meets the start');
like(newest("start$count"), qr/^failed\|57014/, 'the history has an attempt that is canceled during its start');

# Without a lease there is no report.
$_->quit foreach $s, $gate;
$node_a->append_conf('postgresql.conf', 'zklock.session_timeout = 4s');
$node_a->restart;
wait_for_lease($node_a);
($s, $gate) = map { ZkTest::Session->new($node_a) } 1, 2;
$gate->query('SELECT pg_advisory_lock(1)');
$s->query(schedule_hourly('lease'));
$s->send(run_due('lease', $commands{handler}));
wait_for_waiter($node_a);
$zk->proxy(1, 'freeze');
like($s->wait, qr/ERROR:  ZK001/, 'a lost lease ends the call');
job_becomes($node_b, 'lease', 'state', 'failing');
is(newest('lease'), 'lost|', 'the history has that attempt');
$zk->proxy(1, 'pass');
$observer->query(run_due('lease', 'SELECT'));
is(runs($node_b, 'lease', 'outcome, error'), "done|\nlost|", 'and keeps it');

# The tick is finished, and the report never comes.
$observer->query(schedule_hourly('unreported'));
sql($node_b, q{SELECT zk_job_begin('unreported')});
job_becomes($node_b, 'unreported', 'state', 'failing');
$observer->query(q{SELECT zk_tick_reset('unreported', next_tick) FROM zk_jobs WHERE name = 'unreported'});
is($observer->query(run_due('unreported', 'SELECT')), 'not due|', 'a call finds the tick done');
like(newest('unreported'), qr/^done\|no report has arrived/, 'the entry has a remark');
$observer->query(q{SELECT zk_job_add_tick('unreported')});
$observer->query(run_due('unreported', 'SELECT'));
like(runs($node_b, 'unreported', 'outcome, error'), qr/\Adone\|\ndone\|no report has arrived/, 'and keeps it');

$_->quit foreach $s, $gate, $observer;
$_->stop foreach $node_a, $node_b;
done_testing();
