# Batches that users write: the unsafe move warns, and a failed attempt closes its dblink connections.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkBatchRig qw(start_rig stop_rig caller_session run tables await_hold remote_transactions);
use ZkTest;

start_rig();
my $item = 'CREATE TABLE item (id int, at timestamptz)';
tables(live => "$item; CREATE TABLE history (LIKE item); CREATE TABLE log (what text)", archive => $item,
	here => "$item; CREATE TABLE wider (note text, at timestamptz, id int); CREATE TABLE log (id int)");
run('here', <<'END');
CREATE SCHEMA src AUTHORIZATION batch;
CREATE SCHEMA dst AUTHORIZATION batch;
SET ROLE batch;
IMPORT FOREIGN SCHEMA app FROM SERVER live INTO src;
IMPORT FOREIGN SCHEMA app FROM SERVER archive INTO dst;
RESET ROLE
END

sub warnings
{
	my ($statements) = @_;
	my $session = caller_session();
	my $answer = run($session, "SELECT zk_lock_acquire('own'); $statements");
	$session->quit;
	return join ' ', $answer =~ /WARNING:  01000: moving rows from (\S+ to \S+) in one transaction.*\nDETAIL:.*\nHINT:  Use zk_batch_move/g;
}

my $move = 'WITH m AS (DELETE FROM src.item RETURNING *) INSERT INTO dst.item TABLE m';
is(warnings($_->[0]), $_->[1], $_->[0]) foreach
  [ $move, 'src.item to dst.item' ],
  [ "$move; $move", 'src.item to dst.item' ],
  [ "$move; " . $move =~ s/src.item/src.history/r, 'src.item to dst.item src.history to dst.item' ],
  [ 'BEGIN; INSERT INTO wider SELECT NULL, at, id FROM src.item; DELETE FROM src.item WHERE random() < 2; COMMIT', 'src.item to app.wider' ],
  [ 'BEGIN; MERGE INTO item USING src.item s ON false WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.at); DELETE FROM src.item; COMMIT', 'src.item to app.item' ],
  [ 'BEGIN; DELETE FROM src.item; MERGE INTO item USING log ON true WHEN NOT MATCHED THEN INSERT VALUES (1); COMMIT', '' ],
  [ 'INSERT INTO dst.item TABLE src.item; DELETE FROM src.item', '' ],
  [ 'BEGIN; DELETE FROM src.item; ROLLBACK; INSERT INTO item DEFAULT VALUES', '' ],
  [ 'BEGIN; DELETE FROM src.item; INSERT INTO log VALUES (1); COMMIT', '' ],
  [ 'BEGIN; DELETE FROM src.item; INSERT INTO src.history TABLE item; COMMIT', '' ],
  [ 'BEGIN; DELETE FROM src.item; CREATE TEMP TABLE t (LIKE item); INSERT INTO t TABLE item; COMMIT', '' ],
  [ 'BEGIN; CREATE TABLE src.gone (LIKE item); INSERT INTO src.gone TABLE item; DROP TABLE src.gone; DELETE FROM src.item; COMMIT', '' ],
  [ $move =~ s/src.item/item/r, '' ],
  [ "EXPLAIN $move", '' ],
  [ "SELECT zk_lock_release_all(); $move", '' ];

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

$session->quit;
stop_rig();
done_testing();
