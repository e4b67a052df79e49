# Batches in a job: their row count, their deadline, and the warning about dry runs.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkSchedules qw(job_server tick schedule_hourly run_due job runs);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);
my $s = ZkTest::Session->new($node);
my $t2 = tick(2);

# The trigger moves the deadline into the past during the first chunk, so that no case depends on the clock.
sql($node, <<'END');
CREATE TABLE item (id int PRIMARY KEY, value int);
CREATE TABLE old_item (LIKE item INCLUDING ALL);
CREATE TABLE late_item (LIKE item INCLUDING ALL);
CREATE TABLE afterwards ();
CREATE FUNCTION expire() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM public.zk_batch_stop_at('-infinity'); RETURN NULL; END $$;
CREATE TRIGGER expire AFTER INSERT ON late_item FOR EACH ROW EXECUTE FUNCTION expire();
CREATE PROCEDURE tidy() LANGUAGE plpgsql AS $$ BEGIN CALL zk_batch_purge('item', 'true', NULL); END $$;
END
$s->query('SET client_min_messages = warning');

my $passed = q{SELECT zk_batch_stop_at('-infinity')};
my $distant = q{SELECT zk_batch_stop_at(now() + '1 day')};
my $purge = q{CALL zk_batch_purge('item', 'true', NULL, chunk_rows => 10)};
my $dry_run = q{CALL zk_batch_purge('item', 'true', NULL, dry_run => true)};

# batch($procedure, $destination, $condition): a move or copy in chunks of ten rows.
sub batch
{
	my ($procedure, $destination, $condition) = @_;
	return "CALL zk_batch_$procedure('item', '@{[ $condition // 'true' ]}', NULL, NULL, '$destination', chunk_rows => 10)";
}

# Fills the source with 30 rows, and stores a new job.
sub prepare
{
	my ($name, @settings) = @_;
	sql($node, 'TRUNCATE item, old_item, late_item, afterwards; INSERT INTO item SELECT generate_series(1, 30), 0');
	sql($node, schedule_hourly($name, @settings));
	return;
}

# Calls the job with these statements, and a last one that shows whether the command has continued.
sub call
{
	my ($name, @statements) = @_;
	return $s->query(run_due($name, join '; ', @statements, 'INSERT INTO afterwards DEFAULT VALUES'));
}

sub night
{
	my ($name, @statements) = @_;
	prepare($name);
	return call($name, @statements);
}

# The latest attempt, the rows in the source, and how often the last statement has run.
sub result
{
	my ($name) = @_;
	return sql($node, "SELECT outcome, rows_done, (SELECT count(*) FROM item), (SELECT count(*) FROM afterwards) FROM zk_job_runs('$name') LIMIT 1");
}

# Counts
is(night('counts', $distant, batch('copy', 'old_item', 'id <= 5'), batch('move', 'old_item', 'id <= 25'), $purge), "done|$t2",
	'batches before their deadline are silent');
is(result('counts'), 'done|35|0|1', 'their rows add up');
night('empty', batch('move', 'old_item', 'false'));
is(result('empty'), 'done|0|30|1', 'a batch without rows counts zero');
prepare('fails');
sql($node, 'ALTER TABLE old_item ADD CONSTRAINT small CHECK (id <= 20)');
like(call('fails', batch('move', 'old_item')), qr/ERROR:  23514/, 'the third chunk fails');
like(log_since($node, 0), qr/job "fails": tick .* failed after [\d.]+ s, caller "a", 20 rows: 23514/, 'the log has the committed rows');
sql($node, 'ALTER TABLE old_item DROP CONSTRAINT small');

# A retry after the deadline
like(call('fails', $passed, batch('move', 'old_item')), qr/ERROR:  55000: the deadline of job "fails" has passed/, 'an empty retry fails');
is(job($node, 'fails', 'state, failures'), 'failing|2', 'so it hides no failure');
like(night('copied', batch('copy', 'old_item'), $passed, $purge), qr/ERROR:  55000: the deadline/, 'copied rows do not permit a stop');

# A clean stop
like(night('stops', batch('move', 'late_item')), qr/WARNING:  01000: zk_batch_move has stopped at the deadline.*^done\|\Q$t2\E\z/ms,
	'a stopped move warns, and the call is done');
is(result('stops'), 'stopped|10|20|0', 'the later statements do not run');
is(job($node, 'stops', 'state, last_tick'), "idle|$t2", 'the tick is finished');
like(log_since($node, 0), qr/job "stops": tick .* stopped after [\d.]+ s, caller "a", 10 rows$/m, 'the log shows the stop');
sql($node, q{SELECT zk_job_add_tick('stops')});
call('stops', batch('move', 'old_item'));
is(result('stops'), 'done|20|0|1', 'the next tick has no deadline, and takes the rest');

is(night('last', batch('move', 'late_item', 'id <= 10')) . result('last'), "done|${t2}done|10|20|1", 'a batch without remaining rows is complete');
night('second', batch('move', 'old_item', 'id <= 5'), $passed, q{CALL zk_batch_purge('missing', 'true', NULL)});
is(result('second'), 'stopped|5|25|0', 'a later batch stops before it reads its table');
night('replaced', $passed, q{SELECT zk_batch_stop_at('infinity')}, 'CALL tidy()');
is(result('replaced'), 'done|30|0|1', 'infinity removes the deadline');

# A slow machine can reach the deadline before the first chunk, and then needs another attempt.
prepare('delay');
poll_until(sub { call('delay', q{SELECT zk_batch_stop_at(clock_timestamp() + '1 s')}, $purge =~ s/\)$/, chunk_delay => '1 day')/r) !~ /55000/ });
is(result('delay'), 'stopped|10|20|0', 'the deadline ends chunk_delay');

# Stops that are not clean
like(night('copy', batch('move', 'old_item', 'id = 1'), batch('copy', 'late_item')), qr/ERROR:  55000: zk_batch_copy has not finished/,
	'a copy fails at the deadline');
prepare('refused');
sql($node, 'SET session_replication_role = replica; INSERT INTO late_item VALUES (1, 1)');
like(call('refused', batch('move', 'old_item', 'id = 30'), batch('move', 'late_item')), qr/ERROR:  23000/, 'refused rows raise their error after a stop');

# Missed ticks
prepare('backlog', q{max_delay => '1 day'});
call('backlog', q{SELECT zk_batch_stop_at($1 + interval '45 minutes')}, $purge);
is(runs($node, 'backlog', 'outcome, rows_done'), "done|30\nstopped|0\nstopped|0", 'missed ticks stop without blocking the latest one');

# Nested code
foreach my $case ([ procedure => 'CALL tidy()' ], [ block => "DO \$\$ BEGIN $purge; END \$\$" ])
{
	my ($name, $statement) = @$case;
	like(night($name, $distant, $statement), qr/ERROR:  0A000: zk_batch_purge cannot run inside/, "a batch in a $name is refused");
	is(result($name), 'failed||30|0', "$name: before it changes a row");
}
prepare('around');
$s->query('DO $block$ DECLARE o text; t timestamptz; BEGIN ' . run_due('around', "$distant; $purge", 'NULL', 'o', 't') . '; END $block$');
is(result('around'), 'done|30|0|0', 'a block around the job is permitted');
prepare('inner');
night('outer', $passed, "CALL zk_job_run_due('inner', \$\$$purge\$\$)");
is(result('inner'), 'done|30|0|1', 'a nested job does not inherit the deadline');
prepare('client');
like($s->query("SELECT zk_job_begin('client'); $passed"), qr/ERROR:  55000: zk_batch_stop_at can only/, 'a client has no command to stop');
like($s->query('SELECT zk_batch_stop_at(NULL)'), qr/ERROR:  22004/, 'a deadline is not null');

# Dry runs
$s->query($dry_run);
like($s->query(q{SELECT zk_job_end('client')}), qr/WARNING:  01000: job "client" has made only dry runs/, 'a client with only a dry run is warned');
like(night('dry', $passed, $dry_run), qr/WARNING:  01000: job "dry" has made only dry runs.*^done\|/ms, 'so is a command, whatever its deadline');
is(runs($node, 'dry', 'outcome, rows_done, error'), 'done||the attempt has made only dry runs', 'the history says so');
is(night('rehearsed', $dry_run, $purge) . runs($node, 'rehearsed', 'error'), "done|$t2", 'a dry run before a real batch is silent');

$s->quit;
$node->stop;
done_testing();
