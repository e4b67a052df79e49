# The total length of a session's paths is limited. A request beyond that fails with 54000 and costs no
# other lock. A call for several locks can use the limit nearly to its end.

use strict;
use warnings;

use Test::More;
use ZkTest;

zookeeper_only('etcd does not limit the paths of a session');

my $zk = coordinator(tick => 2000)->start;

# With a long root, fewer locks reach the limit.
my $root = '/' . 'r' x 250;
my $node = zk_server('a', $zk, conf => <<"END");
zklock.root = '$root'
zklock.session_timeout = 40s
zklock.new_directories_per_second = 100000
END
my $session = ZkTest::Session->new($node);

# The names have one length, so each lock costs the same.
sub names
{
	my ($first, $last) = @_;
	return "(SELECT array_agg(lpad(i::text, 250, '0')) FROM generate_series($first, $last) i)";
}

session_becomes($node, 'node_bytes', '0', 'at first, the session has no contender');
like(
	$session->query('SELECT zk_lock_acquire(name) FROM unnest(' . names(1, 2000) . ') name'),
	qr/ERROR:  54000: too many locks for one ZooKeeper session.*HINT:  Release locks, or use shorter names/s,
	'a request beyond the limit fails');
my $most = sql($node, q{SELECT count(*) FROM zk_locks WHERE state = 'held'});
is(sql($node, 'SELECT node_bytes BETWEEN 0.99 * node_bytes_limit AND node_bytes_limit FROM zk_session'),
	't', 'the earlier locks stay, and fill the limit');

$session->query('SELECT zk_lock_release(name) FROM unnest(' . names($most - 99, $most) . ') name');
answer_becomes($node, 'SELECT locks_used FROM zk_session', $most - 100, 'releasing locks makes room');

like($session->query('SELECT zk_locks_acquire(' . names($most - 99, $most + 1) . ')'),
	qr/ERROR:  54000/, 'a call for one lock too many fails');
answer_becomes($node, 'SELECT locks_used FROM zk_session', $most - 100, 'and keeps none of its locks');

# An open request has two watches, so these do not all fit at once.
is($session->query('SELECT cardinality(zk_locks_acquire(' . names($most - 99, $most) . '))'),
	100, 'a call gets locks that fit only when they are granted');

$session->quit;
session_becomes($node, 'node_bytes', '0', 'the end of the connection frees the limit');
is(scalar(grep { /-lock-/ } $zk->lsr($root, timeout => $PostgreSQL::Test::Utils::timeout_default)), 0, 'and no contender stays');

$node->stop;
done_testing();
