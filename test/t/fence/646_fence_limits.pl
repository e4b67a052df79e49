# Limits of fencing that the manual states: numbers of shared locks, writers with one token, and
# tools that empty zk_fence.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk);
sql($node, <<'END');
CREATE TABLE ledger (n int);
CREATE TRIGGER guard BEFORE INSERT ON ledger EXECUTE FUNCTION zk_fence_guard('r');
CREATE TABLE inbox (token bigint);
CREATE TRIGGER guard BEFORE INSERT ON inbox FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('r', 'token');
END
my ($holder, $other) = map { ZkTest::Session->new($node) } 1, 2;

sub write_with { my ($token) = @_; return "BEGIN; SELECT zk_fence_check('r', $token); INSERT INTO ledger VALUES (1)"; }

my $number;
foreach my $call (q{zk_semaphore_acquire('r', 2)}, q{zk_lock_acquire('r', 'read')})
{
	$holder->query('SELECT zk_lock_release_all()');
	$number = $holder->query("SELECT $call");
	like($holder->query('INSERT INTO ledger VALUES (1)'), qr/ERROR:  ZK004/, "$call: a guard does not use its number");
	is($other->query(write_with($number) . '; COMMIT'), '', "$call: but the number passes when it is presented");
	is($holder->query("INSERT INTO inbox VALUES ($number)"), '', "$call: and in a column");
}
like($holder->query("SELECT zk_fence_check('r', $number)"), qr/ERROR:  22023/, 'the backend that holds the read lock cannot present it');
$holder->query('SELECT zk_lock_release_all()');

my $token = $holder->query(q{SELECT zk_lock_acquire('r')});
$holder->query(write_with($token));
$other->send(write_with($token) . '; COMMIT');
ok($node->poll_query_until('postgres', 'SELECT pg_blocking_pids(' . $other->backend . ') = ARRAY[' . $holder->backend . ']'),
	'a second writer with the same token waits');
$holder->query('COMMIT');
is($other->wait, '', 'until the first has committed');

like($other->query(write_with($number) . '; ROLLBACK'), qr/ERROR:  ZK002/, 'a stale token is refused');
like($other->query('DROP TABLE zk_fence'), qr/ERROR:  2BP01/, 'zk_fence cannot be dropped');
sql($node, 'TRUNCATE zk_fence');
is($other->query(write_with($number) . '; ROLLBACK'), '', 'and passes once zk_fence is emptied');

$_->quit foreach $holder, $other;
$node->stop;
done_testing();
