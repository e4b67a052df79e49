# The dry run of a move with children warns of each missing index, and of no other.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkBatchRig qw(stop_rig run tables batch);
use ZkFamilyRig qw(start_family_rig shop move);
use ZkTest;

start_family_rig();

# Returns the side and the statement of each warning.
sub advice
{
	my ($answer) = @_;
	die $answer if $answer =~ /ERROR/;
	return $answer =~ /WARNING:  \w+: (\w+) table .* has no index.*\nDETAIL:.*\nHINT:  Run (.*?\))\./g;
}

foreach my $places ([qw(live archive)], [qw(here here)])
{
	my %place = (source => $places->[0], destination => $places->[1]);
	shop(from => $place{source}, to => $place{destination});
	unlike(move(where => 'id = 1'), qr/WARNING|ERROR/, "@$places: a move does not warn");
	my @advice = advice(move(more => 'dry_run => true'));
	is(@advice / 2, 6, 'its dry run warns of three tables on each side');
	while (my ($side, $statement) = splice @advice, 0, 2)
	{
		run($place{$side}, $statement);
	}
	unlike(move(more => 'dry_run => true'), qr/WARNING|ERROR/, 'and its statements end the warnings');
}

# Returns the advice for the tables item and part, which these statements create on both sides.
sub advice_for
{
	my ($statements) = @_;
	tables(live => $statements, archive => $statements);
	return join ' ', advice(batch('move_with_children', more => q{children => '{part}', dry_run => true}));
}

sub on_both
{
	my ($columns) = @_;
	return join ' ', map { "$_ CREATE INDEX ON app.part ($columns)" } qw(source destination);
}

my $plain = 'CREATE TABLE item (id text PRIMARY KEY);
	CREATE TABLE part (id int PRIMARY KEY, "Item" text NOT NULL REFERENCES item)';
is(advice_for("$plain; CREATE INDEX ON part $_"), '', "an index that serves: $_")
  foreach '("Item" DESC, id)', 'USING hash ("Item")', '("Item") WHERE "Item" IS NOT NULL';
is(advice_for("$plain; CREATE INDEX ON part $_"), on_both('"Item"'), "an index that does not serve: $_")
  foreach '(id, "Item")', '(id) INCLUDE ("Item")', '(lower("Item"))', '("Item") WHERE id > 9', '("Item" COLLATE "C")';

my $indexed = qq{$plain; CREATE INDEX by_item ON part ("Item")};
is(advice_for("$indexed; UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'by_item'::regclass"),
	on_both('"Item"'), 'an invalid index');
is(advice_for("$indexed; ALTER TABLE part ADD other $_"), 'source CREATE INDEX ON app.part (other)',
	"only the source searches by another key: $_")
  foreach 'text REFERENCES item', 'int REFERENCES part';

my $partitioned = <<"END";
$plain PARTITION BY LIST (id);
CREATE TABLE one PARTITION OF part FOR VALUES IN (1);
CREATE TABLE others ("Item" text NOT NULL, id int NOT NULL);
ALTER TABLE part ATTACH PARTITION others DEFAULT;
CREATE INDEX ON one ("Item")
END
is(advice_for($partitioned), on_both('"Item"'), 'one partition lacks the index');
unlike(batch('move_with_children', more => q{children => '{part}', dry_run => true}),
	qr/CONCURRENTLY/, 'which cannot be created concurrently');
is(advice_for(qq{$partitioned; CREATE INDEX ON others ("Item")}), '', 'each partition has its own');

my $tenants = <<'END';
CREATE TABLE item (tenant int, id int, PRIMARY KEY (tenant, id));
CREATE TABLE part (tenant int, id int, item int, PRIMARY KEY (tenant, id), FOREIGN KEY (tenant, item) REFERENCES item);
INSERT INTO item SELECT n % 2, n FROM generate_series(1, 300) n;
ANALYZE item
END
is(advice_for($tenants), on_both('tenant, item'), 'an index on only a column with few values');
is(advice_for("$tenants; CREATE INDEX ON part ($_)"), '', "a composite key with an index on ($_)")
  foreach 'tenant, item', 'item, tenant', 'item';

my %unselective = (
	'no statistics' => $tenants =~ s/ANALYZE item/ALTER TABLE item SET (autovacuum_enabled = off)/r,
	'one large tenant among small ones' => $tenants =~ s/n % 2/greatest(n, 200)/r,
	'many rows for each tenant and each id' => $tenants =~ s{n % 2, n (.*)300}{n % 110, n / 110 ${1}12100}r);
foreach my $what (sort keys %unselective)
{
	is(advice_for($unselective{$what}), on_both('tenant, item'), "$what: an index on the tenant does not serve");
	is(advice_for("$unselective{$what}; CREATE INDEX ON part (tenant, item)"), '', 'one on both columns does');
}

stop_rig();
done_testing();
