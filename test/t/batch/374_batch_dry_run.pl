# A dry run warns of each column type, missing partition and guard that fails the batch, and of no other.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkBatchRig qw(start_rig stop_rig caller_session run call_of batch tables);
use ZkSchedules qw(schedule_hourly run_due);

start_rig();
sub series { my ($count, $values) = @_; return "INSERT INTO item SELECT $values FROM generate_series(1, $count) n"; }

# Two tests. The dry run must pass with exactly these warnings, and the batch must fail if there are any.
sub predicts
{
	my ($label, $warnings, %options) = @_;
	my $procedure = $options{procedure} // 'move';
	my $answer = batch($procedure, %options, more => join ', ', $options{more} // (), 'dry_run => true');
	my $found = join '|', $answer =~ /(?:WARNING|ERROR):  \w+: (.*)/g;
	my $expected = join '\|', map { "[^|]*$_\[^|]*" } @$warnings;
	like($found, qr/^$expected$/, $label);
	$answer = batch($procedure, %options);
	return is($answer =~ /ERROR/ ? 'fails' : 'works', @$warnings ? 'fails' : 'works', 'as the batch shows') || diag $answer;
}

# Only the last of 2,500 rows is unfit.
my $source = q{CREATE TYPE state AS ENUM ('open', 'done'); CREATE DOMAIN size AS int;
	CREATE TABLE item (id int PRIMARY KEY, code text, amount numeric, name text, state state, size size, big bigint); }
  . series(2499, q{n, n, n / 4.0, 'short', 'open', 1, n})
  . q{; INSERT INTO item VALUES (2500, 'x', 0.125, 'much too long', 'done', 9, 1)};
my $narrow = q{CREATE TYPE state AS ENUM ('open'); CREATE DOMAIN size AS int CHECK (VALUE < 5);
	CREATE TABLE item (id bigint PRIMARY KEY, code int, amount numeric(9, 2), name varchar(5), state state, size size, big int)};
my @columns = map { qq{column "$_" of type} } qw(code amount name state size);
foreach my $way ([qw(live archive)], [qw(here live)], [qw(live here)])
{
	my %way = (from => $way->[0], to => $way->[1]);
	tables($way{from} => $source, $way{to} => $narrow);
	predicts("from $way{from} to $way{to}, narrower types that fit pass", [], %way, where => 'id < 2500');
	run($way{from}, series(1500, q{n + 2500, 1, 1, '', 'open', 1, 1}));
	predicts('and each that does not is named', \@columns, %way);
}
foreach my $place (qw(live here))
{
	tables($place => "$source; CREATE TABLE history (LIKE item INCLUDING ALL);
		ALTER TABLE history ALTER code TYPE int USING 0, ALTER name TYPE varchar(5)");
	predicts("within the database $place", [ @columns[ 0, 2 ] ], from => $place, to => $place, more => q{'history'});
}
tables(live => 'CREATE TABLE item (id int PRIMARY KEY); ' . series(3, 'n'), archive => <<'END');
CREATE FUNCTION lowest() RETURNS int LANGUAGE sql AS 'SELECT 0';
CREATE FUNCTION fits(n int) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN RETURN n > lowest(); END';
CREATE DOMAIN positive AS int CHECK (fits(VALUE));
CREATE TABLE item (id positive PRIMARY KEY)
END
predicts('a domain whose check needs the search path', []);

my $dated = 'CREATE TABLE item (id int, at timestamptz, PRIMARY KEY (id, at))';
my $days = "$dated; " . series(40, q{n, timestamptz '2020-01-01 00:00+00' + (n - 1) * interval '24 h'});
my $parted = "$dated PARTITION BY RANGE (at)";
my $january = q{CREATE TABLE january PARTITION OF item FOR VALUES FROM ('2020-01-01 00:00+00') TO ('2020-02-01 00:00+00')};
foreach my $case (
	[ 'a month is missing', "$parted; $january", 9 ],
	[ 'there is no partition', $parted, 40 ],
	[ 'a default partition takes the rest', "$parted; $january; CREATE TABLE rest PARTITION OF item DEFAULT" ],
	[ 'or all rows', "$parted; CREATE TABLE rest PARTITION OF item DEFAULT" ],
	[   'a partition lacks a partition', "$parted; CREATE TABLE rest PARTITION OF item DEFAULT PARTITION BY HASH (id);
		CREATE TABLE half PARTITION OF rest FOR VALUES WITH (MODULUS 2, REMAINDER 0)", '\d+'
	],
	[   'a column of the destination selects the partition',
		'CREATE TABLE item (id int, at timestamptz, shelf int DEFAULT 1) PARTITION BY LIST (shelf);
		CREATE TABLE one PARTITION OF item FOR VALUES IN (1); ALTER TABLE one ADD PRIMARY KEY (id, at)', undef, q{'one'}
	])
{
	my ($label, $definition, $rows, $more) = @$case;
	tables(live => $days, archive => $definition);
	predicts($label, [ $rows ? "no partition for $rows rows" : () ], more => $more);
}
tables(live => $days, archive => "$parted; $january");
predicts('rows that stay need no partition', [], where => 'id <= 31');
predicts('the destination is itself a partition', ['no partition for 9 rows'], more => q{'january'});

my $items = 'CREATE TABLE item (id int PRIMARY KEY, token bigint)';
my $lines = 'CREATE TABLE line (id int PRIMARY KEY, item int REFERENCES item ON DELETE CASCADE, v text);
	CREATE INDEX ON line (item)';
my $family = "$items; $lines; " . series(3, 'n') . q{; INSERT INTO line VALUES (1, 1, 'x'), (2, 2, '2')};
my %children = (procedure => 'move_with_children', more => q{children => '{line}'});
tables(live => $family, archive => "$items; " . $lines =~ s/v text/v int/r);
predicts('the child of a parent that stays does not count', [], %children, where => 'id > 1');
predicts("a child's column", ['"line" .* column "v"'], %children);

sub guard
{
	my ($events, $table, $arguments) = @_;
	return qq{CREATE TRIGGER guard $events ON $table @{[ $arguments =~ /,/ ? 'FOR EACH ROW' : '' ]}
		EXECUTE FUNCTION "Zk".zk_fence_guard($arguments)};
}

my $all = 'BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE';
my $filled = "$items; " . series(3, 'n');
my $needs = 'has a guard that needs the lock "ledger"';
foreach my $case (
	[ 'a guard in the source', guard($all, item => q{'ledger'}), '', "source .* $needs" ],
	[ 'a guard in the destination', '', guard($all, item => q{'ledger'}), "destination .* $needs" ],
	[ "guards for the batch's lock", (guard($all, item => q{'batch'})) x 2 ],
	[ 'guards for other statements', map { guard("BEFORE $_", item => q{'ledger'}) } qw(INSERT DELETE) ],
	[ 'a disabled guard', guard($all, item => q{'ledger'}) . '; ALTER TABLE item DISABLE TRIGGER guard', '' ],
	[ 'a guard by a key', guard('AFTER INSERT OR UPDATE OR DELETE', item => q{'t/', 'id', 'key'}), '', 'a lock below "t/"' ],
	[ 'a token column', '', guard('BEFORE INSERT OR UPDATE', item => q{'ledger', 'token'}), 'with a token column' ])
{
	my ($label, $in_source, $in_destination, @warnings) = @$case;
	tables(live => "$filled; $in_source", archive => "$items; $in_destination");
	predicts($label, \@warnings);
}
tables(live => "$family; " . guard($all, line => q{'ledger'}), archive => "$items; $lines");
predicts('a guard that a cascade fires', [$needs], procedure => 'purge');
predicts('the guard of a child is named once', [qq{"line" .* $needs}], %children);

my $visible = run('live', q{SELECT string_agg(attname, ', ') FROM pg_attribute WHERE attrelid = 'pg_proc'::regclass AND attname <> 'prosrc'});
run('live', "REVOKE SELECT ON pg_proc FROM PUBLIC; GRANT SELECT ($visible) ON pg_proc TO PUBLIC");
tables(live => "$filled; " . guard($all, item => q{'ledger'}), archive => $items);
predicts('a database that hides the source of its functions', [$needs]);
run('live', 'GRANT SELECT ON pg_proc TO PUBLIC');

my $session = caller_session();
tables(live => "$filled; " . guard($all, item => q{'night'}));
my $dry_run = call_of('purge', more => 'dry_run => true');
like($session->query($dry_run), qr/WARNING: .*"night"\nDETAIL: .* unless its job has that name/, 'a dry run without a lock');
run('here', schedule_hourly('night'));
unlike($session->query(run_due('night', $dry_run)), qr/has a guard|ERROR/, "a dry run knows its job's lock");
$session->quit;

stop_rig();
done_testing();
