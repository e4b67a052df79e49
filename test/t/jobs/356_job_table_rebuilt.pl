# An attempt fails with 40001 if it has found a table empty that was rebuilt meanwhile, and the next one has all
# rows. Other maintenance is harmless. With ZKLOCK_TARGET_PREFIX, the managed target runs on that PostgreSQL.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(wait_for_waiter);
use ZkSchedules qw(job_server schedule_hourly run_due);
use ZkTarget qw(start_plain_server create_database install_target);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);
my $managed = start_plain_server('managed');
my $version = sql($managed, 'SHOW server_version_num');
install_target($managed, create_database($managed, 'managed'));
sql($node, 'CREATE DATABASE extension');
sql($node, 'CREATE EXTENSION zklock', 'extension');
sql($node, 'CREATE EXTENSION postgres_fdw');
my %server = (extension => $node, managed => $managed);
foreach my $kind (sort keys %server)
{
	my ($host, $port) = ($server{$kind}->host, $server{$kind}->port);
	sql($server{$kind}, "CREATE ROLE app LOGIN; SELECT zk_grant('app', 'fence'); GRANT CREATE ON DATABASE $kind TO app", $kind);
	sql($node, <<"END");
CREATE SERVER $kind FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '$host', port '$port', dbname '$kind');
CREATE USER MAPPING FOR CURRENT_USER SERVER $kind OPTIONS (user 'app');
CREATE SCHEMA $kind;
IMPORT FOREIGN SCHEMA public LIMIT TO (zk_fence_remote) FROM SERVER $kind INTO $kind
END
}
my ($caller, $gate) = map { ZkTest::Session->new($node) } 1, 2;

my $rows = 'SELECT n, 1 FROM generate_series(1, 100) n';
my $plain = 'CREATE TABLE orders (id int PRIMARY KEY, amount int)';
my $partitioned = 'CREATE TABLE orders (id int, amount int) PARTITION BY RANGE (id); '
  . 'CREATE TABLE early PARTITION OF orders FOR VALUES FROM (0) TO (200)';
my $sum = 'INSERT INTO @.entry SELECT coalesce(sum(amount), 0) FROM @.orders';
my $swap = 'ALTER TABLE orders RENAME TO old; ALTER TABLE new RENAME TO orders';
my $rewrite = 'ALTER TABLE orders ALTER id TYPE bigint';
my $count = 0;

# The job pauses after its first use of the target, and the change commits meanwhile. "@" is the job's schema.
# Returns the outcomes of the calls until the tick is done, and the entry.
sub trial
{
	my ($kind, $change, %how) = @_;
	my $job = 'job' . ++$count;
	my $mode = $how{mode} // 'target';
	my $there = sub { return sql($server{$kind}, "SET ROLE app; SET search_path = $job; $_[0]", $kind) };
	$there->("CREATE SCHEMA $job; CREATE TABLE entry (n bigint); " . ($how{tables} // $plain) . "; INSERT INTO orders $rows");
	sql($node, "CREATE SCHEMA $job; IMPORT FOREIGN SCHEMA $job FROM SERVER $kind INTO $job; " . schedule_hourly($job, "mode => '$mode'"));
	my $first = $mode eq 'target' ? 'TABLE @.entry' : "SELECT zk_fence_present('$kind.zk_fence_remote', '\@')";
	my $call = run_due($job, join('; ', $how{before} // (), $first, 'CALL gate()', $how{work} // $sum) =~ s/\@/$job/gr,
		$mode eq 'target' ? "target => '$kind.zk_fence_remote'" : ());

	$gate->query('SELECT pg_advisory_lock(1)');
	$caller->send($call);
	wait_for_waiter($node) or die 'the attempt does not reach its pause';
	$there->($change =~ s/\@/$job/gr);
	$gate->query('SELECT pg_advisory_unlock(1)');
	my $answer = $caller->wait;
	my $outcomes = $answer =~ /ERROR:  40001: .*, which was rebuilt/ ? 'refused ' : '';
	$answer = $caller->query($call) if $outcomes;
	return $outcomes . ($answer =~ s/^done\|.*/done/r) . ' ' . $there->('TABLE entry');
}

my %own_row = (work => "INSERT INTO \@.orders VALUES (0, 0); $sum");
my %by_index = (work => 'INSERT INTO @.entry SELECT 100 * count(*) FROM @.orders WHERE id = 7');
foreach my $kind (sort keys %server)
{
	is(trial($kind, @$_), 'refused done 100', "$kind: refused after @$_") foreach
	  [$rewrite],
	  [ $rewrite, mode => 'retry' ],
	  [ $rewrite, %own_row ],
	  [ $rewrite, %by_index ],
	  [ $rewrite, work => "$sum; TRUNCATE \@.orders" ],
	  [ $rewrite, mode => 'retry', before => "SELECT zk_fence_present('$kind.zk_fence_remote', '\@'); TABLE \@.orders; COMMIT" ],
	  ["BEGIN; TRUNCATE orders; INSERT INTO orders $rows; COMMIT"],
	  ["CREATE TABLE new AS TABLE orders; $swap"],
	  ["CREATE TABLE new AS TABLE orders; DROP TABLE orders; ALTER TABLE new RENAME TO orders"],
	  [ 'CREATE SCHEMA @_new; CREATE TABLE @_new.orders AS TABLE orders; CREATE TABLE @_new.entry (LIKE entry); '
		  . 'ALTER SCHEMA @ RENAME TO @_old; ALTER SCHEMA @_new RENAME TO @' ],
	  [ $rewrite, %by_index, tables => 'CREATE TABLE orders (id int CONSTRAINT "a ON b USING c" PRIMARY KEY, amount int)' ],
	  [ "INSERT INTO new $rows; $swap", tables => "$plain; CREATE TABLE new (LIKE orders)" ],
	  [ ($partitioned =~ s/orders/new/gr =~ s/early/other/r) . "; INSERT INTO new $rows; $swap", tables => $partitioned ];

	my $vacuum = 'VACUUM FULL orders';
	my $has_counts = $kind eq 'extension' || $version >= 150000;
	is(trial($kind, @$_), 'done 100', "$kind: done at once after @$_") foreach
	  [$vacuum],
	  [ $vacuum, %own_row ],
	  [ $vacuum, %by_index ],
	  $has_counts ? [ $vacuum, work => "$sum; DELETE FROM \@.orders" ] : (),
	  $has_counts ? [ $vacuum, work => "UPDATE \@.orders SET amount = 1; $sum" ] : (),
	  ['CLUSTER orders USING orders_pkey; ANALYZE orders; REINDEX TABLE orders; ALTER TABLE orders ADD note int DEFAULT 1'],
	  [ $rewrite, work => 'INSERT INTO @.orders VALUES (0, 0); INSERT INTO @.entry VALUES (100)' ],
	  [ 'SELECT', work => "$sum; TRUNCATE \@.orders" ],
	  [ 'CREATE TABLE late PARTITION OF orders FOR VALUES FROM (200) TO (300); INSERT INTO orders VALUES (200, 0)',
		tables => $partitioned ];
}

# Without a rebuild, the commit does not copy the server's lock table, even if other tables change.
sql($managed, <<'END', 'managed');
SET allow_system_table_mods = on;
CREATE OR REPLACE VIEW pg_catalog.pg_locks AS SELECT * FROM pg_lock_status() WHERE 1 / (pg_backend_pid() - pg_backend_pid()) = 0
END
is(trial('managed', 'CREATE TEMP TABLE scratch (); GRANT SELECT ON orders TO PUBLIC; CREATE TABLE other ()'), 'done 100',
	'managed: pg_locks is not read');
like(trial('managed', 'VACUUM FULL orders'), qr/division by zero/, 'except after a rebuild');

# Neither the transaction's own changes nor an earlier transaction's reads count.
my $step = q{SELECT zk_fence_present('extension.zk_fence_remote', '@'); TABLE @.orders; COMMIT};
is(trial('extension', @$_), 'done 100', "done at once after @$_") foreach
  [ 'GRANT SELECT ON orders TO PUBLIC', work => "$sum; TRUNCATE \@.orders" ],
  [ 'VACUUM FULL orders; INSERT INTO orders VALUES (0, 0)', work => "$sum; DELETE FROM \@.orders" ],
  [ $rewrite, mode => 'retry', before => $step, work => 'INSERT INTO @.entry VALUES (100)' ];

# The rollback of the block releases the table's lock in the target.
my %caught = (work => 'DO $$ DECLARE n int; BEGIN BEGIN SELECT amount INTO STRICT n FROM @.orders WHERE id = 7; '
	  . 'EXCEPTION WHEN no_data_found THEN n := 0; END; INSERT INTO @.entry VALUES (100 * n); END $$');
is(trial('extension', $_, %caught), 'refused done 100', "a read whose error is caught is refused after $_")
  foreach $rewrite, "BEGIN; TRUNCATE orders; INSERT INTO orders $rows; COMMIT", "CREATE TABLE new AS TABLE orders; $swap";
is(trial('extension', 'VACUUM FULL orders', %caught), 'done 100', 'but not after VACUUM FULL');

$_->quit foreach $caller, $gate;
$_->stop foreach $node, $managed;
done_testing();
