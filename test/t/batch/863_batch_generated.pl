# The batch procedures on generated tables: keys, types, partitions, foreign keys, triggers and output styles.
# BATCH_SEED and BATCH_TABLES choose the tables. Two oracles judge the result:
#
# - Where a plain DELETE succeeds, a purge leaves the same rows in all tables.
# - After a move or copy, every row of every table still exists, unchanged, in one of the databases.
#
# Both leave out the table "log". Further moves run beside an application that inserts, updates and deletes.
# 975_batch_beside_application.pl places single writes at chosen steps.
#
# Either coordinator will do.

use strict;
use warnings;

use List::Util qw(any shuffle uniq);
use Test::More;
use ZkBatchRig qw(start_rig stop_rig session_in run batch tables digest);
use ZkBatchTables qw(generate_case);
use ZkTest;

start_rig(undef, "shared_preload_libraries = 'pg_stat_statements'");
run('live', 'CREATE EXTENSION pg_stat_statements SCHEMA public');
my $seed = $ENV{BATCH_SEED} // 1;
srand $seed;
note "seed $seed";

# Returns the hashes of the rows of a table, in order.
sub rows_of
{
	my ($place, $table, $columns, $where) = @_;
	return [ split /\n/, run($place, "SELECT md5(ROW($columns)::text) FROM $table WHERE @{[ $where // 'true' ]} ORDER BY 1") ];
}

# Returns the rows of the source's tables other than item.
sub others_of { my ($case, $place) = @_; return { map { ($_ => rows_of($place, $_, "$_.*")) } @{ $case->{others} } }; }

# Returns what a plain DELETE leaves, or nothing if it fails.
sub plain_delete
{
	my ($case, $place, $where) = @_;
	my $session = session_in($place);
	my $answer = $session->query("SET search_path = app; BEGIN; DELETE FROM item WHERE $where;" . 'SET CONSTRAINTS ALL IMMEDIATE;' x 3);
	my @remaining = $answer =~ /ERROR/ ? () : (rows_of($session, 'item', $case->{columns}), others_of($case, $session));
	run($session, 'ROLLBACK');
	$session->quit;
	return @remaining;
}

# Runs the batch, with the case's styles as those of its source. Returns its messages.
sub run_case
{
	my ($case, $procedure, $from, $to) = @_;
	my @styles = map { "SET $_" } @{ $case->{styles} };
	run($from, "ALTER ROLE batch IN DATABASE $from $_") foreach $from eq 'here' ? () : @styles;
	my $answer = batch($procedure, from => $from, to => $to, where => $case->{where}, more => "chunk_rows => $case->{chunk_rows}",
		before => $from eq 'here' ? join ';', @styles : '');
	run($from, "ALTER ROLE batch IN DATABASE $from RESET ALL") if $from ne 'here';
	return $answer;
}

# Each of these returns the result of a case, what it should be, and the messages. $selected is the condition in a
# form that does not depend on styles.
sub try_purge
{
	my ($case, $from, $selected) = @_;
	my $locker = $case->{locks_row} && session_in($from);
	if ($locker)
	{
		my $number = run($locker, "BEGIN; SELECT serial_number FROM app.item
			WHERE serial_number = (SELECT serial_number FROM app.item WHERE $selected ORDER BY 1 OFFSET 9 LIMIT 1) FOR UPDATE");
		$selected .= " AND serial_number <> $number" if $number ne '';
	}
	my @expected = plain_delete($case, $from, $selected);
	my $young = rows_of($from, 'item', $case->{columns}, "NOT ($selected)");
	my $answer = run_case($case, 'purge', $from);
	$locker->quit if $locker;
	my $has_failed = $answer =~ /ERROR/ ? 1 : 0;
	my $is_kept = $case->{keeps_row} && run($from, "SELECT count(*) FROM item WHERE $selected");
	return ([ $has_failed, rows_of($from, 'item', $case->{columns}, "NOT ($selected)") ], [ 1, $young ], $answer) if !@expected || $is_kept;
	return ([ $has_failed, rows_of($from, 'item', $case->{columns}), others_of($case, $from) ], [ 0, @expected ], $answer);
}

sub try_transfer
{
	my ($case, $procedure, $from, $to, $selected) = @_;
	my ($all, $old, $young) = map { rows_of($from, 'item', $case->{columns}, $_) } 'true', $selected, "NOT ($selected)";
	my $others = others_of($case, $from);
	my $has_children = any { run($from, "SELECT count(*) FROM $_ WHERE $selected") } @{ $case->{children} };
	run($to, "$case->{fill} WHERE ($case->{present}) AND " . $selected =~ s/serial_number/n/gr);
	my $answer = run_case($case, $procedure, $from, $to);
	my ($source, $destination) = map { rows_of($_, 'item', $case->{columns}) } $from, $to;
	my $may_fail = $procedure eq 'move' && ($has_children || $case->{keeps_row} || $case->{deletes_others});
	if ($may_fail && $answer =~ /ERROR:  (?:55000|23503|23001)/)
	{
		return ([ [ uniq sort @$source, @$destination ], others_of($case, $from) ], [ $all, $others ], $answer);
	}
	return ([ scalar $answer =~ /ERROR|WARNING/, $source, $destination, others_of($case, $from) ],
		[ !1, $procedure eq 'move' ? $young : $all, $old, $others ], $answer);
}

# Notes which shortcuts the last batch has taken on the other server, and whether it has left them again.
my %paths;
sub note_paths
{
	my ($procedure) = @_;
	my %patterns = (plain => '^INSERT INTO app.item', ordinary => '^WITH written', compare => 'AS differs');
	my %calls = map { ($_ => run('live', "SELECT coalesce(sum(calls), 0) FROM public.pg_stat_statements WHERE query ~ '$patterns{$_}'")) } keys %patterns;
	$paths{"$procedure: a plain INSERT"}++ if $calls{plain};
	$paths{"$procedure: back from a plain INSERT"}++ if $calls{plain} && $calls{ordinary} > 1;
	$paths{'copy: the comparison first'}++ if $calls{compare} > $calls{plain} + $calls{ordinary};
	$paths{'copy: back from that'}++ if $calls{compare} > $calls{plain} + $calls{ordinary} && $calls{ordinary} > 1;
	return;
}

# The first tables aim at the shortcuts, and at a purge that meets a locked row.
my @aimed = ([ move => present => 'n IN (60, 61)' ], [ copy => present => 'n IN (60, 61)' ],
	[ copy => present => 'n NOT IN (60, 61)' ], ([ purge => locks_row => 1 ]) x 2);
my $count = $ENV{BATCH_TABLES} // 48;
foreach my $number (1 .. $count)
{
	my $procedure = (qw(move purge copy move purge))[ $number % 5 ];
	my ($from, $to) = shuffle qw(live archive here);
	my @fixed;
	($from, $to, $procedure, @fixed) = (qw(live archive), @{ shift @aimed }, chunk_rows => 7) if @aimed;
	my $case = generate_case(@fixed);
	tables($from => $case->{source}, $to => $case->{destination});
	my $numbers = run($from, join '', (map { "SET $_;" } @{ $case->{styles} }),
		"SELECT array_agg(serial_number) FROM item WHERE $case->{where};", map { 'RESET ' . s/ =.*/;/r } @{ $case->{styles} });
	my $selected = "serial_number = ANY ('@{[ $numbers || '{}' ]}')";

	run('live', 'SELECT public.pg_stat_statements_reset()');
	my ($got, $expected, $answer) = $procedure eq 'purge' ? try_purge($case, $from, $selected) : try_transfer($case, $procedure, $from, $to, $selected);
	is_deeply($got, $expected, "table $number: $procedure from $from to $to, $case->{label}") or diag join "\n", $answer, @$case{qw(where source destination)};
	note_paths($procedure);
}
note "$_: $paths{$_}" foreach sort keys %paths;
is(scalar keys %paths, 6, 'the tables reach each shortcut, and the way back from it') if $count >= 200 || !grep { $ENV{$_} } qw(BATCH_SEED BATCH_TABLES);

# The application repeats each successful change in the table "expected". A deadlock or an error would end it. It
# also updates children, and then their parents, which a trigger of the move does in the opposite order.
foreach my $way ([qw(live archive)], [qw(here archive)], [qw(live here)])
{
	my ($from, $to) = @$way;
	my $table = 'CREATE TABLE item (id int PRIMARY KEY, amount int, old boolean)';
	tables($to => $table, $from => <<"END");
$table;
INSERT INTO item SELECT n, 0, true FROM generate_series(1, 1500) n;
CREATE TABLE expected AS TABLE item;
CREATE INDEX ON expected (id);
CREATE TABLE stop ();
CREATE TABLE line (item int PRIMARY KEY, changes int);
INSERT INTO line SELECT id, 0 FROM item;
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE line SET changes = -1 WHERE item = OLD.id; RETURN NULL; END';
CREATE TRIGGER touch AFTER DELETE ON item FOR EACH ROW WHEN (current_user = 'batch') EXECUTE FUNCTION touch();
CREATE PROCEDURE work() LANGUAGE plpgsql AS \$\$
DECLARE
	next int := 1500;
	chosen int;
BEGIN
	PERFORM setseed(1.0 / $seed);
	WHILE NOT EXISTS (TABLE stop) LOOP
		FOR i IN 1 .. 3 LOOP
			chosen := 1 + random() * next;
			UPDATE line SET changes = changes + 1 WHERE item = chosen;
			UPDATE item SET amount = amount + 1, old = random() < 0.8 WHERE id = chosen;
			UPDATE expected e SET (amount, old) = (i.amount, i.old) FROM item i WHERE (e.id, i.id) = (chosen, chosen);
		END LOOP;
		WITH d AS (DELETE FROM item WHERE id = chosen + 1 RETURNING id) DELETE FROM expected WHERE id IN (TABLE d);
		next := next + 1;
		WITH i AS (INSERT INTO item VALUES (next, 0, true) RETURNING *) INSERT INTO expected TABLE i;
		PERFORM pg_sleep(0.002);
		COMMIT;
	END LOOP;
END \$\$
END
	my $application = session_in($from);
	$application->send('SET search_path = app; CALL work()');
	my @errors = grep { /ERROR/ } map { batch('move', from => $from, to => $to, where => 'old', more => 'chunk_rows => 100') } 1 .. 3;
	run($from, 'INSERT INTO stop DEFAULT VALUES');
	is_deeply([ $application->wait, @errors ], [''], "from $from to $to: neither the application nor the moves fail");
	$application->quit;
	is(run($from, 'SELECT max(id) > 1500, max(amount) > 0 FROM expected'), 't|t', 'the application has worked');
	batch('move', from => $from, to => $to, where => 'old');
	is_deeply([ map { digest($_) } $from, $to ], [ map { digest($from, table => 'expected', where => $_) } 'NOT old', 'old' ], 'each row has its last values, once');
}

stop_rig();
done_testing();
