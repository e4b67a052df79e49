# A statement that waits for a lock has a snapshot, like any other statement: VACUUM keeps what it
# could see, and CREATE INDEX CONCURRENTLY waits for it. CALL zk_lock_wait has none while it waits, by
# whatever way it is called; it gives nothing away for that, and is otherwise as the function.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use PostgreSQL::Test::Utils;
use ZkTest;
use ZkWire;

chomp(my $share = `pg_config --sharedir`);
my $has_cron = -e "$share/extension/pg_cron.control" && !instrumented();

# Each wait writes its messages into the log, for which it looks into the catalog.
my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => <<'END' . ($has_cron ? "shared_preload_libraries = 'zklock, pg_cron'\ncron.use_background_workers = on\n" : ''));
log_lock_waits = on
deadlock_timeout = 200ms
END
my $holder = ZkTest::Session->new($node, name => 'holder');
my $table = 'CREATE TABLE work (i int); INSERT INTO work SELECT generate_series(1, 1000)';
is($holder->query($table), '', 'a table');
sql($node, 'CREATE PROCEDURE nightly(lock text, INOUT token bigint DEFAULT NULL) LANGUAGE plpgsql AS $$ BEGIN CALL zk_lock_wait(lock, token => token); INSERT INTO work VALUES (0); COMMIT; END $$');

# ---------------------------------------------------------------------
# What each kind of wait holds up

my %statement = (
	'CALL' => q{CALL zk_lock_wait('%s')},
	'CALL, REPEATABLE READ' => q{SET default_transaction_isolation = 'repeatable read'; CALL zk_lock_wait('%s')},
	'CALL, SERIALIZABLE' => q{SET default_transaction_isolation = 'serializable'; CALL zk_lock_wait('%s')},
	'CALL in DO' => q{DO $$ DECLARE t bigint; BEGIN PERFORM count(*) FROM work; CALL zk_lock_wait('%s', token => t); END $$},
	'CALL in a loop over a query' => q{DO $$ DECLARE t bigint; r record; BEGIN FOR r IN SELECT * FROM pg_class LIMIT 2 LOOP CALL zk_lock_wait('%s', token => t); END LOOP; END $$},
	'CALL in a procedure' => q{CALL nightly('%s')},
	'CALL of a semaphore' => q{CALL zk_semaphore_wait('%s', 1)},
);
my @kinds = sort keys %statement;
my %lock = map { ($kinds[$_] => "snapshot/$_") } 0 .. $#kinds;

# A job of pg_cron begins within a minute; in a background worker, which has no client.
my $cron_holder = ZkTest::Session->new($node);
if ($has_cron)
{
	$cron_holder->query(q{SELECT zk_lock_acquire('cron')});
	sql($node, q{CREATE EXTENSION pg_cron; SELECT cron.schedule('wait', '* * * * *', $$CALL zk_lock_wait('cron')$$)});
}

sub snapshots_of
{
	my (@backends) = @_;
	my $pids = join ',', @backends;
	return sql($node, "SELECT string_agg(coalesce(backend_xmin::text, '-') || coalesce(backend_xid::text, '-'), ' ') FROM pg_stat_activity WHERE pid IN ($pids)");
}

# How many rows VACUUM has to keep of a thousand that are dead.
sub dead_rows_left
{
	sql($node, 'DELETE FROM work; INSERT INTO work SELECT generate_series(1, 1000)');
	my (undef, undef, $err) = $node->psql('postgres', 'VACUUM VERBOSE work');
	return $err =~ /(\d+) are dead but not yet removable/ ? $1 : "unknown: $err";
}

sub build_index
{
	my ($timeout) = @_;
	my $error = ($node->psql('postgres', "SET statement_timeout = '$timeout'; CREATE INDEX CONCURRENTLY waits ON work (i)"))[2];
	sql($node, 'DROP INDEX IF EXISTS waits');
	return $error;
}

foreach my $kind (@kinds)
{
	my $acquire = $kind =~ /semaphore/ ? "zk_semaphore_acquire('$lock{$kind}', 1)" : "zk_lock_acquire('$lock{$kind}')";
	like($holder->query("SELECT $acquire"), qr/^\d+$/, "$kind: another has it");
}
my %waiter = map { ($_ => ZkTest::Session->new($node, name => $_)) } @kinds;
$waiter{$_}->send(sprintf $statement{$_}, $lock{$_}) foreach @kinds;
my $wire = ZkWire->new($node);
$holder->query(q{SELECT zk_lock_acquire('snapshot/wire')});
$wire->parse('', 'CALL zk_lock_wait($1)');
$wire->bind('', '', 'snapshot/wire');
$wire->execute('', 0);
syswrite $wire->{socket}, $wire->{out} . 'S' . pack 'N', 4;
$wire->{out} = '';
my $waits = sub { return sql($node, q{SELECT count(*) FROM zk_locks WHERE state = 'waiting' AND name <> 'cron'}) };
ok(defined poll_until(sub { $waits->() == @kinds + 1 }), 'all wait') or die sql($node, 'SELECT * FROM zk_locks');
# their messages are in the log, and so are their looks into the catalog
ok(defined poll_until(sub { (() = slurp_file($node->logfile) =~ /still waiting for/g) >= @kinds + 1 }), 'for long');

my $call = sql($node, q{SELECT pid FROM zk_locks WHERE name = 'snapshot/wire' AND state = 'waiting'});
is(snapshots_of($call, map { $_->backend } values %waiter), join(' ', ('--') x (1 + @kinds)), 'call_has_neither_snapshot_nor_transaction_id_while_it_waits');
is(dead_rows_left(), 0, 'vacuum_removes_all_while_call_waits');
is(build_index("${PostgreSQL::Test::Utils::timeout_default}s"), '', 'create_index_concurrently_does_not_wait_for_call');
is($waits->(), @kinds + 1, 'they still wait');

# The function, beside all of them, and PostgreSQL's own
$holder->query(q{SELECT zk_lock_acquire('snapshot/function'), pg_advisory_lock(42)});
my $function = q{SELECT zk_lock_acquire('snapshot/function')};
foreach my $case ([ 'a function', $function ], [ 'a function in a block', "BEGIN; $function" ], [ 'pg_advisory_lock', 'SELECT pg_advisory_lock(42)' ])
{
	my ($what, $sql) = @$case;
	my $waiter = ZkTest::Session->new($node, name => $what);
	$waiter->send($sql);
	ok(defined poll_until(sub { snapshots_of($waiter->backend) =~ /^\d+-$/ }), "documented: $what has a snapshot while it waits");
	is(dead_rows_left(), 1000, "documented: $what: VACUUM keeps the rows that it could see");
	like(build_index('2s'), qr/statement timeout/, "documented: $what: CREATE INDEX CONCURRENTLY waits for it");
	ok(!$waiter->answered, "$what: still waits");
	sql($node, 'SELECT pg_terminate_backend(' . $waiter->backend . ', 10000)');
	$waiter->kill_client;
}

# All are granted, and see what was done before
like($holder->query('SELECT zk_lock_release_all()'), qr/^\d+$/, 'the holder lets go of all');
foreach my $kind (@kinds)
{
	unlike($waiter{$kind}->wait // 'ERROR: no answer', qr/ERROR/, "$kind: ends");
	my $name = $kind =~ /semaphore/ ? "$lock{$kind}/leases" : $lock{$kind};
	is(sql($node, "SELECT state FROM zk_locks WHERE name = '$name' AND pid = " . $waiter{$kind}->backend), 'held', "$kind: holds it");
	$waiter{$kind}->quit;
}
my $answer = $wire->answer('Z');
like($answer->{rows}[0] // $answer->{message}, qr/^\d+$/, 'the extended protocol gives the token');
$wire->close;

{
	my ($waiter, $writer) = map { ZkTest::Session->new($node) } 1, 2;
	$writer->query(q{SELECT zk_lock_acquire('fresh'); BEGIN; INSERT INTO work VALUES (-7)});
	$waiter->query(q{SET default_transaction_isolation = 'repeatable read'});
	$waiter->send(q{DO $$ DECLARE t bigint; BEGIN PERFORM count(*) FROM work; CALL zk_lock_wait('fresh', token => t); RAISE NOTICE 'sees %', (SELECT count(*) FROM work WHERE i = -7); END $$});
	poll_until(sub { contenders($zk, 'fresh') == 2 }) // die 'does not wait';
	$writer->query(q{COMMIT; SELECT zk_lock_release('fresh')});
	like($waiter->wait, qr/sees 1$/m, 'what_the_last_holder_committed_is_visible_after_call');
}

my ($example) = slurp_file('doc/lock-rules.md') =~ /^```sql wait\n(.*?)^```$/ms;
like($holder->query($example // 'no example'), qr/^\d+$/, 'the example of the documentation');

# ---------------------------------------------------------------------
# Losses

{
	my $session = ZkTest::Session->new($node, name => 'loser');
	my $holds = sub { my ($lock) = @_; like($session->query("SELECT zk_lock_acquire('$lock')"), qr/^\d+$/, "holds $lock") };

	# of this one and of another one, not acknowledged
	$holds->('lost');
	lose($zk, 'lost', $node);
	like($session->query('SELECT 1'), qr/ZK001/, 'lost: statements fail');
	like($session->query(q{CALL zk_lock_wait('other')}), qr/ERROR:  ZK001: lock "lost" is lost/, 'lost: to wait for another lock does');
	like($session->query(q{CALL nightly('lost')}), qr/ERROR:  ZK001/, 'lost: so does a procedure that does more');
	like($session->query(q{DO $$ DECLARE t bigint; BEGIN CALL zk_lock_wait('lost', token => t); END $$}), qr/ERROR:  ZK001/, 'lost: and DO');
	like($session->query(q{CALL zk_lock_wait('lost', timeout => make_interval(secs => 5))}), qr/^\d+$/, 'call_acquires_a_lost_lock_again');
	is($session->query('SELECT 1'), 1, 'which acknowledges the loss');
	lose($zk, 'lost', $node);
	my $other = ZkTest::Session->new($node);
	$other->query(q{SELECT zk_lock_acquire('lost')});
	like($session->query(q{CALL zk_lock_wait('lost', timeout => '1 s')}), qr/ERROR:  55P03/, 'lost: the other one has it');
	like($session->query('SELECT 1'), qr/ZK001/, 'lost: to fail to acquire it acknowledges nothing');
	$other->query(q{SELECT zk_lock_release('lost')});
	$wire = ZkWire->new($node);
	like($wire->extended('SELECT zk_lock_acquire($1)', 'wire')->{rows}[0], qr/^\d+$/, 'the same by the extended protocol');
	lose($zk, 'wire', $node);
	is($wire->extended('SELECT 1')->{error}, 'ZK001', 'lost: a statement fails');
	like($wire->extended('CALL zk_lock_wait($1)', 'wire')->{rows}[0], qr/^\d+$/, 'lost: CALL with a parameter acquires it again');
	lose($zk, 'wire', $node);
	is($wire->extended('SELECT 1')->{error}, 'ZK001', 'lost once more');
	like($wire->extended(q{CALL zk_lock_wait('wi' || $1)}, 're')->{rows}[0], qr/^\d+$/, 'lost: so does one with a parameter in an expression');
	$wire->close;
	$session->query('SELECT zk_lock_release_all()');

	# the only lease of a semaphore, which the backend has not heard of
	$session->query(q{SELECT zk_semaphore_acquire('one', 1)});
	my $leases = lock_directory('one/leases');
	$zk->delete("$leases/" . ($zk->ls($leases))[0]);
	ok(defined poll_until(sub { sql($node, q{SELECT count(*) FROM zk_locks WHERE name = 'one/leases' AND state = 'held'}) eq '0' }), 'a lease is lost');
	like($session->query(q{SELECT zk_semaphore_try_acquire('one', 1)}), qr/^\d+$/, 'a_lost_lease_does_not_stand_in_its_own_way');
	$session->query('SELECT zk_lock_release_all()');

	# of another one, while it waits
	$other->query(q{SELECT zk_lock_acquire('busy')});
	foreach my $how ([ 'CALL', q{CALL zk_lock_wait('busy')} ],
		[ 'CALL in DO', q{DO $$ DECLARE t bigint; BEGIN CALL zk_lock_wait('busy', token => t); END $$} ])
	{
		my ($what, $wait) = @$how;
		$holds->('lost meanwhile');
		$session->send($wait);
		ok(defined nodes_become($zk, 'busy', 2), "$what: waits");
		lose($zk, 'lost meanwhile');
		like($session->wait(BEFORE_RECHECK) // 'none', qr/ERROR:  ZK001: lock "lost meanwhile" is lost/, "$what: the loss of another lock ends the wait");
		ok(defined nodes_become($zk, 'busy', 1), "$what: and no node is left");
		$session->query('SELECT zk_lock_release_all()');
	}
	$_->quit foreach $session, $other;
}

# ---------------------------------------------------------------------
# It gives nothing away: rows that a foreign server has locked for this transaction leave no trace here

{
	my ($host, $port) = ($node->host, $node->port);
	sql($node, "CREATE EXTENSION postgres_fdw; CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '$host', port '$port', dbname 'postgres')");
	sql($node, q{CREATE USER MAPPING FOR CURRENT_USER SERVER far; CREATE FOREIGN TABLE far (i int) SERVER far OPTIONS (table_name 'work')});
	my $wait = q{DO $$ DECLARE t bigint; BEGIN PERFORM FROM far %s; CALL zk_lock_wait('far', token => t); END $$};
	my $session = ZkTest::Session->new($node);
	like($session->query(sprintf $wait, 'LIMIT 1 FOR UPDATE'), qr/ERROR:  25001: zk_lock_wait cannot run in a transaction that has written/,
		'call_gives_up_no_row_that_is_locked_on_another_server');
	is($session->query(sprintf $wait, 'LIMIT 1'), '', 'to have read there is no matter');
	$session->quit;
}

# Nor what a loop's query does when the commit reads it to its end; PL/pgSQL has read ten rows by then
{
	sql($node, q{CREATE TABLE noted (i int); CREATE FUNCTION note(i int) RETURNS int LANGUAGE sql AS 'INSERT INTO noted VALUES (i) RETURNING i'});
	my $session = ZkTest::Session->new($node);
	like($session->query(q{DO $$ DECLARE t bigint; r record; BEGIN FOR r IN SELECT CASE WHEN i = 90 THEN note(i) END FROM generate_series(1, 99) i LOOP CALL zk_lock_wait('loop', token => t); END LOOP; END $$}),
		qr/ERROR:  25001: zk_lock_wait cannot run in a transaction that has written/, 'call_commits_nothing_that_a_loop_writes_late');
	is(sql($node, 'SELECT count(*) FROM noted'), 0, 'nothing of it is left');

	like($session->query(q{DO $$ DECLARE t bigint; BEGIN COMMIT; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY; CALL zk_lock_wait('chain', token => t); RAISE NOTICE '% %', current_setting('transaction_isolation'), current_setting('transaction_read_only'); END $$}),
		qr/repeatable read on$/m, 'the_transaction_after_call_is_as_the_one_before');
	$session->quit;
}

# ---------------------------------------------------------------------
# It ends as any wait does, and leaves nothing

{
	$holder->query(q{SELECT zk_lock_acquire('ends')});
	my %ends = (
		'pg_cancel_backend' => [ 'SELECT 1', qr/57014/ ],
		'pg_terminate_backend' => [ 'SELECT 1', qr/57P01/ ],
		'statement_timeout' => [ 'SET statement_timeout = 1500', qr/57014/ ],
		'lock_timeout' => [ 'SET lock_timeout = 1500', qr/55P03.*held by server "a"/s ],
		'acquire_timeout' => [ 'SET zklock.acquire_timeout = 1500', qr/55P03/ ],
	);
	foreach my $end (sort keys %ends)
	{
		my ($set, $error) = @{ $ends{$end} };
		my $waiter = ZkTest::Session->new($node);
		$waiter->query($set);
		$waiter->send(q{CALL zk_lock_wait('ends')});
		ok(defined nodes_become($zk, 'ends', 2), "$end: waits");
		sql($node, "SELECT $end(" . $waiter->backend . ')') if $end =~ /^pg_/;
		like($waiter->wait // 'none', $error, "$end: the error");
		ok(defined nodes_become($zk, 'ends', 1), "$end: no node is left");
		$waiter->quit;
	}
	sql($node, 'CREATE DATABASE dropped');
	sql($node, 'CREATE EXTENSION zklock', 'dropped');
	my $waiter = ZkTest::Session->new($node, database => 'dropped');
	$waiter->send(q{CALL zk_lock_wait('ends')});
	ok(defined nodes_become($zk, 'ends', 2), 'DROP DATABASE: somebody waits in it');
	is(sql($node, 'DROP DATABASE dropped (FORCE)'), '', 'DROP DATABASE: it can be dropped');
	ok(defined nodes_become($zk, 'ends', 1), 'DROP DATABASE: no node is left');
}

# Many in one statement need no more memory than one.
{
	my $memory = q{SELECT sum(total_bytes) FROM pg_backend_memory_contexts};
	my $many = q{DO $$ DECLARE t bigint; BEGIN FOR i IN 1 .. 1000 LOOP CALL zk_lock_wait('many', token => t); PERFORM zk_lock_release('many'); END LOOP; RAISE NOTICE 'at last %', (SELECT sum(total_bytes) FROM pg_backend_memory_contexts); END $$};
	my $session = ZkTest::Session->new($node);
	my ($one) = $session->query($many =~ s/1000/20/r) =~ /at last (\d+)/;
	my ($thousand) = $session->query($many) =~ /at last (\d+)/;
	cmp_ok($thousand - $one, '<', 200_000, 'a thousand CALLs in one statement take no memory') or diag "$one, $thousand";
	$session->quit;
}

# ---------------------------------------------------------------------
# pg_cron

SKIP:
{
	skip 'no pg_cron', 4 unless $has_cron;
	my $job = q{SELECT pid FROM zk_locks WHERE name = 'cron' AND state = 'waiting'};
	ok(defined poll_until(sub { sql($node, $job) }), 'pg_cron: a job waits');
	is(snapshots_of(sql($node, $job)), '--', 'pg_cron: without a snapshot');
	# for longer than it takes to look whether a client is there
	$node->poll_query_until('postgres', q{SELECT clock_timestamp() - wait_start > '1.5 s' FROM zk_locks WHERE name = 'cron' AND state = 'waiting'});
	$cron_holder->quit;
	my $status = q{SELECT status || ' ' || return_message FROM cron.job_run_details ORDER BY runid LIMIT 1};
	ok(defined poll_until(sub { sql($node, $status) =~ /^(?:succeeded|failed)/ }), 'pg_cron: it ends');
	is(sql($node, $status), 'succeeded CALL', 'pg_cron: with the lock');
}

$holder->quit;
$node->stop;
done_testing();
