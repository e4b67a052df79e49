# The batch procedures on generated tables: keys, types, partitions and orders of columns. Some run beside an
# application that inserts, updates and deletes. BATCH_SEED and BATCH_TABLES choose the tables.
#
# Either coordinator will do.

use strict;
use warnings;

use List::Util qw(shuffle);
use Test::More;
use ZkBatchRig qw(start_rig stop_rig session_in run batch tables digest);
use ZkTest;

start_rig();
my $seed = $ENV{BATCH_SEED} // 1;
srand $seed;
note "seed $seed";

# Each type has an expression for row n. Those for keys give distinct values.
my %key_types = (
	int => 'n * 7919 % 1009',
	bigint => '-n * 100000000000',
	numeric => 'n / 7.0',
	float8 => 'sqrt(n) / 3',
	text => q{chr(33 + n % 94) || E'"\\\\,{}''' || n},
	'varchar(40)' => q{'é ' || n},
	'char(12)' => q{n || ' x'},
	uuid => 'md5(n::text)::uuid',
	bytea => 'sha256(n::text::bytea)',
	date => q{'0001-01-10'::date - n},
	timestamp => q{'2020-03-29'::timestamp + n * interval '7 min 1.000001 s'},
	timestamptz => q{'1890-01-01Z'::timestamptz + n * interval '400 days 0.5 s'},
	interval => q{n * interval '-1 mon 1 day -1 s'},
	inet => q{'10.0.0.0'::inet + n},
	'int[]' => 'ARRAY[n, NULL]',
	positive => 'n');
my %types = (
	%key_types,
	boolean => 'n % 2 = 0',
	real => q{(ARRAY['NaN', '-Infinity', '-0', '1e-40', '0.1'])[1 + n % 5]::real},
	'numeric(9, 2)' => 'n / 3.0',
	money => 'n::money / 3',
	json => q{format('{"a": %s,   "a": "\u00e9"}', n)::json},
	jsonb => q{jsonb_build_object('k"', repeat('\\', n % 9))},
	'bit(5)' => 'n::bit(5)',
	'"char"' => 'chr(65 + n % 26)::"char"',
	point => 'point(n / 3.0, -n)',
	tstzrange => q{tstzrange('2020-01-01Z'::timestamptz + n * interval '1 h', NULL)},
	tsvector => q{to_tsvector('simple', 'it''s ' || n)},
	timetz => q{'01:02+05:45'::timetz},
	'text[]' => q{ARRAY[['', 'NULL'], [NULL, n || '"']]},
	state => '(enum_range(NULL::state))[1 + n % 2]',
	pair => q{ROW(nullif(n % 3, 0), now()::date)::pair});
my $own_types = q{CREATE TYPE state AS ENUM ('it''s', 'b'); CREATE TYPE pair AS (a int, b date); CREATE DOMAIN positive AS int CHECK (VALUE > 0)};
my @names = ('id', 'n', 't', 'value', '"Order"', '"a b"', '"from"', 'c0', 'size', 'excluded', 'item', 'number', 'written', '"é"');

sub pick { my (@items) = @_; return $items[ rand @items ]; }

# Returns the definition of a table with these columns, in a random order and perhaps with partitions.
sub definition
{
	my ($key, @columns) = @_;
	my $list = join ', ', (shuffle 'serial_number int', map { "$_->{name} $_->{type}" } @columns), 'PRIMARY KEY (' . join(', ', shuffle @$key) . ')';
	return "$own_types; CREATE TABLE item ($list)" if rand() < 0.5;
	return join '; ', $own_types, "CREATE TABLE item ($list) PARTITION BY HASH (@{[ pick(@$key) ]})",
	  map { "CREATE TABLE part$_ PARTITION OF item FOR VALUES WITH (MODULUS 3, REMAINDER $_)" } 0 .. 2;
}

foreach my $number (1 .. $ENV{BATCH_TABLES} // 24)
{
	my @free = shuffle @names;
	my @key = map { { name => shift @free, type => pick(sort keys %key_types) } } 0 .. rand 3;
	my @columns = (@key, map { { name => shift @free, type => pick(sort keys %types), nullable => 1 } } 1 .. rand 8);
	my $names = join ', ', 'serial_number', map { $_->{name} } @columns;
	my $values = join ', ', 'n', map { $_->{nullable} ? "CASE WHEN n % @{[ 2 + int rand 9 ]} <> 0 THEN $types{ $_->{type} } END" : $types{ $_->{type} } } @columns;
	my ($from, $to) = shuffle qw(live archive here);
	my @definitions = map { definition([ map { $_->{name} } @key ], @columns) } 1, 2;
	my $procedure = pick(qw(move move copy purge));
	my $where = "serial_number % @{[ 2 + int rand 3 ]} <> 0";

	tables($from => "$definitions[0]; INSERT INTO item ($names) SELECT $values FROM generate_series(1, 90) n", $to => $definitions[1]);
	my %all = (columns => $names);
	my @expected = (digest($from, %all, where => $procedure eq 'copy' ? 'true' : "NOT $where"), digest($from, %all, where => $procedure eq 'purge' ? 'false' : $where));
	my $answer = batch($procedure, from => $from, to => $to, where => $where, more => 'chunk_rows => ' . pick(7, 25, 1000));
	is_deeply([ scalar $answer =~ /ERROR|WARNING/, map { digest($_, %all) } $from, $to ], [ !1, @expected ], "table $number: $procedure from $from to $to")
	  or diag join "\n", $answer, @definitions;
}

# The application repeats each successful change in the table "expected". A deadlock or an error would end it.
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
CREATE PROCEDURE work() LANGUAGE plpgsql AS \$\$
DECLARE
	next int := 1500;
	chosen int;
BEGIN
	PERFORM setseed(1.0 / $seed);
	WHILE NOT EXISTS (TABLE stop) LOOP
		FOR i IN 1 .. 3 LOOP
			chosen := 1 + random() * next;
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
