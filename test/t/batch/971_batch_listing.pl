# A batch lists its keys whatever the source's timeouts, keeps them in a file that never outlasts the call, and
# finds their rows without ctids unless the table is a heap.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkBatchRig qw(start_rig stop_rig session_in caller_session run call_of batch tables both await);
use ZkTest;

my (undef, $far) = start_rig();
my $plain = 'CREATE TABLE item (id int PRIMARY KEY)';

# The condition shows the limit of each statement that evaluates it. Only those of a chunk have one.
run('live', q{ALTER ROLE batch SET statement_timeout = '1 h'});
tables(archive => $plain, live => <<"END");
$plain;
INSERT INTO item VALUES (1);
CREATE TABLE line (item int REFERENCES item ON DELETE CASCADE);
CREATE FUNCTION has_right_limit() RETURNS boolean LANGUAGE plpgsql AS \$\$
BEGIN
	IF current_setting('statement_timeout') <> (CASE WHEN current_query() ~ 'DELETE' THEN '1h' ELSE '0' END) THEN
		RAISE 'wrong limit';
	END IF;
	RETURN true;
END \$\$
END
like(batch('move', where => 'has_right_limit()', more => 'dry_run => true'), qr/found 1 row/, 'a dry run has no limit');
like(batch('move', where => 'has_right_limit()'), qr/moved 1 row/, 'nor has the listing, but a chunk keeps it');

run('live', q{ALTER ROLE batch SET statement_timeout = '2 s'});
tables(live => "$plain; INSERT INTO item VALUES (1), (2)", archive => $plain);
like(batch('move', where => 'CASE id WHEN 1 THEN true ELSE pg_sleep(2.1) IS NULL END'), qr/moved 1 row/,
	'a search that takes longer than statement_timeout');
run('live', 'ALTER ROLE batch RESET statement_timeout');

# Keepalives at the source alone could leave a listing waiting, because it has no time limit. Beside a short
# tcp_user_timeout, one lost probe would end a chunk, so none is sent within its time limit.
run('live', "ALTER ROLE batch SET tcp_keepalives_$_") foreach 'idle = 7200', 'interval = 75', 'count = 9';
foreach my $case ([ 0, 10 ], [ '10s', 60 ], [ '100s', 10 ])
{
	my ($user_timeout, $in_chunk) = @$case;
	run('live', "ALTER ROLE batch SET tcp_user_timeout = '$user_timeout'");
	tables(live => "$plain; INSERT INTO item VALUES (1)");
	my $expected = "CASE WHEN current_query() ~ ('DEL' || 'ETE') THEN $in_chunk ELSE 7200 END";
	my $where = "current_setting('tcp_keepalives_idle')::int = $expected";
	like(batch('purge', where => $where, more => 'dry_run => true'), qr/found 1 row/, 'a listing gets no keepalives');
	like(batch('purge', where => $where), qr/purged 1 row/, "the keepalives of a chunk with tcp_user_timeout = $user_timeout");
}

SKIP:
{
	skip 'transaction_timeout needs PostgreSQL 17', 3 if $far->pg_version < 17;
	run('live', q{ALTER ROLE batch SET transaction_timeout = '2 s'});
	my $slow = 'CASE id WHEN 1 THEN true ELSE pg_sleep(2.1) IS NULL END';
	tables(live => "$plain; INSERT INTO item VALUES (1), (2)", archive => $plain);
	like(batch('purge', where => $slow, more => 'dry_run => true'), qr/found 1 row/,
		'a dry run outlasts transaction_timeout');
	like(batch('purge', where => $slow), qr/purged 1 row/, 'so does a search');
	like(batch('purge', where => q{current_query() !~ ('DEL' || 'ETE') OR pg_sleep(600) IS NULL}),
		qr/ERROR:  (?:25P04|08006)/,
		'but a chunk does not');
	run('live', 'ALTER ROLE batch RESET transaction_timeout');
}

# A migration locks the table that a function of the condition reads. If the lock timeout has a limit, the function
# shortens it, so that the test need not wait for ten seconds.
my $rule = <<'END';
CREATE TABLE rule AS SELECT 2 AS last_id;
CREATE FUNCTION is_due(id int) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	IF current_setting('lock_timeout') = '10s' THEN
		SET LOCAL lock_timeout = 1;
	END IF;
	RETURN id <= last_id FROM rule;
EXCEPTION WHEN OTHERS THEN
	RETURN false;
END $$
END
foreach my $case ([qw(copy live false)], [qw(purge here false)], [qw(move live true)])
{
	my ($procedure, $from, $dry_run) = @$case;
	tables($from => "$plain; INSERT INTO item VALUES (1), (2), (3); $rule", archive => $plain);
	my $migration = session_in($from);
	run($migration, 'BEGIN; LOCK app.rule');
	my $session = batch($procedure, from => $from, where => 'is_due(id)', more => "dry_run => $dry_run", send => 1);
	my $waits = q{SELECT count(*) FROM pg_stat_activity
		WHERE wait_event_type = 'Lock' AND xact_start < clock_timestamp() - interval '0.2 s'};
	await('a wait', sub { $session->answered || run($from, $waits) });
	$migration->quit;
	like($session->wait, qr/d 2 rows(?!.*(?:ERROR|WARNING))/s,
		"a function that catches errors hides no row from a $procedure in $from, with dry_run $dry_run");
}
tables(archive => $plain, live => <<"END");
$plain;
INSERT INTO item VALUES (1);
CREATE FUNCTION waits_freely() RETURNS boolean LANGUAGE sql AS \$\$ SELECT current_setting('lock_timeout') = '0' \$\$
END
like(batch('copy', where => 'waits_freely()'), qr/copied 1 row/,
	'the chunk of a copy has no lock timeout for such a function either');
like(batch('purge', where => q{current_setting('lock_timeout') = '10s'}, more => 'dry_run => true'), qr/found 1 row/,
	'without such a function, the listing waits ten seconds for a lock');

# One test. The listing must have this lock_timeout if its condition contains the expression.
sub lists_with
{
	my ($timeout, $expression, $label) = @_;
	my $where = "($expression) IS NOT NULL AND current_setting('lock_timeout') = '$timeout'";
	return like(batch('purge', where => $where, more => 'dry_run => true'), qr/found 1 row/, "$label: $expression");
}

run('live', qq{CREATE FUNCTION "$_"(int) RETURNS int LANGUAGE sql AS 'SELECT 1'})
  foreach qw(filter over by zone varying is values abs);
lists_with('10s', $_, 'no function') foreach
  'SELECT count(*) FILTER (WHERE true) OVER (PARTITION BY (id) ORDER BY (id) ROWS (1) PRECEDING)',
  q{now() AT TIME ZONE ('UTC') + '1'::interval second (0)},
  q{id::character varying (9) LIKE '1' ESCAPE ('!')},
  'id OPERATOR(pg_catalog.+) pg_catalog.abs(id)',
  'WITH w (n) AS MATERIALIZED (VALUES (1)) SELECT 1 FROM w v (m) GROUP BY ROLLUP (m) FETCH FIRST (1) ROW ONLY';
lists_with('0', $_, 'a function') foreach
  (map { "$_ (id)" } qw(filter over by zone varying is app.values app.abs)),
  'id OPERATOR(pg_catalog.+) filter(id)',
  'SELECT DISTINCT ON (id) over(id)',
  'SELECT count(*) FILTER (WHERE filter(1) = 1)',
  'SELECT count(*) OVER (ORDER BY by(id))',
  'WITH w AS (SELECT * FROM zone(1)) TABLE w';
like(batch('purge', where => 'id IS NEWER SYNTAX'), qr/ERROR:  42601: source table/,
	'the source judges a condition that this server cannot parse');

# A page of 10,000 such keys has 200 kB. Five pages stay in memory, and the others need 600 kB.
my $keys = 'SELECT n + 1e18 FROM generate_series(1, 80001) n';
tables(live => "CREATE TABLE item (id bigint PRIMARY KEY); INSERT INTO item $keys");
my $purge = call_of('purge', more => q{chunk_rows => 10000, resource => 'keys'});
sub files { return run('here', 'SELECT count(*) FROM pg_ls_tmpdir()'); }
run('here', 'GRANT SET ON PARAMETER temp_file_limit TO batch');
my $caller = caller_session();
my $pid = run($caller, q{SET work_mem = '1MB'; SELECT pg_backend_pid() FROM zk_lock_acquire('keys')});

run($caller, q{SET temp_file_limit = '300kB'});
like($caller->query($purge), qr/ERROR:  53400/, 'the keys exceed temp_file_limit');
is(files(), 0, 'their file is removed at that limit');

# For the backend, a limit on the size of files acts as a full disk does.
run($caller, q{SET temp_file_limit = '700kB'});
system('prlimit', "--pid=$pid", '--fsize=300000:') == 0 or die 'prlimit has failed';
like($caller->query($purge), qr/ERROR:  53100: could not write the keys/, 'the disk is full');
system('prlimit', "--pid=$pid", '--fsize=unlimited:') == 0 or die 'prlimit has failed';
is(files(), 0, 'their file is removed after a failed write');

like($caller->query($purge), qr/purged 80001 rows/, 'the next batch of that connection reads its keys from the file');
is(run('live', 'SELECT count(*) FROM item') + files(), 0, 'and leaves neither a row nor the file');
$caller->quit;

# The condition imitates an access method that cannot read or search for a ctid.
run('live', 'CREATE ACCESS METHOD other TYPE TABLE HANDLER heap_tableam_handler');
my $table = 'CREATE TABLE item (id int PRIMARY KEY, image oid)';
foreach my $case ([ copy => '1 2 3 / 1 2' ], [ move => '3 / 1 2' ], [ purge => '3 / ' ])
{
	my ($procedure, $expected) = @$case;
	tables(archive => $table, live => "$table USING other; INSERT INTO item VALUES (1), (2), (3)");
	my $answer = batch($procedure, where => q{id < 3 AND current_query() !~ ('ct' || 'id')});
	is($answer =~ /ERROR/ ? $answer : both(), $expected, "a $procedure of a table that is no heap");
}

stop_rig();
done_testing();
