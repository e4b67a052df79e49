# A local command in mode "retry" that has reached its end does not run again. The record of that commits with its work,
# and changes nothing else about the command. 346_local_chaos has random faults.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkSchedules qw(job_server run_due job);
use ZkTest;

my $zk = coordinator(tick => 2000, proxy => 1)->start;
my $node = job_server('a', $zk, conf => "wal_level = logical\nmax_wal_senders = 4\nautovacuum = off\n"
	  . "wal_retrieve_retry_interval = 200ms\nzklock.session_timeout = 6s");
sql($node, <<'END');
CREATE ROLE app LOGIN;
SELECT zk_grant('app', 'job');
CREATE TABLE entry (note text);
CREATE UNLOGGED TABLE cache (note text);
CREATE UNLOGGED TABLE audited (note text);
GRANT ALL ON entry, cache, audited TO app;
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO entry VALUES ('audit'); RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER audit AFTER INSERT ON audited INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION audit();
END
my $fee = q{INSERT INTO entry VALUES ('fee')};
my $records = q{FROM zk_fence WHERE resource LIKE 'zklock-job/%/finished'};
my ($admin, $app, $second_app);
my $jobs = 0;

sub connect_all
{
	$admin = ZkTest::Session->new($node);
	($app, $second_app) = map { ZkTest::Session->new($node, user => 'app') } 1, 2;
	return;
}

# Returns the name of a new job that has one open tick.
sub new_job
{
	my (@more) = @_;
	my $job = 'job' . ++$jobs;
	$admin->query('SELECT zk_job_schedule(' . join(', ', "'$job'", "'1 day'", 'first_at => now()', @more) . ')');
	return $job;
}

sub outcome { my ($printed) = @_; return $printed =~ /(?|ERROR:  (\w{5})|^([\w ]+)\|)/m ? $1 : $printed; }

# Repeats a call until it is not busy.
sub finish
{
	my ($job, $command) = @_;
	my $outcome;
	poll_until(sub { ($outcome = outcome($app->query(run_due($job, $command)))) ne 'busy' });
	return $outcome;
}

# Returns the notes in the table "entry", and removes them.
sub notes { return $admin->query(q{WITH gone AS (DELETE FROM entry RETURNING note) SELECT string_agg(note, ', ') FROM gone}); }

sub await_wait
{
	my ($session, $event) = @_;
	poll_until(sub { sql($node, 'SELECT wait_event FROM pg_stat_activity WHERE pid = ' . $session->backend) eq $event })
	  // die "no wait for $event";
	return;
}

# The checkpointer publishes the setting, and has reloaded before it starts the second checkpoint.
sub name_standby
{
	my ($name) = @_;
	$admin->query($_) foreach "ALTER SYSTEM SET synchronous_standby_names = '$name'", 'SELECT pg_reload_conf()', 'CHECKPOINT', 'CHECKPOINT';
	return;
}

# Cancels a call after its commit, or while it waits for an earlier one. A standby must be missing.
sub cancel_at_standby
{
	my ($job, $command) = @_;
	my $since = sql($node, 'SELECT clock_timestamp()');
	$app->send(run_due($job, $command));
	$node->poll_query_until('postgres', <<"END") or die 'the call neither waits nor ends';
SELECT wait_event = 'SyncRep' OR (state = 'idle' AND query_start > '$since') FROM pg_stat_activity WHERE pid = @{[ $app->backend ]}
END
	$admin->query('SELECT pg_cancel_backend(' . $app->backend . ')');
	return outcome($app->wait);
}

# Lets the command commit while the coordinator hears nothing, and then stops the server as a crash does.
sub crash_after_commit
{
	my ($job, $standby) = @_;
	$admin->query('SELECT pg_advisory_lock(1)');
	$app->send(run_due($job, "$fee; CALL gate()"));
	await_wait($app, 'advisory');
	$zk->proxy(1, 'freeze');
	$admin->query('SELECT pg_advisory_unlock(1)');
	poll_until(sub { sql($standby // $node, 'SELECT count(*) FROM entry') }) // die 'the command does not commit';
	$node->stop('immediate');
	$_->kill_client foreach $admin, $app, $second_app;
	$zk->proxy(1, $_) foreach qw(cut pass);
	return;
}

connect_all();

subtest 'the record shares the last transaction' => sub {
	foreach my $case ([ 'entry', $fee ], [ 'entry', "$fee; COMMIT" ], [ 'entry', "COMMIT; $fee; SET TRANSACTION READ ONLY" ],
		[ 'entry', "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; $fee" ], [ 'cache', q{INSERT INTO cache VALUES ('fee')} ])
	{
		my ($table, $command) = @$case;
		is(finish(new_job(), $command) . $admin->query("SELECT count(*) $records AND xmin = (SELECT xmin FROM $table)"), 'done1', $command);
		$admin->query("DELETE FROM $table");
	}
	my $before = $admin->query("SELECT count(*) $records");
	is(finish(new_job(q{mode => 'no retry'}), 'SELECT') . $admin->query("SELECT count(*) $records"), "done$before", 'mode "no retry" has none');
};

subtest 'it does not change the command' => sub {
	my $show = sub { return "INSERT INTO entry VALUES (current_setting('$_[0]'))" };
	$app->query($_) foreach 'SET default_transaction_isolation = serializable', 'SET synchronous_commit = remote_apply';
	is(finish(new_job(), join '; ', map { $show->($_) } qw(transaction_isolation synchronous_commit)) . ': ' . notes(),
		'done: serializable, remote_apply', "it has the session's settings");
	is(finish(new_job(), 'SET TRANSACTION READ ONLY, DEFERRABLE; TABLE entry'), 'done', 'it can be a deferrable report');

	my $job = new_job();
	$second_app->query('BEGIN ISOLATION LEVEL REPEATABLE READ');
	my $snapshot = $second_app->query('SELECT pg_export_snapshot()');
	is(finish($job, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '$snapshot'; $fee") . ': ' . notes(),
		'done: fee', 'it can import a snapshot that is older than the record');
	$second_app->query('COMMIT');

	$job = new_job();
	$admin->query('SELECT pg_advisory_lock(1)');
	$app->send(run_due($job, 'INSERT INTO entry SELECT count(*) FROM cache; CALL gate()'));
	await_wait($app, 'advisory');
	$second_app->query($_) foreach 'SET default_transaction_isolation = serializable', q{INSERT INTO cache VALUES ('new')};
	is(outcome($second_app->query(run_due(new_job(), 'INSERT INTO audited SELECT WHERE false; SELECT txid_current()'))), 'done', 'a short job runs beside a long one');
	is($admin->query(q{SELECT count(*) FROM pg_locks WHERE mode = 'SIReadLock' AND relation::regclass::text LIKE 'zk_fence%'}), 0,
		'without a predicate lock on zk_fence');
	$admin->query('SELECT pg_advisory_unlock(1)');
	is(outcome($app->wait) . ': ' . notes(), 'done: 0', 'so the long one passes in SERIALIZABLE');

	$app->query('SET default_transaction_read_only = on');
	is(finish(new_job(), 'TABLE entry') . ', ' . finish(new_job(), $fee), 'done, 25006', 'a read-only session stays so');
	$_->query('RESET ALL') foreach $app, $second_app;
};

subtest 'a standby is away' => sub {
	my @jobs = map { new_job() } 1 .. 7;
	$admin->query("SELECT zk_job_set_retry('$jobs[5]', NULL, 1)");
	name_standby('absent');
	is(finish($jobs[0], 'TABLE pg_stat_replication'), 'done', 'a job that only reads does not wait');
	is(finish($jobs[1], q{INSERT INTO cache VALUES ('fast')}), 'done', 'nor does one that writes an unlogged table');
	is(cancel_at_standby($jobs[2], q{INSERT INTO audited VALUES ('slow')}), '55000', 'unless a deferred trigger writes another one');
	is(join(', ', map { cancel_at_standby($jobs[3], $fee) } 1, 2), '55000, 57014', 'a retry waits for the commit of the former attempt');
	is(job($node, $jobs[3], 'last_tick'), '', 'and the tick is not done meanwhile');
	cancel_at_standby($jobs[4], "$fee; COMMIT");
	cancel_at_standby($jobs[5], $fee);

	# This former attempt stays in its commit, so its record is not visible yet.
	$app->send(run_due($jobs[6], $fee));
	await_wait($app, 'SyncRep');
	kill 'STOP', $app->backend;
	name_standby('');
	expire_session($zk, 'a');
	wait_for_loss($node, $jobs[6]);
	wait_for_lease($node);
	poll_until(
		sub {
			$second_app->send(run_due($jobs[6], $fee));
			my $waits;
			poll_until(sub { $second_app->answered || ($waits = sql($node, q{SELECT count(*) FROM pg_locks WHERE NOT granted})) });
			return $waits || outcome($second_app->wait) ne 'busy';
		});
	kill 'CONT', $app->backend;
	$app->wait;
	like(outcome($second_app->wait), qr/^(?:done|not due)$/, 'a successor waits for a commit that is in progress, and either records the tick');

	is(finish($_, $fee), 'done', "the tick of $_ is then recorded") foreach @jobs[ 2 .. 4 ];
	is(job($node, $jobs[6], 'last_tick IS NOT NULL'), 't', "as is that of $jobs[6]");
	is($admin->query("SELECT zk_job_reopen('$jobs[5]', '-infinity', 'infinity')") . finish($jobs[5], $fee) . job($node, $jobs[5], 'lost_ticks'),
		'1done0', 'so is one that was given up and reopened');
	is(notes(), 'audit, fee, fee, fee, fee', 'none has run again');
};

subtest 'a record from another coordinator has the token of this attempt' => sub {
	my $job = new_job();
	my $row = "'zklock-job/' || left(encode(sha256('$job'), 'hex'), 32) || '/finished'";
	$admin->query($_) foreach 'BEGIN', 'LOCK zk_fence';
	$app->send(run_due($job, 'SELECT 1 / 0'));
	await_wait($app, 'relation');
	$admin->query($_) foreach "INSERT INTO zk_fence SELECT $row, token, now(), 'a copy' FROM zk_locks WHERE name = '$job'", 'COMMIT';
	is(outcome($app->wait), '22012', 'the attempt fails');
	is(finish($job, $fee) . ': ' . notes(), 'done: fee', 'and its successor does the work');
};

subtest 'a database that is published' => sub {
	sql($node, "CREATE DATABASE $_") foreach qw(older subscriber);
	sql($node, 'CREATE TABLE entry (note text)', $_) foreach qw(older subscriber);
	sql($node, $_, 'older')
	  foreach 'CREATE PUBLICATION everything FOR ALL TABLES', q{SELECT pg_create_logical_replication_slot('everything', 'pgoutput')};
	my $publisher = $node->connstr('older') =~ s/'//gr;
	sql($node, "CREATE SUBSCRIPTION everything CONNECTION '$publisher' PUBLICATION everything WITH (create_slot = false, copy_data = false)", 'subscriber');
	my $older = ZkTest::Session->new($node, database => 'older');
	my $run = sub { return outcome($older->query(run_due(new_job(), $fee))) . $older->query('SELECT count(*) FROM zk_fence') };
	my $arrive = sub { my ($count) = @_; return defined poll_until(sub { sql($node, 'SELECT count(*) FROM entry', 'subscriber') == $count }) };

	$older->query(q{CREATE EXTENSION zklock VERSION '1.16'});
	is($run->(), 'done0', 'no job writes the row before the update');
	ok($arrive->(1), 'so a subscriber without the extension follows');
	like($older->query('ALTER EXTENSION zklock UPDATE'), qr/WARNING: .* zk_fence is published.*\nDETAIL: .*: everything\.\nHINT: /, 'the update warns');
	my $since = -s $node->logfile;
	is($run->(), 'done1', 'a job then writes it');
	ok(defined poll_until(sub { log_since($node, $since) =~ /target relation "public.zk_fence" does not exist/ }), 'which stops that subscriber');
	sql($node, 'CREATE EXTENSION zklock', 'subscriber');
	ok($arrive->(2), 'until it has the extension');
	sql($node, 'DROP SUBSCRIPTION everything', 'subscriber');
	$older->quit;
};

subtest 'a crash after the commit' => sub {
	my $job = new_job();
	crash_after_commit($job);
	$node->start;
	wait_for_lease($node);
	connect_all();
	is(finish($job, $fee) . ': ' . notes(), 'done: fee', 'the work is not repeated');
};

subtest 'a failover after the commit' => sub {
	$node->backup('copy');
	my $standby = PostgreSQL::Test::Cluster->new('standby');
	$standby->init_from_backup($node, 'copy', has_streaming => 1);
	$standby->append_conf('postgresql.conf', "zklock.server_name = 'standby'");
	$standby->start;
	my $job = new_job();
	crash_after_commit($job, $standby);
	$standby->promote;
	$node = $standby;
	wait_for_lease($node);
	connect_all();
	is(finish($job, $fee) . ': ' . notes(), 'done: fee', 'the promoted standby does not repeat it');
	$admin->query("SELECT zk_job_add_tick('$job')");
	is(finish($job, $fee) . ': ' . notes(), 'done: fee', 'and runs the next tick');
};

$_->quit foreach $admin, $app, $second_app;
$node->stop;
done_testing();
