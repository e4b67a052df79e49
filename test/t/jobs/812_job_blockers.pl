# What the person on call sees of a job that has not run: the holder of its lock, and what that waits for.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(wait_for_waiter);
use ZkManual qw(named_blocks);
use ZkSchedules qw(job_server schedule_hourly run_due job job_becomes);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk, conf => 'max_prepared_transactions = 1');
my $other = job_server('b', $zk);
my ($s, $runner, $middle) = map { ZkTest::Session->new($node) } 1 .. 3;
my $holder = ZkTest::Session->new($other);
my $monitor = ZkTest::Session->new($node);
$monitor->query('SET ROLE pg_monitor');
my %manual = named_blocks('doc/job-repair.md');

$s->query(join ';', (map { schedule_hourly($_) } qw(overdue failing idle paused foreign row)),
	run_due('failing', 'SELECT 1 / 0'), run_due('idle', 'SELECT'), q{SELECT zk_job_pause('paused')});
my $held = q{the job's lock is now held by};
my $named = qq{$held server "b", process } . $holder->backend;
my %addition = (overdue => $named, failing => "; $named", idle => '', paused => '');
my $columns = 'state, failures, last_error_at, last_error';
foreach my $name (sort keys %addition)
{
	my $before = job($node, $name, $columns);
	$holder->query("SELECT zk_lock_acquire('$name')");
	$runner->send("SELECT zk_xact_lock_acquire('$name')");
	nodes_become($zk, $name, 2) // die 'the waiter does not queue';
	is($monitor->query("SELECT $columns FROM zk_jobs WHERE name = '$name'"), $before . $addition{$name}, "$name: the row while the lock is held");
	like($monitor->query($manual{why}), qr/^$name\|$name\|.*\|b\|@{[ $holder->backend ]}\|zktest\|$/m, "$name: the manual's query names the holder");
	$holder->query('SELECT zk_lock_release_all()');
	$runner->wait;
	job_becomes($node, $name, $columns, $before);
}

$holder->query(q{SELECT zk_lock_acquire('overdue')});
is($s->query(<<'END'), "$held another client", 'a role that cannot read queues gets no name');
CREATE ROLE dashboard;
GRANT SELECT ON zk_jobs TO dashboard;
GRANT EXECUTE ON FUNCTION zk_jobs() TO dashboard;
SET ROLE dashboard;
SELECT last_error FROM zk_jobs WHERE name = 'overdue';
RESET ROLE
END
my $foreign = hold_lock($zk, 'foreign', 'elsewhere');
is(job($node, 'foreign', 'last_error'), "$held another client", 'a third-party holder is reported');
$foreign->release;

my ($idle_pid, $runner_pid, $middle_pid) = map { $_->backend } $s, $runner, $middle;

sub chain_becomes
{
	my ($pattern, $label) = @_;
	my $chain;
	poll_until(sub { (($chain) = $monitor->query($manual{why}) =~ /^row\|.*\|(.*)$/m) && $chain =~ $pattern });
	return like($chain, $pattern, $label);
}

$s->query('CREATE TABLE account AS SELECT 1 AS n; BEGIN; UPDATE account SET n = 2');
$runner->send(run_due('row', 'UPDATE account SET n = 3'));
chain_becomes(qr/^Process $runner_pid waits for ShareLock on transaction \d+; blocked by process $idle_pid\.$/, 'a job waits for a row');
is(job($node, 'row', 'last_error'), '', 'its own attempt is not reported as a holder');
$s->query(q{PREPARE TRANSACTION 'forgotten'});
chain_becomes(qr/^Process $runner_pid waits for [^;]*; blocked by a prepared transaction\.$/, 'a row of a prepared transaction');
$s->query(q{ROLLBACK PREPARED 'forgotten'});
like($runner->wait, qr/^done/m, 'the job continues');

$runner->query(q{SELECT zk_lock_acquire('row')});
$s->query('BEGIN; TABLE account');
$middle->send('TRUNCATE account');
wait_for_waiter($node) or die 'TRUNCATE does not wait';
$runner->send('TABLE account');
chain_becomes(qr/^Process $runner_pid waits for AccessShareLock .* process $middle_pid\. Process $middle_pid .* process $idle_pid\.$/,
	'a holder waits behind another waiter');
$s->query('COMMIT');
$_->wait foreach $middle, $runner;

$s->query('BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO account VALUES (1)');
$runner->send('BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY DEFERRABLE; TABLE account; COMMIT');
chain_becomes(qr/^Process $runner_pid waits for a safe snapshot; blocked by process $idle_pid\.$/, 'a holder waits for a snapshot');
$s->query('COMMIT');
$runner->wait;
chain_becomes(qr/^$/, 'an idle holder waits for nothing');

$_->quit foreach $s, $runner, $middle, $holder, $monitor;
$_->stop foreach $node, $other;
done_testing();
