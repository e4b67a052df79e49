# Two costs under "Limits" in doc/batch-rules.md: the memory for a large row, and the purge of a partitioned table
# without a key.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkBatchRig qw(start_rig stop_rig run call_of caller_session batch tables await);
use ZkTest;

use constant ROW_KB => 5 * 1024;
use constant PARTITIONS => 30;
use constant PURGED_ROWS => 200;

start_rig();

# Returns the most memory, in kB, that a session's backend has had.
sub peak_of
{
	my ($session) = @_;
	return (slurp_file('/proc/' . $session->backend . '/status') =~ /^VmHWM:\s*(\d+)/m)[0];
}

# Moves one row that consists of this character. Returns the caller's growth, as a multiple of that row.
sub memory_for
{
	my ($character, $from, $to) = @_;
	my $item = 'CREATE TABLE item (id int PRIMARY KEY, v text)';
	my $text = sprintf 'repeat(chr(%d), %d)', ord $character, ROW_KB * 1024;
	tables($from => "$item; INSERT INTO item VALUES (1, $text)", $to => $item);

	my $caller = caller_session();
	run($caller, q{SELECT zk_lock_acquire('large')});
	my $before = peak_of($caller);
	run($caller, call_of('move', from => $from, to => $to, more => q{resource => 'large'}));
	my $factor = (peak_of($caller) - $before) / ROW_KB;
	$caller->quit;
	is(run($to, "SELECT v = $text FROM item"), 't', sprintf '%s moves from %s to %s, with %.1f times its size',
		$character, $from, $to, $factor);
	return $factor;
}

SKIP:
{
	skip 'an instrumented server needs more memory', 1 if ZkTest::instrumented();
	my ($plain, $escaped) = slurp_file('doc/batch-rules.md') =~ /up to (\d+) times/g;
	foreach my $places ([qw(live archive)], [qw(here archive)], [qw(live here)])
	{
		cmp_ok(memory_for('x', @$places), '<=', $plain, 'letters stay within the lower limit');
		cmp_ok(memory_for($_, @$places), '<=', $escaped, "$_ stays within the higher limit") foreach qw(\\ " ');
	}
}

# Returns the number of blocks that were read in the tables of the source, once the counts have arrived.
sub blocks_read
{
	my $connections = q{SELECT count(*) FROM pg_stat_activity WHERE usename = 'batch'};
	await('the end of the batch', sub { !run('live', $connections) });
	run('live', 'SELECT pg_stat_force_next_flush()');
	return run('live',
		q{SELECT sum(heap_blks_hit + heap_blks_read) FROM pg_statio_user_tables WHERE schemaname = 'app'});
}

# Purges the first partition through this table. Returns the number of blocks that it has read for each row.
sub blocks_for_row
{
	my ($table) = @_;
	my @partitions = map { "CREATE TABLE day$_ PARTITION OF item FOR VALUES IN ($_)" } 1 .. PARTITIONS;
	my $rows = sprintf 'generate_series(1, %d) id, generate_series(1, %d) day', PURGED_ROWS, PARTITIONS;
	tables(live => join '; ', 'CREATE TABLE item (id int, day int) PARTITION BY LIST (day)', @partitions,
		"INSERT INTO item SELECT * FROM $rows", 'ANALYZE item');
	my $before = blocks_read();
	like(batch('purge', table => $table, where => 'day = 1'), qr/purged ${\ PURGED_ROWS} rows/, "a purge of $table");
	return (blocks_read() - $before) / PURGED_ROWS;
}

cmp_ok(blocks_for_row('item'), '>=', PARTITIONS, 'looks for each row in every partition');
cmp_ok(blocks_for_row('day1'), '<', 10, 'reads only that partition');

stop_rig();
done_testing();
