# An attempt of zk_job_run_remote is interrupted, or one of its ends is frozen. The target's statement ends,
# nothing commits without the lock, and another server does the tick once. No setting is needed for that.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkPooler qw(has_pgbouncer);
use ZkRemote qw(start_remote_rig target_kinds add_pooler new_job run_remote outcome notes backend_with);
use ZkSchedules qw(job);
use ZkTest;

my ($target, $pg1, $pg2) = start_remote_rig('zklock.session_timeout = 8s', "wal_level = replica\nmax_wal_senders = 2\nautovacuum = off");
my ($app, $second_app) = map { ZkTest::Session->new($_, user => 'app') } $pg1, $pg2;
my ($kind) = target_kinds();
my $write = q{INSERT INTO entry VALUES ('first')};
my $gate = ZkTest::Session->new($target, database => $kind);
my $wait = 'SELECT pg_advisory_xact_lock_shared(1)';

sql($target, <<"END", $kind);
SET ROLE clerk;
CREATE TABLE checked ();
CREATE FUNCTION wait_later() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN EXECUTE ''$wait''; RETURN NULL; END';
CREATE CONSTRAINT TRIGGER later AFTER INSERT ON checked INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait_later();
END

# Starts a new job on pg1, and returns its name and the target's backend when the command waits at the gate.
sub start_at_gate
{
	my ($command, $server, @schedule) = @_;
	my $job = new_job(@schedule);
	$gate->query('SELECT pg_advisory_lock(1)');
	$app->send(run_remote($job, "$write; $command", $server));
	return ($job, backend_with(q{wait_event = 'advisory'}));
}

sub open_gate { return $gate->query('SELECT pg_advisory_unlock_all()'); }

sub check_takeover
{
	my ($job, $server, $name) = @_;
	my $call = run_remote($job, q{INSERT INTO entry VALUES ('second')}, $server);
	poll_until(sub { outcome($second_app->query($call)) =~ /^(?:done|not due)$/ });
	return is(notes($kind), 'second', "$name: only the other server's work commits");
}

my @servers = ($kind);
if (has_pgbouncer())
{
	add_pooler('pooled', $kind, 'default_pool_size = 1');
	push @servers, 'pooled';
}

# Each has the expected SQLSTATE, what interrupts the job, and arguments for its schedule.
my %interruptions = (
	'a broken lock' => [ 'ZK001', sub { sql($pg2, "SELECT zk_lock_break('$_[0]')") } ],
	'a cancel' => [ '57014', sub { sql($pg1, 'SELECT pg_cancel_backend(' . $app->backend . ')') } ],
	'a timeout' => [ 'ZK001', sub { return }, q{timeout => '3 s'} ]);
my %commands = (
	'a statement' => $wait,
	'a statement after RESET ALL' => "RESET ALL; $wait",
	'a deferred trigger' => 'INSERT INTO checked DEFAULT VALUES');

foreach my $server (@servers)
{
	foreach my $case ((map { [ $_, 'a statement' ] } sort keys %interruptions), map { [ 'a broken lock', $_ ] } grep { $_ ne 'a statement' } sort keys %commands)
	{
		my ($code, $interrupt, @schedule) = @{ $interruptions{ $case->[0] } };
		my $name = "$server: $case->[0] during $case->[1]";
		my ($job) = start_at_gate($commands{ $case->[1] }, $server, @schedule);
		$interrupt->($job);
		is(outcome($app->wait), $code, "$name fails the call");
		answer_becomes($target, q{SELECT count(*) FROM pg_stat_activity WHERE usename = 'clerk' AND state <> 'idle'}, 0, "$name ends it in the target");
		open_gate();
		check_takeover($job, $server, $name);
	}
}

SKIP:
{
	skip 'no pgbouncer', 2 unless has_pgbouncer();
	my $state = q{concat_ws(' ', current_user, current_setting('idle_in_transaction_session_timeout'), current_setting('tcp_keepalives_idle'))};
	my $show = "SELECT state FROM dblink('pooled', \$\$SELECT $state\$\$) t (state text)";
	my $before = $app->query($show);
	is(join(' ', map { outcome($app->query(run_remote(new_job(), 'CREATE TEMPORARY TABLE scratch (); SET ROLE nobody', 'pooled'))) } 1, 2), 'done done',
		'a pooled session keeps no temporary table');
	is($app->query($show), $before, 'nor the role or a setting of zklock');
}

subtest 'the caller freezes' => sub {
	my ($job) = start_at_gate("RESET ALL; $wait", $kind);
	my @frozen = ($app->backend, worker_of($pg1));
	kill 'STOP', @frozen;
	open_gate();
	check_takeover($job, $kind, 'the target gives the transaction up');
	kill 'CONT', @frozen;
	like($app->wait, qr/ERROR/, 'the late call fails');
	is(notes($kind), '', 'and commits nothing');
	wait_for_lease($pg1);
};

subtest 'the lock is lost just before the commit' => sub {
	my ($job, $backend) = start_at_gate($wait, $kind);
	kill 'STOP', $app->backend;
	open_gate();
	backend_with("pid = $backend AND state = 'idle in transaction'");
	sql($pg2, "SELECT zk_lock_break('$job')");
	answer_becomes($pg1, "SELECT count(*) FROM zk_locks WHERE name = '$job' AND state = 'held'", 0, 'the worker knows of the loss');
	kill 'CONT', $app->backend;
	is(outcome($app->wait), 'ZK001', 'the call fails');
	check_takeover($job, $kind, 'the finished command');
};

subtest 'the target freezes' => sub {
	my ($job, $backend) = start_at_gate($wait, $kind, q{timeout => '3 s'});
	my @frozen = ($backend, postmaster_of($target));
	kill 'STOP', @frozen;
	is(outcome($app->wait), 'ZK001', 'the timeout ends the call, although the request to cancel gets no answer');
	kill 'CONT', @frozen;
	open_gate();
	check_takeover($job, $kind, 'the thawed target');
};

subtest 'a command outlasts the session timeout' => sub {
	sql($target, q{ALTER ROLE clerk SET idle_in_transaction_session_timeout = '1ms'});
	is(outcome($app->query(run_remote(new_job(), "$write; SELECT pg_sleep(10)", $kind))) . ', ' . notes($kind), 'done, first', 'it commits');
	sql($target, 'ALTER ROLE clerk RESET ALL');
	$app->query(run_remote(new_job(), q{INSERT INTO entry SELECT current_setting(name) FROM unnest('{tcp_keepalives_idle, tcp_user_timeout}'::text[]) name}, $kind));
	is(notes($kind), '10, 100000', 'TCP watches the caller meanwhile');
};

subtest 'the commit waits for a synchronous standby' => sub {
	my $name_standby = sub {
		sql($target, "ALTER SYSTEM SET synchronous_standby_names = '$_[0]'");
		$target->reload;
		sql($target, 'CHECKPOINT') foreach 1, 2;    # The checkpointer publishes the setting.
	};
	my $job = new_job();
	$name_standby->('absent');
	$app->send(run_remote($job, $write, $kind));
	my $backend = backend_with(q{wait_event = 'SyncRep'});
	sql($pg2, "SELECT zk_lock_break('$job')");
	like($app->wait, qr/ERROR:  ZK001: .*commit of tick/s, 'a loss fails the call');
	like(job($pg2, $job, 'last_error'), qr/the target may have committed the tick/, 'zk_jobs says that the tick is in doubt');
	is(sql($target, "SELECT wait_event FROM pg_stat_activity WHERE pid = $backend"), 'SyncRep', 'the target goes on waiting');
	$name_standby->('');
	answer_becomes($second_app, run_remote($job, $write, $kind), 'not due|', 'afterwards, the tick is done');
	is(notes($kind), 'first', 'once');
};

$_->quit foreach $app, $second_app, $gate;
$_->stop foreach $pg1, $pg2, $target;
done_testing();
