# A statement that commits inside itself is a holder like any other: it ends with ZK001
# before somebody else gets the lock, in whichever of its transactions it is, and nothing of
# what it still had to do is done.
#
# Either coordinator will do.

use strict;
use warnings;

use List::Util qw(all);
use Test::More;
use ZkTest;
use ZkTimes qw(log_times logged_at answered_at watch_until was_paused);

my $zk = coordinator(tick => 500, proxy => 1)->start;
my $node_a = zk_server('a', $zk, conf => "zklock.session_timeout = 4s\nmax_connections = 100");
my $node_b = zk_server('b', $zk, hosts => $zk->direct_hosts(1));
log_times($node_a);
my $library = shared_library('gate');
sql($node_a, <<"END");
CREATE FUNCTION gate_wait(int, int) RETURNS boolean LANGUAGE c AS '$library';
CREATE TABLE work (what text);
CREATE TABLE other (x int);
CREATE SCHEMA s;
CREATE TABLE s.first (x int PRIMARY KEY);
CREATE TABLE s.second (x int PRIMARY KEY);
CREATE PROCEDURE simple_expression(gate int) LANGUAGE plpgsql AS \$\$
DECLARE
	object oid;
	open boolean;
BEGIN
	COMMIT;
	-- simple expressions: no statement begins
	open := public.gate_wait(gate, 60000);
	object := lo_from_bytea(4711, 'stale');
	COMMIT;
END \$\$;
CREATE PROCEDURE rolls_back(gate int) LANGUAGE plpgsql AS \$\$
DECLARE
	object oid;
	open boolean;
BEGIN
	ROLLBACK;
	open := public.gate_wait(gate, 60000);
	object := lo_from_bytea(4712, 'stale');
	COMMIT;
END \$\$;
END

# An interrupted statement leaves its first steps behind, so each attempt gets new tables.
sub create_tables
{
	sql($node_a, <<'END' . join '', map { <<"EACH" } 1 .. 9);
DROP TABLE IF EXISTS part, parted, t1, t2, t3, t4, t5, t6, t7, t8, t9;
CREATE TABLE parted (x int) PARTITION BY LIST (x);
CREATE TABLE part PARTITION OF parted FOR VALUES IN (1);
END
CREATE TABLE t$_ (x int PRIMARY KEY); INSERT INTO t$_ SELECT generate_series(1, 100); CREATE INDEX i$_ ON t$_ (x);
EACH
	return;
}

my $anything = 'INSERT INTO %s VALUES (0)';
my $vacuum = 'LOCK TABLE %s IN SHARE UPDATE EXCLUSIVE MODE';

# what, the statement, what keeps it waiting in a transaction that is not its first, on which table
my @cases = (
	[ 'one transaction, to compare', 'UPDATE t1 SET x = x + 1000', 'UPDATE %s SET x = x', 't1' ],
	[ 'CREATE INDEX CONCURRENTLY', 'CREATE INDEX CONCURRENTLY new ON t2 (x)', $anything, 't2' ],
	[ 'REINDEX CONCURRENTLY', 'REINDEX TABLE CONCURRENTLY t3', $anything, 't3' ],
	[ 'DROP INDEX CONCURRENTLY', 'DROP INDEX CONCURRENTLY i4', $anything, 't4' ],
	[ 'VACUUM of two', 'VACUUM (FREEZE) other, t5', $vacuum, 't5' ],
	[ 'ANALYZE of two', 'ANALYZE other, t6', $vacuum, 't6' ],
	[ 'VACUUM FULL of two', 'VACUUM FULL other, t7', $vacuum, 't7' ],
	[ 'REINDEX SCHEMA', 'REINDEX SCHEMA s', $anything, 's.second' ],
	[ 'DETACH CONCURRENTLY', 'ALTER TABLE parted DETACH PARTITION part CONCURRENTLY', 'SELECT count(*) FROM %s', 'parted' ],
	[ 'CALL: simple expressions after COMMIT', "CALL simple_expression(GATE)" ],
	[ 'CALL: simple expressions after ROLLBACK', "CALL rolls_back(GATE)" ],
	[ 'DO: a statement after COMMIT', "DO \$\$ BEGIN COMMIT; PERFORM public.gate_wait(GATE, 60000); INSERT INTO work VALUES ('do'); END \$\$" ],
);

# Start a case's statement, and a waiter for its lock. The waits also end if the lease has run short
# after that position in the log.
sub begin_case
{
	my ($case, $gate, $offset) = @_;
	my ($what, $statement, $block, $table) = @$case;
	my $run = { what => $what };
	if ($block)
	{
		$run->{blocker} = ZkTest::Session->new($node_a);
		$run->{blocker}->query('BEGIN; ' . sprintf $block, $table);
	}
	$run->{holder} = ZkTest::Session->new($node_a);
	$run->{holder}->query("SELECT zk_lock_acquire('$what')");
	$run->{holder}->send($statement =~ s/GATE/$gate->backend/er);
	my $waits = q{SELECT count(*) FROM pg_stat_activity WHERE wait_event_type IN ('Lock', 'Extension') AND pid = } . $run->{holder}->backend;
	poll_until(sub { sql($node_a, $waits) || lease_ran_short($node_a, $offset) }) // die "$what: does not wait";
	$run->{waiter} = ZkTest::Session->new($node_b);
	$run->{waiter}->send("SELECT zk_lock_acquire('$what')");
	poll_until(sub { contenders($zk, $what) == 2 || lease_ran_short($node_a, $offset) }) // die "$what: nobody waits";
	return $run;
}

# Cut the holders off. Returns false if the order of the events shows nothing, and the fault may be
# repeated: the lease ran short before the fault, or the machine was paused when a holder had to end.
sub lose_locks
{
	my ($may_repeat) = @_;
	create_tables();
	my $gate = ZkTest::Session->new($node_a);
	my $offset = -s $node_a->logfile;
	my @runs = map { begin_case($_, $gate, $offset) } @cases;
	my $was_early = lease_ran_short($node_a, $offset);

	$zk->proxy(1, 'freeze');
	ok(defined watch_until(sub { all { $_->{waiter}->answered } @runs }), 'all waiters were granted');
	$_->quit foreach $gate, map { $_->{blocker} // () } @runs;
	foreach my $run (@runs)
	{
		like($run->{holder}->wait // '', qr/ERROR:  ZK001: lock "\Q$run->{what}\E" is lost/, "$run->{what}: ZK001");
		$run->{ended} = logged_at(log_since($node_a, $offset), $run->{holder}->backend, qr/ERROR:  ZK001/) // 'Inf';
		$run->{granted} = answered_at($node_b, $run->{waiter});
		$_->quit foreach @$run{qw(holder waiter)};
	}
	is(sql($node_a, q{SELECT count(*) FROM pg_largeobject_metadata}), 0, 'no large object was made');
	is(sql($node_a, q{SELECT count(*) FROM work}), 0, 'no row was written');
	$zk->proxy(1, 'pass');
	wait_for_lease($node_a);

	my @late = grep { $_->{ended} >= $_->{granted} } @runs;
	return 0 if $may_repeat && ($was_early || (@late && all { was_paused($_->{granted} - 1, $_->{ended}) } @late));
	ok(!$was_early, 'the lease has lasted until the fault');
	cmp_ok($_->{ended}, '<', $_->{granted}, "$_->{what}: ended before the grant") foreach @runs;
	return 1;
}

foreach my $left (reverse 0 .. SURVIVAL_ATTEMPTS - 1)
{
	last if lose_locks($left);
	diag 'the machine was too slow, so the fault is repeated';
}

# Where nothing is lost all of them work, and a procedure may give its lock back and take it
# again between its transactions.
foreach my $statement ('CREATE INDEX CONCURRENTLY fine ON t8 (x)', 'VACUUM other, t8', 'REINDEX TABLE CONCURRENTLY t8', 'ANALYZE other, t8')
{
	my $holder = ZkTest::Session->new($node_a);
	$holder->query(q{SELECT zk_lock_acquire('fine')});
	unlike($holder->query($statement), qr/ERROR/, "held: $statement");
	is($holder->query(q{SELECT zk_lock_release('fine')}), 't', "held: $statement: it still is");
	$holder->quit;
}
{
	my $holder = ZkTest::Session->new($node_a);
	unlike($holder->query(<<'END'), qr/ERROR/, 'a lock for each transaction of a procedure');
DO $$
BEGIN
	FOR i IN 1 .. 3 LOOP
		PERFORM zk_lock_acquire('loop');
		INSERT INTO work VALUES ('loop');
		COMMIT;
		PERFORM zk_lock_release('loop');
		COMMIT;
	END LOOP;
END $$
END
	is(sql($node_a, q{SELECT count(*) FROM work WHERE what = 'loop'}), 3, 'commits each');
	$holder->quit;
}

# Do the logs prove that the coordinator has expired the session, after that position in the server's log?
# ZooKeeper also answers "expired" to a wrong password, so its own log must show the timeout.
sub has_expired
{
	my ($offset) = @_;
	my ($session, $why) = log_since($node_a, $offset) =~ /session (0x\w+) ended, .*\n.*DETAIL:  (.*)/ or return 0;
	return 0 if $why ne "$coordinator expired the session.";
	return on_etcd() || $zk->server_log(1) =~ /Expiring session $session, timeout of/;
}

# A lapse inside of such a statement does not go unnoticed when it is over before anybody looks.
# If the worker reconnects so slowly that the session expires, the fault is repeated. Any other end of
# the session is a failure.
foreach my $left (reverse 0 .. SURVIVAL_ATTEMPTS - 1)
{
	my $shut = ZkTest::Session->new($node_a);
	my $holder = ZkTest::Session->new($node_a);
	$holder->query(q{SELECT zk_lock_acquire('recovered')});
	$holder->send('CALL simple_expression(' . $shut->backend . ')');
	poll_until(sub { sql($node_a, "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Extension' AND pid = " . $holder->backend) })
	  // die 'does not wait';
	kill 'STOP', $holder->backend;
	my ($lapses, $session) = split /\|/, sql($node_a, 'SELECT lapses, session_id FROM zk_session');
	my $offset = -s $node_a->logfile;
	$zk->kill_all;
	poll_until(sub { sql($node_a, q{SELECT lease_left = '0' FROM zk_session}) eq 't' }) // die 'no lapse';
	$zk->start_all;
	wait_for_lease($node_a);
	my $repeats = $left && has_expired($offset);
	unless ($repeats)
	{
		is(sql($node_a, 'SELECT session_id FROM zk_session'), $session, 'the session outlasts the restart')
		  or diag log_since($node_a, $offset);
		is(sql($node_a, 'SELECT lapses FROM zk_session') - $lapses, 1, 'the lease lapsed and came back');
	}
	$shut->quit;
	kill 'CONT', $holder->backend;
	like($holder->wait // '', qr/ERROR:  ZK001: /, 'stopped meanwhile: the statement fails all the same');
	is(sql($node_a, q{SELECT count(*) FROM pg_largeobject_metadata}), 0, 'and made nothing');
	$holder->quit;
	last unless $repeats;
	diag "$coordinator has expired the session, so the fault is repeated";
}

$_->stop foreach $node_a, $node_b;
done_testing();
