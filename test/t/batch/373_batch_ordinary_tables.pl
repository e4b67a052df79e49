# Ordinary tables whose order, types or indexes need care.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkBatchRig qw(start_rig stop_rig session_in run batch tables ids moves await_hold);

sub series { my ($count, $values) = @_; return "INSERT INTO item SELECT $values FROM generate_series(1, $count) n"; }

start_rig();

# Each row refers to another, which is in another chunk.
my $next = 'CASE WHEN n <= 25 THEN n + 5 END';
my $previous = 'CASE WHEN n > 5 THEN n - 5 END';
my $chain = 'CREATE TABLE item (id int PRIMARY KEY, other int REFERENCES item)';
my %chains = (
	'newer rows' => [ $chain, "n, $next" ],
	'older rows' => [ $chain, "n, $previous" ],
	'newer rows by a key of two columns' => [
		'CREATE TABLE item (t text, id int, other int, PRIMARY KEY (t, id), FOREIGN KEY (t, other) REFERENCES item)',
		"'a', n, $next"
	],
	'newer rows by another unique column' =>
	  [ 'CREATE TABLE item (id int PRIMARY KEY, code int UNIQUE, other int REFERENCES item (code))', "n, -n, -$next" ],
	'newer rows in partitions' => [
		"$chain PARTITION BY RANGE (id); CREATE TABLE low PARTITION OF item FOR VALUES FROM (0) TO (15);
		CREATE TABLE high PARTITION OF item DEFAULT", "n, $next"
	]);
foreach my $name (sort keys %chains)
{
	my ($definition, $values) = @{ $chains{$name} };
	my $unlinked = $definition =~ s/(?:, FOREIGN KEY \(.*?\))? REFERENCES item(?: \(code\))?//r;
	moves("a move of rows that refer to $name", $definition, series(30, $values), destination => $unlinked,
		where => 'true', more => 'chunk_rows => 4');
	tables(live => "$definition; " . series(30, $values));
	like(batch('purge', more => 'chunk_rows => 4'), qr/purged 30 rows(?!.*ERROR)/s, 'and a purge');
}
my %purges = (
	'a table without a key' => [ $chain =~ s/PRIMARY KEY/UNIQUE/r =~ s/item\)/item (id))/r, series(30, "n, $next") ],
	'rows that stay do not decide the order' =>
	  [ $chain, series(200, "n, CASE WHEN n > 40 THEN n - 1 ELSE $next END") ],
	'nor do references to the next row, beside longer ones to older rows' => [
		$chain =~ s/\)$/, successor int REFERENCES item)/r,
		series(30, 'n, CASE WHEN n > 20 THEN n - 20 END, CASE n % 2 WHEN 1 THEN n + 1 END')
	],
	'nor does a key that resets' => [
		$chain =~ s/\)$/, hint int REFERENCES item ON DELETE SET NULL)/r,
		series(30, 'n, CASE WHEN n = 30 THEN 1 END, nullif(n + 1, 31)')
	]);
foreach my $name (sort keys %purges)
{
	tables(live => join '; ', @{ $purges{$name} });
	like(batch('purge', where => 'id <= 30', more => 'chunk_rows => 4'), qr/purged 30 rows(?!.*ERROR)/s, $name);
}

# A wider column pads the text of a value.
sub typed { my ($type) = @_; return "CREATE DOMAIN exact AS numeric(14, 4); CREATE TABLE item (id int PRIMARY KEY, v $type)"; }
foreach my $case (
	[ 'numeric(10, 2)', 'numeric(14, 4)', 'nullif(n, 2) / 4.0', 'trim_scale(v)' ],
	[ 'numeric', 'exact', q{CASE WHEN n = 1 THEN 'NaN' ELSE n / 8.0 END}, 'trim_scale(v)' ],
	[ 'int', 'numeric(14, 4)', 'n', 'v::int' ],
	[ 'numeric(10, 2)[]', 'numeric(14, 4)[]', 'ARRAY[n / 4.0, NULL]', 'v::numeric(20, 6)[]' ],
	[ 'char(3)', 'char(8)', 'n', 'v::text' ])
{
	my ($from, $to, $value, $compared) = @$case;
	moves("$from moves into $to", typed($from), series(9, "n, $value"), destination => typed($to), columns => "id, $compared");
}
foreach my $case ([ 'numeric(10, 2)', 'numeric(10, 1)', '1.25' ], [ 'text', 'numeric(10, 1)', q{'007'} ],
	[ 'text', 'char(8)', q{'a '} ], [ 'bpchar', 'char(8)', q{'a '} ])
{
	my ($from, $to, $value) = @$case;
	tables(live => typed($from) . '; ' . series(1, "n, $value"), archive => typed($to));
	like(batch('move') . ids('live'), qr/ERROR:  23000: .* another value.*1$/s, "$value of $from does not move into $to");
}
tables(map { ($_->[0] => typed('numeric') . '; ' . series(1, "n, $_->[1]")) } [ live => '1.50' ], [ archive => '1.5' ]);
like(batch('move'), qr/ERROR:  23000: .* another value/, 'without a scale, the zeros are a part of the value');

# The catalog says that the index descends, so a search goes the wrong way, as after a change of the collation.
my $plain = 'CREATE TABLE item (id int PRIMARY KEY, v int)';
foreach my $case (['purge'], ['move'], ['copy'], [ move_with_children => q{children => '{}'} ])
{
	my ($procedure, $more) = @$case;
	tables(live => "$plain; " . series(5000, 'n, n') . '; ANALYZE item', archive => $plain);
	run('live', q{UPDATE pg_index SET indoption = '3' WHERE indrelid = 'item'::regclass});
	my $answer = batch($procedure, where => 'v % 100 = 0', more => $more);
	like($answer, qr/ERROR:  XX002: left \d+ rows of source table "item"/, "$procedure: a damaged index is reported");
	run('live', $answer =~ /HINT: .* (REINDEX TABLE \S+)/ ? $1 : 'SELECT');
	unlike(batch($procedure, where => 'v % 100 = 0', more => $more), qr/ERROR|WARNING/, 'the hint helps');
	is($procedure eq 'copy' ? 50 - run('archive', 'SELECT count(*) FROM item') :
		  run('live', 'SELECT count(*) FROM item WHERE v % 100 = 0'), 0, 'and no row is left');
}

# The purge waits for the fence after it has listed the keys. The application replaces one row, and adds others.
my $application = session_in('live');
tables(live => "$plain; " . series(3, 'n, n'));
run($application, q{BEGIN; SELECT "Zk".zk_fence_check(resource, token) FROM "Zk".zk_fence});
my $caller = batch('purge', send => 1);
await_hold('live');
run($application, 'UPDATE app.item SET id = 4 WHERE id = 2; INSERT INTO app.item SELECT generate_series(5, 2500); COMMIT');
like($caller->wait, qr/purged 2 rows(?!.*(?:ERROR|WARNING))/s, 'a row that the application has deleted is not reported');
$application->quit;

stop_rig();
done_testing();
