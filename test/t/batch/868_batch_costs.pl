# A chunk reads the same number of rows in a table of any size, and the user's code keeps its planner settings.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkBatchRig qw(start_rig stop_rig run batch tables await trigger);
use ZkTest;

my (undef, $far) = start_rig();

# Returns the number of rows and index entries that were read in the schema app, once the counts have arrived.
sub reads_in
{
	my ($place) = @_;
	await('the end of the batch', sub { !run($place, q{SELECT count(*) FROM pg_stat_activity WHERE usename = 'batch'}) });
	$far->pg_version >= 15 ? run($place, 'SELECT pg_stat_force_next_flush()') : run($place, 'SELECT pg_sleep(0.6); SELECT pg_sleep(0.6)');
	return run($place, <<'END');
SELECT (SELECT sum(seq_tup_read) FROM pg_stat_user_tables WHERE schemaname = 'app')
	+ (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE schemaname = 'app')
END
}

# One test for each size. "tables" returns the arguments of tables() for that many further rows. The batch takes
# 600 rows in 20 chunks. It may read each further row twice, for the list and the first check, but not in each chunk.
sub reads_little
{
	my ($label, $procedure, $place, $tables, %options) = @_;
	foreach my $size (4000, 12_000)
	{
		tables($tables->($size));
		my $before = reads_in($place);
		my $answer = batch($procedure, where => 'id <= 600', more => 'chunk_rows => 30', %options);
		my $reads = reads_in($place) - $before;
		my $limit = 10 * 600 + ($place eq 'live' ? 2 * $size : 0);
		ok($answer =~ /d 600 rows/ && $reads <= $limit, "$label: a $procedure beside $size rows reads at most $limit") or diag "$reads: $answer";
	}
	return;
}

my $dated = 'CREATE TABLE item (id int, at date, v text, PRIMARY KEY (id, at))';
sub by_day
{
	my ($size) = @_;
	return join '; ', "$dated PARTITION BY RANGE (at)", 'CREATE INDEX ON item (at)',
	  (map { "CREATE TABLE p$_ PARTITION OF item FOR VALUES FROM (date '2020-01-01' + $_) TO (date '2020-01-02' + $_)" } 0 .. 39),
	  "INSERT INTO item SELECT n, date '2020-01-01' + n % 40 FROM generate_series(1, $size) n; ANALYZE item";
}
sub by_hash
{
	my ($size) = @_;
	return join '; ', 'CREATE TABLE item (id int NOT NULL, v varchar PRIMARY KEY) PARTITION BY HASH (v)',
	  (map { "CREATE TABLE p$_ PARTITION OF item FOR VALUES WITH (MODULUS 40, REMAINDER $_)" } 0 .. 39),
	  "INSERT INTO item SELECT n, n FROM generate_series(1, $size) n; ANALYZE item";
}
reads_little('partitions by day', $_, 'live', sub { return (live => by_day(@_), archive => $dated) }) foreach qw(purge move copy);
reads_little('partitions by hash', 'purge', 'live', sub { return (live => by_hash(@_)) });
reads_little('the word "select" in a constant', 'purge', 'live', sub { return (live => by_day(@_)) },
	where => q{id <= 600 AND v IS DISTINCT FROM 'selected'});

# Half of the rows have one parent, so the planner expects far too few. A nested loop would compare each with each key.
tables(live => <<'END');
CREATE TABLE parent AS SELECT 1 AS id;
CREATE TABLE item (id int PRIMARY KEY, parent int) PARTITION BY HASH (id);
CREATE TABLE even PARTITION OF item FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE odd PARTITION OF item FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE INDEX ON item (parent);
INSERT INTO item SELECT n, CASE WHEN n % 2 = 0 THEN 1 ELSE n + 1 END FROM generate_series(1, 6000) n;
ANALYZE item, parent
END
run('live', q{ALTER ROLE batch SET session_preload_libraries = auto_explain;
	ALTER ROLE batch SET auto_explain.log_min_duration = 0; ALTER ROLE batch SET auto_explain.log_analyze = on});
my $offset = -s $far->logfile;
like(batch('purge', where => 'parent IN (SELECT id FROM parent)'), qr/purged 3000 rows/, 'partitions and a subquery');
like(log_since($far, $offset), qr/\A(?!.*Removed by Join Filter: \d{5}).*Delete on/s, 'need no comparison of each row with each key');
run('live', "ALTER ROLE batch RESET $_") foreach qw(session_preload_libraries auto_explain.log_min_duration auto_explain.log_analyze);

# The statistics say that "tenant" is unique, but the 600 rows share one value of it.
foreach my $key ('id, tenant', 'tenant, id')
{
	my $table = "CREATE TABLE item (id int, tenant int, v text, PRIMARY KEY ($key)); CREATE INDEX ON item (tenant)";
	my $others = sub { return "$table; INSERT INTO item SELECT 600 + n, n FROM generate_series(1, $_[0]) n; ANALYZE item"; };
	my $rows = 'INSERT INTO item SELECT n, 0 FROM generate_series(1, 600) n';
	reads_little("a destination with an index on a part of ($key)", 'move', 'archive', sub { return (live => "$table; $rows", archive => $others->(@_)) });
	reads_little("such a source", 'purge', 'live', sub { return (live => $others->(@_) . "; $rows") });
}

# The entries that a scan skips inside an index count only as pages.
foreach my $other (qw(tenant device id))
{
	my $table = "CREATE TABLE item (tenant int, device int, id int, PRIMARY KEY (tenant, device, id)); CREATE INDEX ON item ($other)";
	my $pages = q{SELECT sum(idx_blks_hit + idx_blks_read) FROM pg_statio_user_indexes WHERE schemaname = 'app'};
	tables(archive => $table, live => "$table; INSERT INTO item SELECT 1, n % 2, n FROM generate_series(1, 20000) n; ANALYZE item");
	reads_in('live');
	my $before = run('live', $pages);
	like(batch('move', where => 'id <= 600'), qr/moved 600 rows/, "a move beside an index on $other");
	reads_in('live');
	cmp_ok(run('live', $pages) - $before, '<=', 10 * 600, "the pages of a key of three columns, beside an index on $other");
}

my $plain = 'CREATE TABLE item (id int PRIMARY KEY)';
foreach my $action ('CASCADE', 'SET NULL')
{
	reads_little("a child table with few parents and $action", 'move', 'live', sub { return (archive => $plain, live => <<"END") });
$plain;
INSERT INTO item SELECT generate_series(1, 603);
CREATE TABLE line (item int REFERENCES item ON DELETE $action);
CREATE INDEX ON line (item);
INSERT INTO line SELECT 601 + n % 3 FROM generate_series(1, $_[0]) n;
ANALYZE item, line
END
}

my $changed = q{(SELECT count(*) FROM pg_settings WHERE name ~ '^enable_' AND setting <> reset_val)};
my $log = 'CREATE TABLE log (changed int); ' . trigger('AFTER INSERT OR DELETE', "INSERT INTO log VALUES ($changed); RETURN NULL");
tables(live => by_day(40) . "; $log", archive => "$dated; $log");
like(batch('move', where => "$changed = 0", more => 'chunk_rows => 10'), qr/moved 40 rows/, "the condition has the database's planner settings");
is(join(' ', map { run($_, 'SELECT count(*), max(changed) FROM log') } qw(live archive)), '40|0 40|0', 'and so have the triggers');

stop_rig();
done_testing();
