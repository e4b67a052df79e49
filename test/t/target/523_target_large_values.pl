# In a managed target, no guard makes an UPDATE store an unchanged large value again.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkTarget qw(start_plain_server install_target);
use ZkTest;

my $node = start_plain_server('file');
install_target($node);
sql($node, <<'END' . slurp_file('doc/examples/tenant_guard.sql'));
CREATE TABLE orders (tenant int, token bigint, body text);
ALTER TABLE orders ALTER body SET STORAGE EXTERNAL;
INSERT INTO orders VALUES (1, 1, repeat('x', 100000));
END
my $toast = sql($node, q{SELECT reltoastrelid::regclass FROM pg_class WHERE relname = 'orders'});

foreach my $function (
	q{zk_fence_guard('tenant/1')},
	q{zk_fence_guard('tenant/1', 'token')},
	q{zk_fence_guard('tenant/1', 'token', 'checked')},
	'tenant_guard()')
{
	my $stored = sql($node, "SELECT DISTINCT chunk_id FROM $toast") or die 'the value is not stored apart';
	sql($node, 'DROP TRIGGER guard ON orders');
	sql($node, "CREATE TRIGGER guard BEFORE UPDATE ON orders FOR EACH ROW EXECUTE FUNCTION $function");
	sql($node, q{BEGIN; SELECT zk_fence_check('tenant/1', 2); UPDATE orders SET token = 2; COMMIT});
	is(sql($node, "SELECT DISTINCT chunk_id FROM $toast"), $stored, "$function leaves the value where it is");
}
is(sql($node, 'SELECT token, length(body) FROM orders'), '2|100000', 'the row is updated and complete');

$node->stop;
done_testing();
