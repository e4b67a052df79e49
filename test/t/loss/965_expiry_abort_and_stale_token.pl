# The coordinator expires the session of a server that it cannot reach. The holder's transaction aborts, the
# next holder gets a higher token, and a trigger refuses the former one.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 500, proxy => 1)->start;
my $node = zk_server('a', $zk, conf => "zklock.session_timeout = 4s\nzklock.idle_loss = doom");
my ($former, $next) = map { ZkTest::Session->new($node) } 1, 2;
sql($node, <<'END');
CREATE TABLE ledger (what text, token bigint);
CREATE TRIGGER guard BEFORE INSERT ON ledger FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('ledger', 'token')
END

# Runs statements that begin with an acquisition, and returns the token. They are repeated only if the
# log shows that the short lease has not lasted.
sub under_lock
{
	my ($session, $statements) = @_;
	foreach (1 .. SURVIVAL_ATTEMPTS)
	{
		my $offset = -s $node->logfile;
		my $answer = $session->query("BEGIN; SELECT zk_xact_lock_acquire('ledger'); $statements");
		return $answer if $answer =~ /^\d+\z/;
		die $answer unless lease_ran_short($node, $offset);
		$session->query('ROLLBACK');
	}
	die 'the lease runs short without a fault';
}

my $old = under_lock($former, q{INSERT INTO ledger VALUES ('former', zk_fencing_token('ledger'))});
my $offset = -s $node->logfile;
$zk->proxy(1, 'freeze');
ok(defined poll_until(sub { members($zk, 'a') eq '' }), "$coordinator expires the session");
$zk->proxy(1, 'pass');
ok(defined poll_until(sub { log_since($node, $offset) =~ /$coordinator expired the session/ }), 'the log says so');
wait_for_lease($node);
like($former->query('COMMIT'), qr/ERROR:  ZK001: lock "ledger" is lost/, 'the transaction of the holder aborts');

my $new = under_lock($next, q{INSERT INTO ledger VALUES ('next', zk_fencing_token('ledger')); COMMIT});
cmp_ok($new, '>', $old, 'the next holder has a higher token');
like(
	$former->query("INSERT INTO ledger VALUES ('stale', $old)"),
	qr/ERROR:  ZK002: fencing token $old for "ledger" is stale/,
	'the trigger refuses the stale token');
is(sql($node, 'SELECT what, token FROM ledger'), "next|$new", 'only the next holder has written');

$_->quit foreach $former, $next;
$node->stop;
is(members($zk, 'a'), '', 'a clean stop ends the second session at once');
done_testing();
