# Limits that doc/batch-rules.md states for values, references and different copies.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkBatchRig qw(stop_rig run batch tables ids both);
use ZkFamilyRig qw(start_family_rig shop move);
use ZkTest;

my (undef, $far) = start_family_rig();

shop(orders => 1, both => 'ALTER TABLE mark ADD image bytea');
run('live', q{UPDATE mark SET image = convert_to(repeat('x', 17 * 1024 * 1024), 'UTF8')});
like(move(), qr/ERROR:  23000: .*32 MB/, 'a bytea of 17 MB exceeds the 32 MB of a family');

# One test. The move must succeed, and leave the note of an order behind.
sub leaves_orphan
{
	my ($label, $key) = @_;
	shop(orders => 1, source => "CREATE TABLE note (id int $key); INSERT INTO note VALUES (1)");
	my $answer = move();
	return is($answer =~ /ERROR/ ? $answer : ids('live', 'orders') . '/' . ids('live', 'note'), '/1', $label);
}

leaves_orphan('a reference without a key leaves an orphan', '');
SKIP:
{
	skip 'NOT ENFORCED needs PostgreSQL 18', 1 if $far->pg_version < 18;
	leaves_orphan('so does a key that is not enforced', 'REFERENCES orders NOT ENFORCED');
}
run('live', 'ALTER ROLE batch SET session_replication_role = replica');
leaves_orphan('so does session_replication_role', 'REFERENCES orders');
run('live', 'ALTER ROLE batch RESET session_replication_role');

my $days = 'CREATE TABLE item (id int, at timestamptz PRIMARY KEY);
	CREATE TABLE part (id int PRIMARY KEY, at timestamp REFERENCES item)';
my $day = q{INSERT INTO item VALUES (1, '2026-03-10'); INSERT INTO part VALUES (1, '2026-03-10')};
foreach my $case ([ 'Asia/Tokyo', qr/ERROR:  23503/, '1 / ' ], [ 'UTC', qr/moved 1 row/, ' / 1' ])
{
	my ($zone, $answer, $rows) = @$case;
	run('live', "SET TimeZone = '$zone'; ALTER ROLE batch SET TimeZone = '$zone'");
	tables(live => "$days; $day", archive => $days);
	like(batch('move_with_children', more => q{children => '{part}'}), $answer, "a key to timestamptz in $zone");
	is(both(), $rows, 'the parent is in one database');
}

my $item = 'CREATE TABLE item (id int PRIMARY KEY, v text)';
tables(live => "$item; INSERT INTO item SELECT generate_series(1, 110), 'new'",
	archive => "$item; INSERT INTO item SELECT generate_series(1, 105), 'old'");
like(batch('move'), qr/moved 0 rows.*after 100 such rows/s, 'more than 100 different copies stop a whole move');
like(batch('move', where => 'id > 105'), qr/moved 5 rows/, 'unless the condition excludes them');

stop_rig();
done_testing();
