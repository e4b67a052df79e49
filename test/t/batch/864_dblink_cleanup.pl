# A failed attempt closes the dblink connections that its command has opened, and no others.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkBatchRig qw(start_rig stop_rig caller_session run tables await_hold remote_transactions);
use ZkSchedules qw(schedule_hourly run_due);
use ZkTest;

start_rig();
tables(live => 'CREATE TABLE log (what text)', here => 'CREATE TABLE fresh (id int)');

# dblink_connect_u runs as its owner.
run('here', 'GRANT EXECUTE ON FUNCTION links.dblink_connect_u(text) TO batch');
run('here', q{CREATE USER MAPPING FOR CURRENT_USER SERVER archive OPTIONS (user 'batch', password 'secret')});

my $session = caller_session();
run($session, 'SET search_path = app, links, public');
my $jobs = 0;

sub start_job
{
	my ($body) = @_;
	my $job = 'job' . ++$jobs;
	run('here', "SELECT zk_job_schedule('$job', '1 day', first_at => now())");
	$session->send("CALL zk_job_run_due('$job', 'DO \$\$ BEGIN @{[ $body =~ s/'/''/gr ]}; END \$\$')");
	return $job;
}

sub attempt { my ($body) = @_; start_job($body); return $session->wait; }
sub connections { return run($session, 'SELECT array_to_string(ARRAY(SELECT unnest(dblink_get_connections()) ORDER BY 1), \' \')'); }
sub has_unnamed { return $session->query(q{SELECT dblink_exec('SET a.b = 1')}) eq 'SET' ? 'yes' : 'no'; }

like(attempt('PERFORM 1 / 0'), qr/22012/, 'an attempt fails in a session without dblink');
like(attempt(q{PERFORM dblink_connect('first', 'live'), dblink_connect('live'); PERFORM 1 / 0}), qr/22012/, 'an attempt that has loaded dblink keeps its error');
is(connections() . has_unnamed(), 'no', 'its connections are closed, also the unnamed one');

like(attempt(q{PERFORM dblink_connect('kept', 'live'), dblink_connect('live'); BEGIN PERFORM 1 / 0; EXCEPTION WHEN OTHERS THEN END}), qr/^done/, 'a success');
is(connections() . ' ' . has_unnamed(), 'kept yes', 'closes none, and neither does a caught error');

run('here', 'SELECT pg_advisory_lock(1)');
my $job = start_job(q{PERFORM dblink_connect('mine', 'live'); COMMIT; PERFORM dblink_exec('mine', 'BEGIN; INSERT INTO log VALUES (1)'), pg_advisory_xact_lock(1)});
await_hold('here');
is(remote_transactions(), 1, 'a command has a remote transaction');
run('here', "SELECT zk_lock_break('$job'), pg_advisory_unlock(1)");
like($session->wait, qr/ERROR:  ZK001/, 'and loses its lock');
ok(poll_until(sub { remote_transactions() == 0 }), 'the transaction ends');
is(connections() . ' ' . has_unnamed(), 'kept yes', 'older connections stay');

like(attempt(q{PERFORM dblink_connect('live'); PERFORM dblink_disconnect(); PERFORM 1 / 0}), qr/ERROR:  22012/, 'a command that has disconnected keeps its error');

# Runs a command that fails in the end. Returns what has become of the caller's unnamed connection.
sub unnamed_after
{
	my ($command) = @_;
	my $name = 'job' . ++$jobs;
	run('here', schedule_hourly($name));
	$session->query(q{SELECT dblink_connect('live'), dblink_exec('SET application_name = kept')});
	like($session->query(run_due($name, "$command; SELECT 1 / 0")), qr/ERROR:  (?:22012|08001)/, "it fails: $command");
	my $answer = $session->query(q{SELECT * FROM dblink('SHOW application_name') AS (name text)});
	return $answer =~ /ERROR:  08003/ ? 'closed' : $answer;
}

is(unnamed_after($_), 'kept', "the caller's connection stays: $_") foreach
  q{SELECT dblink_connect('archive') FROM fresh},
  q{SELECT CASE WHEN random() < 0 THEN dblink_connect_u('archive') END},
  q{SELECT dblink_exec('SET a.b = 1')},
  q{EXPLAIN SELECT dblink_connect('archive')},
  q{SELECT dblink_connect((SELECT NULL WHERE random() < 2))},
  q{SELECT dblink_connect_u('no_option=1')};
is(unnamed_after($_), 'closed', "the command's connection is closed: $_") foreach
  q{SELECT dblink_connect('archive')},
  q{SELECT * FROM dblink_connect_u('archive')},
  q{DO $$ DECLARE result text := dblink_connect('archive'); BEGIN END $$};

$session->quit;
stop_rig();
done_testing();
