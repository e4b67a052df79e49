# A caught error can abort or replace the remote transaction that has the tick or the token. Nothing
# then commits in its place. Only older versions of postgres_fdw, such as that of 15.17, replace it;
# newer ones raise 08000 themselves.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(start_ledger link_ledger call_job wait_for_waiter);
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 40s');
my $ledger = start_ledger(<<'END');
CREATE TABLE entry (job text);
CREATE VIEW hangup AS SELECT pg_terminate_backend(pg_backend_pid()) AS gone FROM pg_sleep(0);
CREATE VIEW failing AS SELECT 1 / (pg_backend_pid() * 0) AS n;
END
link_ledger($node, $ledger);
sql($node, <<'END');
CREATE SEQUENCE runs;
CREATE ROLE stranger;

-- The first read ends the connection, and the second makes postgres_fdw discard it.
CREATE FUNCTION hang_up() RETURNS int LANGUAGE plpgsql AS $$
BEGIN
	FOR i IN 1..2 LOOP
		BEGIN
			PERFORM gone FROM ledger.hangup;
		EXCEPTION WHEN OTHERS THEN NULL;
		END;
	END LOOP;
	RETURN 0;
END $$;
CREATE FUNCTION fail_fetch() RETURNS int LANGUAGE plpgsql AS $$
DECLARE
	rows CURSOR FOR SELECT n FROM ledger.failing;
	n int;
BEGIN
	OPEN rows;
	BEGIN
		FETCH rows INTO n;
	EXCEPTION WHEN division_by_zero THEN NULL;
	END;
	RETURN 0;
END $$;
CREATE FUNCTION fail_query() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM n FROM ledger.failing;
EXCEPTION WHEN division_by_zero THEN NULL;
END $$;
CREATE FUNCTION add(job text) RETURNS int LANGUAGE sql AS 'INSERT INTO ledger.entry VALUES (job) RETURNING 0';
CREATE FUNCTION hang_up_late() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM hang_up(), add(TG_ARGV[0]); RETURN NULL; END';
CREATE TABLE queue (n int);
CREATE CONSTRAINT TRIGGER late AFTER INSERT ON queue INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION hang_up_late('r');
END
my ($session, $gate) = map { ZkTest::Session->new($node) } 1, 2;
my $remote = ZkTest::Session->new($ledger);
my $target = q{target => 'ledger.zk_fence_remote'};
my $pause = 'SELECT pg_advisory_xact_lock(1)';

sub entries { my ($job) = @_; return $remote->query("SELECT count(*) FROM entry WHERE job = '$job'"); }

my $reconnects = $session->query(q{BEGIN; SELECT hang_up(), add('probe'); ROLLBACK}) !~ /ERROR/;
note $reconnects ? 'this postgres_fdw reconnects inside a transaction' : 'this postgres_fdw does not reconnect inside a transaction';
sub after_reconnect { my ($error) = @_; return $reconnects ? qr/ERROR:  $error/ : qr/ERROR:  08000/; }

# Sends statements that stop at $pause, runs $sql in the target meanwhile, and returns their answer.
sub overtaken
{
	my ($statements, $sql) = @_;
	$gate->query('SELECT pg_advisory_lock(1)');
	$session->send($statements);
	wait_for_waiter($node) or die 'the session does not wait';
	unlike($remote->query($sql->()), qr/ERROR/, 'another holder commits in the target');
	$gate->query('SELECT pg_advisory_unlock(1)');
	return $session->wait;
}

sub token { my ($lock) = @_; return $gate->query("SELECT token FROM zk_locks WHERE name = '$lock' AND state = 'held'"); }

my $lost = after_reconnect('55000: the transaction in the target of job .* no longer has tick');
foreach my $case (
	[ 'middle', q{SELECT hang_up(); SELECT add('middle')}, $lost ],
	[ 'end', 'SELECT hang_up()', $lost ],
	[ 'trigger', q{CREATE TEMP TABLE t (n int); CREATE CONSTRAINT TRIGGER late AFTER INSERT ON t INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION hang_up_late('trigger'); INSERT INTO t VALUES (1)}, $lost ],
	[ 'cursor', q{DECLARE c CURSOR WITH HOLD FOR SELECT hang_up(), add('cursor')}, $lost ],
	[ 'present', q{SELECT hang_up(); SELECT zk_fence_present('ledger.zk_fence_remote', 'present'), add('present')}, $lost ],
	[ 'fetch', 'SELECT fail_fetch()', qr/ERROR:  25P02/ ])
{
	my ($job, $rest, $error) = @$case;
	my $work = "SELECT nextval('runs'), add('$job')";
	$session->query(q{SELECT setval('runs', 1, false)});
	like($session->query(call_job($job, "$work; $rest", $target)), $error, "$job: the call fails");
	is($session->query('SELECT last_value FROM runs') . ' ' . entries($job), '1 0', "$job: one run, which commits nothing");
	like($session->query('CLOSE ALL; ' . call_job($job, $work, $target)), qr/\Adone/, "$job: the next call does the tick");
	is(entries($job), 1, "$job: its work is committed once");
}

like($session->query(call_job('harmless', q{SELECT fail_query(), add('harmless'); SET LOCAL ROLE stranger; SET TRANSACTION READ ONLY}, $target)),
	qr/\Adone/, 'an error that a remote savepoint contains does no harm, whatever the role and the settings at the commit');
is(entries('harmless'), 1, 'that work is committed');

# After the reconnect, the target shows the planned tick, but another holder has committed it. The first
# statement takes the tick, which would otherwise fail on the broken connection.
my ($tick) = $session->query(call_job('clock', 'SELECT 1', $target)) =~ /\Adone\|(.*)/;
foreach my $case ([ 'newer', 1, after_reconnect('ZK002') ], [ 'older', -1, $lost ])
{
	my ($job, $offset, $error) = @$case;
	like(
		overtaken(call_job($job, "TABLE ledger.entry; SELECT hang_up(); $pause; SELECT add('$job')", $target),
			sub { return "SELECT zk_fence_once('$job', '$tick', " . (token($job) + $offset) . ')' }),
		$error, "$job holder: its tick is not mistaken for that of this call");
	is(entries($job), 0, "$job holder: the work is not committed again");
}

# A former holder commits the tick after the call has read the progress.
$remote->query("BEGIN; SELECT zk_fence_once('former', '$tick', 1); INSERT INTO entry VALUES ('former')");
$session->send(call_job('former', q{SELECT add('former')}, $target));
wait_for_waiter($ledger) or die 'the call does not wait';
$remote->query('COMMIT');
is($session->wait . entries('former'), 'not due|1', "a former holder's late commit is not repeated");

# This target refuses a tick that it hides from every reading.
$remote->query(<<"END");
SELECT zk_fence_once('hidden', '$tick', 1);
DO \$\$ BEGIN
	EXECUTE format('CREATE OR REPLACE VIEW zk_fence_remote AS SELECT * FROM (%s) v WHERE resource <> %L',
		rtrim(pg_get_viewdef('zk_fence_remote'), ';'), 'hidden');
END \$\$
END
like($session->query(call_job('hidden', q{SELECT add('hidden')}, $target)),
	qr/ERROR:  55000: .* refuses tick .*, but does not show it as done/, 'a refused tick that stays open fails the call');
is(entries('hidden') . $session->query(q{SELECT zk_lock_is_held('hidden')}), '0f',
	'without a run, and without the lock');

# A target that forgets each committed tick does not make the call run it without end.
$remote->query(<<'END');
CREATE FUNCTION forget() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM public.zk_fence_once_reset(NEW.job); RETURN NULL; END';
CREATE CONSTRAINT TRIGGER forget AFTER INSERT ON entry INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.job = 'forgotten') EXECUTE FUNCTION forget()
END
like($session->query(call_job('forgotten', q{SELECT add('forgotten')}, $target)), qr/ERROR:  55000: .* has lost tick/, 'a forgotten tick fails the call');
is(entries('forgotten'), 1, 'after one run');

# zk_fence_present
my $present = q{SELECT zk_fence_present('ledger.zk_fence_remote', 'r')};
my $begin = "BEGIN; SELECT zk_xact_lock_acquire('r'); $present";
foreach my $write (q{SELECT hang_up(); %s; SELECT add('r')}, q{SELECT hang_up(); %s; INSERT INTO queue VALUES (1)})
{
	like(overtaken("$begin; " . sprintf($write, $pause) . '; COMMIT', sub { return q{SELECT zk_fence_check('r', } . (token('r') + 1) . ')' }),
		after_reconnect('ZK002'), "no write commits after that of a newer holder: $write");
	$remote->query(q{SELECT zk_fence_reset('r')});
}
like($session->query("$begin; SELECT add('r'), hang_up(); $_; SELECT add('r'); COMMIT"), after_reconnect('ZK004'), "half a transaction does not commit: $_")
  foreach 'SELECT 1', $present;
like($session->query("$begin; SELECT add('r'), fail_fetch(); COMMIT"), qr/ERROR:  25P02/, 'an aborted remote transaction fails the commit');
is(entries('r'), 0, 'none of them has committed');
unlike($session->query("$begin; SELECT fail_query(); $present; SELECT add('r'); SET LOCAL ROLE stranger; COMMIT"), qr/ERROR/,
	'a contained error does not fail the commit');
unlike($session->query("BEGIN; SAVEPOINT s; SELECT zk_xact_lock_acquire('r'); $present; ROLLBACK TO s; SELECT add('r'); COMMIT"), qr/ERROR/,
	'nor does a token whose savepoint was rolled back');
is(entries('r'), 2, 'both have committed');

$_->quit foreach $session, $gate, $remote;
$_->stop foreach $node, $ledger;
done_testing();
