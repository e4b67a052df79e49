# The jobs of doc/batches.md and doc/job-commands.md leave the right rows after a sample of interruptions, and the
# forms that the manual warns of do not. 817_batches_all_steps tries every interruption.
#
# Either coordinator will do.

use strict;
use warnings;

use List::Util qw(first);
use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkBatches qw(set_up tear_down guide twice recipe trial interruptions check_recipes);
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
my $old_rows = q{FROM src.item WHERE at < tick - interval '30 days'};
goes_wrong('a copy with a separate DELETE destroys rows',
	recipe('move', sql => procedure("INSERT INTO dst.item SELECT * $old_rows; DELETE $old_rows;"), removes => 1, to => ['here']),
	'break', qr/^here has \((?!1\|)/);
goes_wrong('zk_fence_once around chunks skips rows', recipe('purge', removes => 1, from => 'here', to => [], sql => procedure(<<'END')), 'error', qr/^here has \([1-7]\|/);
IF zk_fence_once('purge', tick, zk_fencing_token('purge')) THEN
	LOOP
		DELETE FROM src.item WHERE id IN (SELECT id FROM src.item WHERE at < tick - interval '30 days' LIMIT 2);
		EXIT WHEN NOT FOUND;
		COMMIT;
	END LOOP;
END IF;
END
goes_wrong('one transaction for two destinations repeats rows',
	recipe('both', sql => procedure('CALL send_day(tick); CALL send_day2(tick);'), to => [qw(dst dst2)]), 'error', $repeated);

my $loop = procedure(<<'END');
LOOP
	PERFORM zk_fence_present('dst.zk_fence_remote', 'loop');
	INSERT INTO dst.item SELECT * FROM src.item WHERE id > (SELECT coalesce(max(id), 0) FROM dst.item)
		AND id <= (SELECT max(id) FROM src.item WHERE at < tick - interval '10 minutes') ORDER BY id LIMIT 2;
	EXIT WHEN NOT FOUND;
	COMMIT;
END LOOP;
END
goes_wrong('a loop without a token repeats rows', recipe('loop', sql => $loop =~ s/PERFORM zk_fence_present.*//r), 'overtake', $repeated);
my $fenced = recipe('loop', sql => $loop);
is(join('', trial($fenced), map { trial($fenced, @$_) } interruptions('overtake')), '', 'one with a token does not');
like(trial(recipe('watermark', target => 1, sql => guide('watermark') =~ s/10 minutes/0/r)), qr/^dst has \(1\|2 2\|4 3\|8 5\|/,
	'a watermark without a margin misses a row that commits late');

# The guide's other blocks on partitions, a composite key, a timestamp in UTC and another order of columns. The
# session has another time zone. Row 3 is from the day before the tick in UTC, and row 2 in that zone.
my $tick = q{'2020-01-02 02:00Z'};
sub new_tables
{
	my $create = <<"END";
DROP TABLE IF EXISTS item, orders, order_line CASCADE;
CREATE TABLE item (%s, PRIMARY KEY (id, at)) PARTITION BY HASH (id);
CREATE TABLE odd PARTITION OF item FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE even PARTITION OF item FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE TABLE orders (id bigint, placed_at timestamp, PRIMARY KEY (id, placed_at)) PARTITION BY HASH (id);
CREATE TABLE orders_0 PARTITION OF orders FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE orders_1 PARTITION OF orders FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE TABLE order_line (order_id bigint, line_no int, placed_at timestamp, PRIMARY KEY (order_id, line_no),
	FOREIGN KEY (order_id, placed_at) REFERENCES orders ON DELETE CASCADE);
GRANT ALL ON item, orders, order_line TO archiver;
END
	sql($node, sprintf($create, 'at timestamp, amount numeric, id bigint'), 'history');
	sql($node, sprintf($create, 'id bigint, amount numeric, at timestamp') . <<'END', 'shop');
INSERT INTO item VALUES (1, 10, '2019-01-01'), (2, 20, '2019-12-31 20:00'), (3, 30, '2020-01-01 20:00'), (4, 40, '2020-01-02 01:55');
INSERT INTO orders SELECT id, at FROM item;
INSERT INTO order_line SELECT id, id, at FROM item
END
	return;
}

# Runs a block's procedure, or else its statements, and returns the result of a query in the source and in the destination.
sub result_of
{
	my ($block, $query) = @_;
	my ($procedure) = guide($block) =~ /PROCEDURE (\w+)/;
	my $definition = $procedure ? "DROP PROCEDURE IF EXISTS $procedure;\n" . guide($block) : '';
	my $command = $procedure ? "CALL $procedure($tick)" : guide($block) =~ s/\$1/timestamptz $tick/gr;
	new_tables();
	sql($node, "SELECT zk_job_schedule('$block/types', '12 months', first_at => '2020-01-01Z')", 'jobs');
	$node->safe_psql('jobs', <<"END", extra_params => [qw(-U archiver)]);
DROP FOREIGN TABLE src.item, dst.item;
IMPORT FOREIGN SCHEMA public LIMIT TO (item) FROM SERVER shop INTO src;
IMPORT FOREIGN SCHEMA public LIMIT TO (item) FROM SERVER history INTO dst;
$definition
SET timezone = 'Asia/Tokyo';
CALL zk_job_run_due('$block/types', \$\$$command\$\$)
END
	return join ' / ', map { sql($node, $query, $_) =~ s/\n/ /gr } qw(shop history);
}

my $items = 'SELECT id, amount FROM item ORDER BY id';
is(result_of('fan-out', $items), '1|10 2|20 3|30 4|40 / 3|30', 'the fan-out sends the day in UTC');
is(result_of('watermark', $items), '1|10 2|20 3|30 4|40 / 1|10 2|20 3|30', 'the watermark keeps its margin');
sql($node, 'DELETE FROM total', 'history');
result_of('roll-up', $items);
is(sql($node, 'TABLE total', 'history'), '2020-01-01 00:00:00+00|30', 'the roll-up adds that day up');
is(result_of('children', 'SELECT id, line_no FROM orders FULL JOIN order_line ON order_id = id ORDER BY 1'),
	'2|2 3|3 4|4 / 1|1', 'a parent moves with its child');

# The guide's warning. Row 1 has the ctid of a row in the other partition.
new_tables();
$node->safe_psql('jobs', q{DELETE FROM src.item WHERE at < '2019-06-01'::timestamptz}, extra_params => [qw(-U archiver)]);
cmp_ok(sql($node, 'SELECT count(*) FROM item', 'shop'), '<', 3, 'a DELETE through postgres_fdw hits another partition');

tear_down();
done_testing();
