# The rules of the batch procedures hold in every chunk, and not only in the first.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkBatchRig qw(start_rig stop_rig session_in run batch tables ids both hold_at await_hold);
use ZkTest;

start_rig();
my $plain = 'CREATE TABLE item (id int PRIMARY KEY, v text)';
my $rows = q{INSERT INTO item SELECT n, 'old' FROM generate_series(1, 6) n};
my $filled = "$plain; $rows";

# Returns the messages of a batch with chunks of two rows. The statement waits for a lock of the second chunk,
# and therefore precedes the third.
sub before_last_chunk
{
	my ($procedure, $place, $statement) = @_;
	my $release = $procedure eq 'purge' ? hold_at('live', 'DELETE', 3) : hold_at('archive', 'INSERT', 3);
	my $caller = batch($procedure, more => 'chunk_rows => 2', send => 1);
	await_hold('archive');
	my ($other, $observer) = map { session_in($place) } 1, 2;
	$other->send("SET search_path = app; $statement");
	waits_behind_others($observer, $other) or die "does not wait: $statement";
	$release->();
	$other->wait !~ /ERROR/ or die "has failed: $statement";
	$_->quit foreach $other, $observer;
	return $caller->wait;
}

foreach my $case ([ qw(move live), '5 6 / 1 2 3 4' ], [ qw(move archive), '5 6 / 1 2 3 4' ],
	[ qw(copy archive), '1 2 3 4 5 6 / 1 2 3 4' ], [ qw(purge live), '5 6 / ' ])
{
	my ($procedure, $place, $expected) = @$case;
	tables(live => $filled, archive => $plain);
	like(before_last_chunk($procedure, $place, q{SELECT "Zk".zk_fence_check('batch', 1e15::bigint)}), qr/ZK002/,
		"a newer token in $place stops a $procedure");
	is(both(), $expected, 'before its next chunk');
	run($place, q{SELECT "Zk".zk_fence_reset('batch')});
}

# The first foreign key to a table changes its row in pg_class. A further one does not.
my $child = 'CREATE TABLE %s (item int REFERENCES item ON DELETE %s)';
tables(live => "$filled; " . sprintf($child, 'note', 'CASCADE'), archive => $plain);
before_last_chunk('move', 'live', 'BEGIN; LOCK item; ' . sprintf($child, 'line', 'SET NULL') . '; INSERT INTO line VALUES (5); COMMIT');
is(run('live', 'TABLE line'), 5, 'a second foreign key is noticed');

# Row 1 and its child have the same ctid.
tables(live => "$filled; " . sprintf($child, 'line', 'CASCADE') . '; INSERT INTO line VALUES (1)', archive => $plain);
like(batch('move', more => 'dry_run => true'), qr/ERROR:  55000: .* rows of app\.line/, 'a child at the place of a moved row');

tables(archive => $plain, live => <<"END");
$plain PARTITION BY LIST (id);
CREATE TABLE part PARTITION OF item DEFAULT;
$rows;
CREATE TABLE line AS SELECT 5 AS item;
CREATE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN DELETE FROM line WHERE item = OLD.id; RETURN NULL; END';
CREATE TRIGGER act AFTER DELETE ON part FOR EACH ROW EXECUTE FUNCTION act()
END
batch('move');
is(run('live', 'TABLE line'), 5, "a partition's own trigger deletes no other rows");

SKIP:
{
	skip 'the server lacks ICU', 1 if !run('archive', q{SELECT count(*) FROM pg_collation WHERE collprovider = 'i'});
	tables(live => $filled, archive => <<'END');
CREATE COLLATION any_case (provider = icu, locale = '@colStrength=secondary', deterministic = false);
CREATE TABLE item (id int PRIMARY KEY, v text COLLATE any_case);
INSERT INTO item VALUES (1, 'OLD')
END
	like(batch('move'), qr/ERROR:  23000/, 'a copy that differs only in case is different');
}

tables(live => $filled, archive => <<'END');
CREATE TABLE item (id int PRIMARY KEY, v text, patience text DEFAULT current_setting('idle_in_transaction_session_timeout'))
END
batch('move', more => 'chunk_rows => 2');
is(run('archive', 'SELECT DISTINCT patience FROM item'), '1min', 'the other server ends an abandoned chunk');

stop_rig();
done_testing();
