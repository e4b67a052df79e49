# A write through a parent is checked even if SPI stops it after a number of rows.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 40s');
plan skip_all => 'no PL/Python' unless sql($node, q{SELECT count(*) FROM pg_available_extensions WHERE name = 'plpython3u'});

# In both trees, only the second of three rows is in a guarded table.
sql($node, <<'END');
CREATE EXTENSION plpython3u;
CREATE FUNCTION limited(statement text, count int) RETURNS int LANGUAGE plpython3u AS 'return len(plpy.execute(statement, count))';
CREATE TABLE sale (region int, n int) PARTITION BY LIST (region);
CREATE TABLE sale_1 PARTITION OF sale FOR VALUES IN (1);
CREATE TABLE sale_2 PARTITION OF sale FOR VALUES IN (2);
CREATE TABLE sale_3 PARTITION OF sale FOR VALUES IN (3);
INSERT INTO sale VALUES (1), (2), (3);
CREATE TABLE parent AS TABLE sale_1;
CREATE TABLE heir_2 () INHERITS (parent);
CREATE TABLE heir_3 () INHERITS (parent);
INSERT INTO heir_2 VALUES (2);
INSERT INTO heir_3 VALUES (3);
CREATE TRIGGER guard BEFORE INSERT OR UPDATE OR DELETE ON sale_2 EXECUTE FUNCTION zk_fence_guard('two');
CREATE TRIGGER guard BEFORE INSERT OR UPDATE OR DELETE ON heir_2 EXECUTE FUNCTION zk_fence_guard('two');
END

my $session = ZkTest::Session->new($node);

sub outcome
{
	my ($statement, $count, $before) = @_;
	$session->query('BEGIN;' . ($before // ''));
	my $answer = $session->query("SELECT limited('$statement RETURNING 1', $count)");
	$session->query('ROLLBACK');
	return $answer =~ /no fencing token for "two"/ ? 'refused' : $answer;
}

foreach my $statement ((map { ("UPDATE $_ SET n = 1", "DELETE FROM $_") } qw(sale parent)),
	'UPDATE sale SET region = 3', 'INSERT INTO sale VALUES (1), (2), (3)')
{
	is(outcome($statement, 1), 1, "$statement: a stop before the guarded row needs no token");
	is(outcome($statement, 2), 'refused', "$statement: a stop at that row needs one");
	is(outcome($statement, 2, q{SELECT zk_xact_lock_acquire('two')}), 2, "$statement: the holder passes");
}

$session->quit;
$node->stop;
done_testing();
