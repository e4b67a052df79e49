# The coordinator creates a request's contender, but the reply is lost and the request fails. The next try
# of that server must not take the contender for a holder. It still respects real holders.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 3000, proxy => 1)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 60s');
my $other = ZkTest::Session->new(zk_server('b', $zk, hosts => $zk->direct_hosts(1)));
my $session = ZkTest::Session->new($node);
my $number = 0;

# Leaves a contender of $first without a reply, and starts $try before the worker has reconnected.
# Repeats that with other names until the try is answered within its time limit. Returns the answer.
sub try_after
{
	my ($first, $try, $holder) = @_;
	my $answer;
	poll_until(
		sub {
			my $name = 'lock ' . ++$number;
			my ($acquire, $request, $next) = map { "SELECT $_" =~ s/NAME/'$name'/gr } $holder // 'NULL', $first, $try;
			my $queued = sub { return $other->query("SELECT count(*) FROM unnest('{$name, $name/locks, $name/leases}'::text[]) n, zk_lock_queue(n)") };

			# On ZooKeeper, the directory must exist, and a request can need several round trips.
			$session->query("$request; SELECT zk_lock_release_all()");
			poll_until(sub { $queued->() == 0 }) // die 'the lock is not released';
			$other->query($acquire);
			my $before = $queued->();
			$zk->proxy(1, 'refuse');
			$zk->proxy(1, 'lose_reply', on_etcd() ? 'create' : 15);
			my $has_failed = $session->query($request) =~ /ERROR/ && $queued->() > $before;

			$zk->proxy(1, $_) foreach qw(freeze accept);
			$session->send($next);
			poll_until(sub { $session->answered || sql($node, "SELECT count(*) FROM zk_locks WHERE name ~ '^$name' AND state = 'waiting'") });
			$zk->proxy(1, 'pass');
			$answer = $session->wait;
			$_->query('SELECT zk_lock_release_all()') foreach $session, $other;
			wait_for_lease($node);
			return $has_failed && $answer !~ /ZK003/;
		}) // die 'no try is answered';
	return $answer;
}

my $wait = q{timeout => '300 ms'};
foreach my $case (
	[ 'zk_lock_try_acquire(NAME)', 'zk_lock_try_acquire(NAME)' ],
	[ "zk_lock_acquire(NAME, $wait)", 'zk_xact_lock_try_acquire(NAME)' ],
	[ "zk_lock_acquire(NAME, 'write', $wait)", q{zk_lock_try_acquire(NAME, 'read')} ],
	[ "zk_lock_acquire(NAME, 'read', $wait)", q{zk_lock_try_acquire(NAME, 'write')} ],
	[ "zk_semaphore_acquire(NAME, 1, $wait)", 'zk_semaphore_try_acquire(NAME, 1)' ])
{
	like(try_after(@$case), qr/^\d+$/, "after $case->[0], $case->[1] gets the lock");
}
is(try_after("zk_lock_acquire(NAME, $wait)", 'zk_lock_try_acquire(NAME)', 'zk_lock_acquire(NAME)'), '', 'a holder on another server still counts');
is(nodes_left($zk, $PostgreSQL::Test::Utils::timeout_default), 0, 'no contender is left');

$_->quit foreach $session, $other;
$node->stop;
done_testing();
