# ZkBatchTables - generate tables for the tests of the batch procedures. srand() determines the sequence.
#
# Copyright (c) 2026, zklock developers

package ZkBatchTables;

use strict;
use warnings;

use Exporter 'import';
use List::Util qw(shuffle);

our @EXPORT_OK = qw(generate_case generate_key own_types pick);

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
	pair => q{ROW(nullif(n % 3, 0), date '2020-02-01')::pair});
my $own_types = q{CREATE TYPE state AS ENUM ('it''s', 'b'); CREATE TYPE pair AS (a int, b date); CREATE DOMAIN positive AS int CHECK (VALUE > 0)};
my @names = ('id', 'n', 't', 'value', '"Order"', '"a b"', '"from"', 'c0', 'size', 'excluded', 'item', 'number', 'written', '"é"');

sub pick { my (@items) = @_; return $items[ rand @items ]; }

# Returns the statements that create the types which are not built in.
sub own_types { return $own_types; }

# Returns that many columns for a key. Each has a name, a type, and the expression of its value for row n.
sub generate_key
{
	my ($count) = @_;
	my @free = shuffle @names;
	my @types = map { pick(sort keys %key_types) } 1 .. $count;
	return map { { name => shift @free, type => $_, value => $key_types{$_} } } @types;
}

# Other types that can refer to a key. A text keeps the padding of a char(n) only through format().
my %referring_types = (
	int => [qw(bigint smallint)],
	positive => [qw(int bigint)],
	text => [qw(varchar bpchar)],
	'varchar(40)' => ['text'],
	'char(12)' => [qw(text varchar)],
	date => ['timestamp']);

# Conditions. All but the first two print a value, and therefore depend on the styles.
my @conditions = (
	'serial_number % 2 <> 0',
	'serial_number IN (SELECT n FROM generate_series(1, 90) n WHERE n % 4 <> 0)',
	q{(date '2020-01-01' + serial_number)::text !~ '[01]$' OR serial_number % 2 = 0},
	q{length((serial_number * interval '5 h')::text) % 2 = 0 OR serial_number % 2 = 0},
	q{length(int4send(serial_number)::text) < 14 OR serial_number % 2 = 0},
	q{length((serial_number / 7::float8)::text) < 15 OR serial_number % 2 = 0});
my @styles = (q{DateStyle = 'SQL, DMY'}, q{DateStyle = 'German'}, 'IntervalStyle = sql_standard', 'IntervalStyle = iso_8601',
	'bytea_output = escape', 'extra_float_digits = -4');

# The triggers of a source: when each runs, its body, and what the case must know about it. "relay" has a deferred
# trigger that deletes from "extra".
my %triggers = (
	'a log' => [ 'AFTER', 'INSERT INTO log VALUES (OLD.serial_number)' ],
	'a counter' => [ 'BEFORE', 'UPDATE log SET serial_number = serial_number + 1' ],
	'a temporary table' => [ 'AFTER', 'IF OLD.serial_number % 20 = 1 THEN CREATE TEMP TABLE work (); DROP TABLE work; END IF' ],
	'a deletion' => [ 'AFTER', 'DELETE FROM extra WHERE serial_number = OLD.serial_number', 'deletes_others' ],
	'a truncation' => [ 'AFTER', 'IF OLD.serial_number % 20 = 2 THEN TRUNCATE extra; END IF', 'deletes_others' ],
	'a deferred deletion' => [ 'AFTER', 'SET CONSTRAINTS ALL DEFERRED; INSERT INTO relay VALUES (OLD.serial_number)', 'deletes_others' ],
	'a kept row' => [ 'BEFORE', 'IF OLD.serial_number = 50 THEN RETURN NULL; END IF', 'keeps_row' ]);

# Returns the definition of a table with these columns, in a random order, perhaps with partitions or a further index.
sub definition
{
	my ($key, @columns) = @_;
	my $list = join ', ', (shuffle 'serial_number int', map { "$_->{name} $_->{type}" } @columns), 'PRIMARY KEY (' . join(', ', shuffle @$key) . ')';
	my $partitions = pick(0, 0, 0, 3, 3, 25);
	my @statements = ($own_types, "CREATE TABLE item ($list)" . ($partitions ? " PARTITION BY HASH (@{[ pick(@$key) ]})" : ''));
	push @statements, map { "CREATE TABLE part$_ PARTITION OF item FOR VALUES WITH (MODULUS $partitions, REMAINDER $_)" } 0 .. $partitions - 1;
	push @statements, "CREATE INDEX ON item (@{[ pick(@$key) ]})" if rand() < 0.3;
	return join '; ', @statements;
}

# Adds a table that refers to the key. Usually its rows refer only to rows that no condition selects.
sub add_child
{
	my ($case, $name, @key) = @_;
	my $action = pick('NO ACTION', 'RESTRICT', 'CASCADE', 'CASCADE', 'SET NULL', 'SET DEFAULT');
	my $timing = pick('', 'INITIALLY DEFERRED');
	my @types = map { pick($_->{type}, @{ $referring_types{ $_->{type} } // [] }) } @key;
	my $columns = join ', ', map { "$key[$_]{name} $types[$_]" } 0 .. $#key;
	my $values = join ', ', map { $_->{type} eq 'char(12)' ? "format('%s', $_->{name})" : $_->{name} } @key;
	my $names = join ', ', map { $_->{name} } @key;
	my $rows = pick('false', 'serial_number = 50', 'serial_number % 5 = 0', "NOT ($case->{where})");
	$case->{source} .= "; CREATE TABLE $name (serial_number int PRIMARY KEY, $columns,
		FOREIGN KEY ($names) REFERENCES item ($names) ON DELETE $action $timing);
		INSERT INTO $name SELECT serial_number, $values FROM item WHERE $rows";
	push @{ $case->{$_} }, $name foreach qw(others children);
	$case->{label} .= ", $action from (@types) $timing";
	return $action;
}

# Adds a table below both children. A deletion reaches it on one path, and a deferred key checks the other.
sub add_grandchild
{
	my ($case) = @_;
	$case->{source} .= '; CREATE TABLE leaf (a int REFERENCES child2 ON DELETE CASCADE, b int REFERENCES child1 INITIALLY DEFERRED);
		INSERT INTO leaf SELECT serial_number, serial_number FROM child1 JOIN child2 USING (serial_number)';
	push @{ $case->{others} }, 'leaf';
	return;
}

sub add_trigger
{
	my ($case, $name) = @_;
	my ($when, $body, $property) = @{ $triggers{$name} };
	$case->{source} .= <<"END";
; CREATE TABLE log AS SELECT 0 AS serial_number;
CREATE TABLE extra AS SELECT generate_series(40, 90, 5) AS serial_number;
CREATE TABLE relay (serial_number int);
CREATE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS \$\$ BEGIN $body; RETURN OLD; END \$\$;
CREATE FUNCTION relay() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN DELETE FROM extra WHERE serial_number = NEW.serial_number; RETURN NULL; END';
CREATE TRIGGER act $when DELETE ON item FOR EACH ROW EXECUTE FUNCTION act();
CREATE CONSTRAINT TRIGGER relay AFTER INSERT ON relay INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION relay()
END
	push @{ $case->{others} }, 'extra';
	$case->{$property} = 1 if $property;
	$case->{label} .= ", a trigger with $name";
	return;
}

# Returns a hash with these keys:
#
#	source, destination			the statements that create the tables; only the source has rows
#	fill						inserts the rows of item. A WHERE clause for their number n can follow
#	present						such a condition for the rows that the destination should have before
#	columns						of item
#	others, children			the further tables of the source, and those that refer to item
#	where, chunk_rows			arguments of the batch
#	styles						settings of the source
#	keeps_row, deletes_others	what its trigger does
#	locks_row					another transaction should lock a row
#	label
#
# Arguments replace the chosen values. The source then has no children and no trigger.
sub generate_case
{
	my (%fixed) = @_;
	my @free = shuffle @names;
	my @key = map { { name => shift @free, type => pick(sort(keys %key_types), ('char(12)') x 2) } } 0 .. rand 3;
	my @columns = (@key, map { { name => shift @free, type => pick(sort keys %types), nullable => 1 } } 1 .. rand 8);
	my @values = map { $_->{nullable} ? "CASE WHEN n % @{[ 2 + int rand 9 ]} <> 0 THEN $types{ $_->{type} } END" : $types{ $_->{type} } } @columns;
	my %case = (
		columns => join(', ', 'serial_number', map { $_->{name} } @columns),
		where => pick(@conditions),
		chunk_rows => pick(7, 7, 25, 1000),
		present => pick('false', 'n IN (60, 61)', 'n % 30 <> 0', 'n NOT IN (60, 61)'),
		styles => [ grep { rand() < 0.25 } @styles ],
		locks_row => rand() < 0.3,
		others => [],
		children => [],
		label => 'key (' . join(' ', map { $_->{type} } @key) . ')',
		%fixed);
	$case{fill} = "INSERT INTO item ($case{columns}) SELECT @{[ join ', ', 'n', @values ]} FROM generate_series(1, 90) n";
	@case{qw(source destination)} = map { definition([ map { $_->{name} } @key ], @columns) } 1, 2;
	$case{source} .= "; $case{fill}";
	return \%case if %fixed;

	my @actions = map { add_child(\%case, "child$_", @key) } 1 .. pick(0, 0, 1, 2);
	add_grandchild(\%case) if "@actions" eq 'CASCADE CASCADE';
	add_trigger(\%case, pick(sort keys %triggers)) if rand() < 0.35;
	return \%case;
}

1;
