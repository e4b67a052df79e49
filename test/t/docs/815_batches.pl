# The recipes of doc/batches.md leave the right rows after a sample of interruptions, and the forms that
# the guide warns of do not. 817_batches_all_steps tries every interruption.
#
# Either coordinator will do.

use strict;
use warnings;

use List::Util qw(first);
use Test::More;
use ZkBatches qw(set_up tear_down guide recipe trial interruptions check_recipes);
use ZkTest;

my $node = set_up();
check_recipes(5);

sub procedure { my ($body) = @_; return "CREATE PROCEDURE naive(tick timestamptz) LANGUAGE plpgsql AS \$\$ BEGIN\n$body END \$\$;"; }

sub goes_wrong
{
	my ($name, $recipe, $fault, $harm) = @_;
	my $wrong;
	is(trial($recipe), '', "$name: not without a fault");
	my $found = first { ($wrong = trial($recipe, @$_)) =~ $harm } interruptions($fault);
	ok($found, $name) and note "@$found: $wrong";
	return;
}

my $repeated = qr/has \([^)]*\b(\d\|\d+) \1\b/;
goes_wrong('the obvious move destroys rows', recipe('move', sql => procedure(guide('unsafe-move')), removes => 1, to => ['here']),
	'break', qr/^here has \((?!1\|)/);
goes_wrong('zk_fence_once around chunks skips rows',
	recipe('purge', removes => 1, from => 'here', to => [],
		sql => procedure(q{IF zk_fence_once('purge', tick, zk_fencing_token('purge')) THEN CALL purge_items(tick); END IF;}) . guide('purge')),
	'error', qr/^here has \([1-7]\|/);
goes_wrong('one transaction for two destinations repeats rows',
	recipe('both', sql => procedure('CALL send_day(tick); CALL send_day2(tick);'), to => [qw(dst dst2)]), 'error', $repeated);
goes_wrong('chunks without a token repeat rows', recipe('resume', sql => guide('resume') =~ s/PERFORM zk_fence_present.*//r), 'overtake', $repeated);
like(trial(recipe('watermark', target => 1, sql => guide('watermark') =~ s/10 minutes/0/r)), qr/^dst has \(1\|2 2\|4 3\|8 5\|/,
	'a watermark without a margin misses a row that commits late');

# Runs the move on new tables. Returns its messages, and the ids in the source and in the destination.
sub move_between
{
	my ($source, $destination) = @_;
	my $create = 'DROP TABLE item; CREATE TABLE item %s; GRANT ALL ON item TO batch;';
	sql($node, sprintf($create, $source) . q{INSERT INTO item VALUES (1, 1.25, '2020-01-01'), (2, 2, now())}, 'live');
	sql($node, sprintf($create, $destination), 'archive');
	my (undef, undef, $messages) = $node->psql('postgres', <<'END' . guide('move') . 'CALL move_items(now())', extra_params => [qw(-U batch)]);
DROP PROCEDURE move_items;
DROP FOREIGN TABLE src.item, dst.item;
IMPORT FOREIGN SCHEMA public LIMIT TO (item) FROM SERVER live INTO src;
IMPORT FOREIGN SCHEMA public LIMIT TO (item) FROM SERVER archive INTO dst;
SELECT zk_lock_acquire('move');
END
	return join ' ', $messages, map { sql($node, 'SELECT ARRAY(SELECT id FROM item ORDER BY id)', $_) } qw(live archive);
}

my $columns = '(id bigint, amount numeric, at timestamptz)';
my $discard = q{; CREATE OR REPLACE FUNCTION discard() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
	CREATE TRIGGER discard BEFORE %s ON item FOR EACH ROW EXECUTE FUNCTION discard()};
my %different = (
	'has another column' => '(id bigint, amount numeric, at timestamptz, note text)',
	'rounds a value' => '(id bigint, amount numeric(9, 1), at timestamptz)',
	'has another order of columns' => '(amount numeric, id bigint, at timestamptz)',
	'discards rows' => $columns . sprintf($discard, 'INSERT'));
like(move_between($columns, $different{$_}), qr/ERROR:  the copies in dst.item differ.* \{1,2\} \{\}\z/s, "the move fails if the destination $_")
  foreach sort keys %different;
like(move_between($columns, '(id bigint, amount numeric)'), qr/ERROR:  INSERT has more expressions.* \{1,2\} \{\}\z/s, 'or lacks a column');
like(move_between($columns . sprintf($discard, 'DELETE'), $columns), qr/ERROR:  the copied rows could not be deleted.* \{1,2\} \{1\}\z/s,
	'or if the source keeps its rows');
is(move_between("$columns PARTITION BY LIST (id); CREATE TABLE one PARTITION OF item FOR VALUES IN (1); CREATE TABLE rest PARTITION OF item DEFAULT", $columns),
	' {2} {1}', 'a partitioned source loses only the moved row');

tear_down();
done_testing();
