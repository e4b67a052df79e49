# A server has more waits than it can publish. It logs that once, and the waits go on.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;
use ZkWire;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => <<'END');
max_connections = 500
deadlock_timeout = 1h
zklock.max_locks = 2000
zklock.session_timeout = 40s
END
my $wanted = q{repeat('w', 255)};
my $owner = ZkTest::Session->new($node);
$owner->query("SELECT zk_lock_acquire($wanted)");

# Starts a holder that waits for the long name. The 128 published notes have room for three of them each.
sub start_waiter
{
	my ($deadlock_timeout) = @_;
	my $wire = ZkWire->new($node, timeout => $PostgreSQL::Test::Utils::timeout_default);
	$wire->put('Q', "SET deadlock_timeout = '$deadlock_timeout';
		SELECT zk_xact_lock_acquire('own' || pg_backend_pid()), zk_xact_lock_acquire($wanted, 'read')\0");
	$wire->transmit;
	return $wire;
}

my @waiters = map { start_waiter('1 h') } 1 .. 420;
answer_becomes($node, q{SELECT count(*) FROM zk_locks WHERE state = 'waiting' AND ahead > 0}, 420, '420 holders wait');
push @waiters, map { start_waiter('10 ms') } 1 .. 3;
my $report = qr/wait-for graph is too large to publish completely\n.*DETAIL:  [1-9]\d* (?:wait is|waits are) not visible/;
ok(defined poll_until(sub { log_since($node, 0) =~ $report }), 'the log says that some waits are not published');
answer_becomes($node, 'SELECT count(*) FROM zk_waits()', 423, 'zk_waits() has all of them');

$owner->quit;
is(scalar(grep { !$_->answer('Z')->{error} } @waiters), 423, 'each waiter gets the lock');
is(scalar(() = log_since($node, 0) =~ /$report/g), 1, 'the log has one report');
$_->close foreach @waiters;
answer_becomes($node, 'SELECT locks_used FROM zk_session', 0, 'no lock is left');

$node->stop;
done_testing();
