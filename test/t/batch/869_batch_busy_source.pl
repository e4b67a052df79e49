# The deletion of a batch waits only briefly for a lock, and the batch leaves the rows that stay blocked.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkBatchRig qw(start_rig stop_rig add_server session_in caller_session run call_of batch tables ids await trigger);
use ZkSchedules qw(schedule_hourly run_due);
use ZkTest;

my ($home, $far) = start_rig();

# Returns a table with that many rows, each of which has a child.
sub family
{
	my ($name, $count) = @_;
	return <<"END";
CREATE TABLE $name (id int PRIMARY KEY, v int);
CREATE TABLE ${name}_line (item int PRIMARY KEY REFERENCES $name ON DELETE CASCADE, v int);
INSERT INTO $name SELECT n, 0 FROM generate_series(1, $count) n;
INSERT INTO ${name}_line TABLE $name;
END
}

# The application has changed a child, and changes its parent when the batch has waited for longer than deadlock_timeout.
foreach my $from (qw(live here))
{
	my $node = $from eq 'here' ? $home : $far;
	tables($from => family('item', 6));
	my $application = session_in($from);
	run($application, 'SET search_path = app; BEGIN; UPDATE item_line SET v = 1 WHERE item = 2');
	my $caller = batch('purge', from => $from, send => 1);
	await('a wait', sub { run($from, 'SELECT count(*) FROM pg_locks WHERE NOT granted') });
	run($application, 'SELECT pg_sleep(1.2)');
	is($application->query('UPDATE item SET v = 1 WHERE id = 2; COMMIT'), '', "the application in $from commits");
	like($caller->wait, qr/purged 6 rows(?!.*WARNING)/s, 'and the purge then takes all rows');
	$application->quit;
}

# These run side by side, because each waits for ten seconds. Each has its table, what blocks it, the result, the
# rows that stay, and further options of the call. The server "limited" has a statement_timeout below the long wait.
my $counter = 'CREATE TABLE counter AS SELECT 0 AS n; ' . trigger('AFTER DELETE', 'UPDATE counter SET n = n + 1; RETURN NULL');
sub harmless
{
	my ($table) = @_;
	return "CREATE OR REPLACE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
		CREATE TRIGGER pass AFTER DELETE ON $table FOR EACH ROW EXECUTE FUNCTION pass()";
}

# Returns a trigger that permits only the deletion of the first row. It therefore refuses the second half of a chunk.
sub in_order
{
	my ($table) = @_;
	return "CREATE FUNCTION is_first_of_$table() RETURNS trigger LANGUAGE plpgsql
		AS 'BEGIN RETURN CASE WHEN OLD.id = (SELECT min(id) FROM app.$table) THEN OLD END; END';
		CREATE TRIGGER in_order BEFORE DELETE ON $table FOR EACH ROW EXECUTE FUNCTION is_first_of_$table()";
}
add_server('limited', 'live', options => '-c statement_timeout=9s');
sub fails_after
{
	my ($rows, $done) = @_;
	return qr/ERROR:  55P03: source table .*\nDETAIL:  Rows left because .* blocked: $rows\. Rows done: $done\./;
}
sub warns_of { my ($rows) = @_; return qr/WARNING:  \w+: left $rows locked rows(?!.*ERROR)/s; }
my %cases = (
	children => [ family('children', 30), 'UPDATE children_line SET v = 1 WHERE item IN (4, 17, 18)',
		warns_of(3), '4 17 18' ],
	last_chunk => [ family('last_chunk', 12) . harmless('last_chunk'),
		'UPDATE last_chunk_line SET v = 1 WHERE item > 10',
		warns_of(2), '11 12' ],
	limited => [ family('limited', 12) . harmless('limited'), 'UPDATE limited_line SET v = 1 WHERE item IN (2, 3)',
		warns_of(2), '2 3', from => 'limited' ],
	kept_behind => [ family('kept_behind', 4) . in_order('kept_behind'),
		'UPDATE kept_behind_line SET v = 1 WHERE item = 2', warns_of(3), '2 3 4' ],
	kept_beside => [ family('kept_beside', 5) . in_order('kept_beside'),
		'UPDATE kept_beside_line SET v = 1 WHERE item IN (4, 5)', warns_of(2), '4 5' ],
	child_table => [ family('child_table', 3), 'LOCK child_table_line IN SHARE MODE', fails_after(3, 0), '1 2 3',
		where => 'v IN (0,1)' ],
	own_table => [ family('own_table', 1), 'LOCK own_table IN SHARE MODE', fails_after(1, 0), '1' ],
	own_rows => [ family('own_rows', 200), 'UPDATE own_rows SET v = 1', warns_of(200), join(' ', 1 .. 200) ],
	item => [ family('item', 2000) . $counter, 'UPDATE counter SET n = 0', fails_after(280, 0), join(' ', 1 .. 2000),
		chunk_rows => 70 ],
	early => [ family('early', 600), 'UPDATE early_line SET v = 1 WHERE item <= 100 OR item IN (200, 400)',
		warns_of(320), join(' ', 1 .. 100, 111 .. 220, 331 .. 440), chunk_rows => 110 ],
	later => [ family('later', 900), 'UPDATE later_line SET v = 1 WHERE item > 110', fails_after(330, 110),
		join(' ', 111 .. 900), chunk_rows => 110 ]);
foreach my $from (qw(live here))
{
	tables($from => join ';', map { $cases{$_}[0] } sort keys %cases);
}
my @applications = map { session_in($_) } qw(live here);
run($_, join ';', 'SET search_path = app; BEGIN', map { $cases{$_}[1] } sort keys %cases) foreach @applications;

# The first try outlasts the ten seconds, and the job's deadline passes meanwhile.
run('here', schedule_hourly('late') . ';' . family('late', 4) . <<'END');
CREATE SEQUENCE tries; GRANT USAGE ON tries TO batch;
CREATE FUNCTION expire() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	PERFORM nextval('tries'), zk_batch_stop_at('-infinity'), pg_sleep(10);
	LOCK child_table_line;
	RETURN NULL;
END $$;
CREATE TRIGGER expire BEFORE DELETE ON late EXECUTE FUNCTION expire()
END
my $job = caller_session();
$job->send(run_due('late', call_of('purge', from => 'here', table => 'late')));

my %callers;
foreach my $call ((map { [ 'live', $_ ] } sort keys %cases), [qw(here children)])
{
	my ($from, $table) = @$call;
	my $session = $callers{"@$call"} = caller_session();
	run($session, "SELECT zk_lock_acquire('$from/$table')");
	my (undef, undef, undef, undef, %options) = @{ $cases{$table} };
	my $more = 'chunk_rows => ' . ($options{chunk_rows} // 10) . ", resource => '$from/$table'";
	$session->send(call_of('purge', from => $from, %options, table => $table, more => $more));
}
foreach my $call (sort keys %callers)
{
	my ($from, $table) = split ' ', $call;
	like($callers{$call}->wait, $cases{$table}[2], "$cases{$table}[1], in $from");
	is(ids($from, $table), $cases{$table}[3], 'leaves the blocked rows');
	$callers{$call}->quit;
}
like($job->wait, fails_after(4, 0), 'a chunk that is still blocked at the deadline fails the call');
is(ids('here', 'late') . ' / ' . run('here', 'SELECT last_value FROM tries'), '1 2 3 4 / 1',
	'its rows stay, and neither a long wait nor a probe follows');
$_->quit foreach $job, @applications;

# The fence and the destination wait as long as they need.
my $plain = 'CREATE TABLE item (id int PRIMARY KEY)';
foreach my $case (
	[ 'the fence', live => q{SELECT "Zk".zk_fence_check('batch', token) FROM "Zk".zk_fence WHERE resource = 'batch'} ],
	[ 'the destination', archive => 'LOCK app.item' ])
{
	my ($what, $place, $statement) = @$case;
	tables(live => "$plain; INSERT INTO item VALUES (1)", archive => $plain);
	my $other = session_in($place);
	run($other, "BEGIN; $statement");
	my $offset = -s $far->logfile;
	my $caller = batch('move', send => 1);
	my $long = q{SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query_start < clock_timestamp() - interval '0.5 s'};
	await('a long wait', sub { $caller->answered || run($place, $long) || log_since($far, $offset) =~ /ERROR/ });
	run($other, 'COMMIT');
	ok($caller->wait =~ /moved 1 row/ && log_since($far, $offset) !~ /ERROR/, "a long wait for $what");
	$other->quit;
}

stop_rig();
done_testing();
