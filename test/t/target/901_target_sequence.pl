# The sequence zk_fence_outdated must not set off the usual checks for sequences that are running out.
# The file converts the sequence of version 1.6, and keeps its outdated mark.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTarget qw(released_target start_plain_server create_database run_as install_target);
use ZkTest;

my $node = start_plain_server('target');
my $released = released_target('1.6');
my $db;
sub as_owner { my ($sql) = @_; return run_as($node, $db, 'owner', $sql); }

# Both differences overflow if the sequence spans all of bigint.
sub is_quiet
{
	my ($what) = @_;
	return is(as_owner(<<'END'), 't', "$what: less than 1 % of the sequence is used");
SELECT s.last_value > 0 AND s.last_value < (max_value - min_value) / 100 AND max_value - s.last_value > max_value / 100 * 99
FROM pg_sequences, zk_fence_outdated s
END
}

# Makes the mark $token outdated, and returns what its holder then gets.
sub outdate
{
	my ($token) = @_;
	my $holder = ZkTest::Session->new($node, database => $db, user => 'owner');
	my $check = "SELECT zk_fence_check('r', $token)";
	sql($node, $check, $db);
	$holder->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
	sql($node, $check, $db);
	$holder->query("SELECT zk_fence_check('r', $token + 1); ROLLBACK") =~ /40001/ or die 'the snapshot is not refused';
	$holder->quit;
	return as_owner($check);
}

$db = create_database($node, 'fresh');
install_target($node, $db);
is_quiet('a new target');
foreach my $token (1 .. 8)
{
	like(outdate($token), qr/ZK002/, "mark $token is outdated");
	is_quiet("after handover $token");
}
as_owner(q{SELECT setval('zk_fence_outdated', 9000000000000000000)});
install_target($node, $db);
is_quiet('after a restore of the data of 1.6');

$db = create_database($node, 'unused');
as_owner($released);
install_target($node, $db);
is_quiet('an unused sequence of 1.6');

foreach my $sign (-1, 1)
{
	$db = create_database($node, 'used' . ($sign + 1));
	as_owner($released);
	my $token = 0;
	outdate(++$token) until $token > 0 && as_owner('SELECT sign(last_value) FROM zk_fence_outdated') == $sign;

	my $monitor = ZkTest::Session->new($node, database => $db);
	$monitor->query('BEGIN; TABLE pg_sequences');
	like(install_target($node, $db), qr/WARNING: .*zk_fence_outdated is in use/, 'the update does not wait for a transaction that has locked the sequence');
	$monitor->quit;
	unlike(install_target($node, $db), qr/WARNING/, 'the next run converts it');
	is_quiet("a hash of 1.6 with the sign $sign");
	like(as_owner("SELECT zk_fence_check('r', $token)"), qr/ZK002/, 'its mark is still outdated');
}

$node->stop;
done_testing();
