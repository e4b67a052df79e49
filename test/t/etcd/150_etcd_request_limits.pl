# Members with a low --max-txn-ops or --max-request-bytes: every transaction shrinks to fit, and no lock is lost.

use strict;
use warnings;

use Test::More;
use ZkTest;

etcd_only('limits on the size of a transaction');

use constant LOCKS => 70;

# 4 operations are the documented minimum. A move of 60 keys with these names has 40 kB.
foreach my $case ([ ops => '--max-txn-ops=4', 'job' ], [ bytes => '--max-request-bytes=8192', 'j' x 200 ])
{
	my ($name, $flag, $prefix) = @$case;
	my $etcd = coordinator(nodes => 3, proxy => 1, etcd => { name => $name, args => [$flag] })->start;
	my $node = zk_server($name, $etcd);
	my $holder = ZkTest::Session->new($node);
	my @waiters = map { ZkTest::Session->new($node) } 1 .. 6;
	my $names = sprintf q{(SELECT '%s/' || i AS name FROM generate_series(1, %d) i) names}, $prefix, LOCKS;
	is($holder->query("SELECT count(zk_lock_acquire(name)) FROM $names"), LOCKS, "$flag: the locks are granted");
	$waiters[$_]->send("SELECT zk_lock_acquire('$prefix/" . ($_ + 1) . q{')}) foreach 0 .. $#waiters;
	poll_until(sub { $etcd->lsr(ROOT . "/$prefix") == LOCKS + @waiters }) // die 'the waiters are not queued';

	# On a new connection the worker reads all held keys, and all waiters check their queues together.
	my $connects = sql($node, 'SELECT connects FROM zk_session');
	$etcd->proxy(undef, 'cut');
	poll_until(sub { sql($node, 'SELECT connects FROM zk_session') > $connects }) // die 'no new connection';
	my $before = session_of($etcd, $name);
	$etcd->move_leader(($etcd->followers)[0]);
	ok( defined poll_until(
			sub {
				my $lease = session_of($etcd, $name) // $before;
				return $lease ne $before && LOCKS + @waiters == grep { sprintf('%x', $_->{lease}) eq $lease } $etcd->range(ROOT . "/$prefix/");
			}),
		"$flag: after a change of leader all keys are on the new lease");
	my $heartbeats = heartbeats($etcd, $node);
	ok(defined poll_until(sub { heartbeats($etcd, $node) > $heartbeats + 1 }), "$flag: heartbeats succeed");
	is($holder->query("SELECT count(*) FROM $names WHERE zk_lock_is_held(name)"), LOCKS, "$flag: all locks are held");
	is(sql($node, "SELECT count(*) FROM zk_lock_queue('$prefix/1')"), 2, "$flag: a queue can be read");
	is($holder->query('SELECT zk_lock_release_all()'), LOCKS, "$flag: all are released");
	is(scalar(grep { ($_->wait // '') =~ /^\d+$/ } @waiters), scalar @waiters, "$flag: every waiter gets its lock");
	is(scalar(() = log_since($node, 0) =~ /sending smaller transactions/g), 1, "$flag: the log names the limit once");
	$_->quit foreach $holder, @waiters;
	is(nodes_left($etcd, $PostgreSQL::Test::Utils::timeout_default), 0, "$flag: no key is left");
	$node->stop;
	$etcd->stop;
}
done_testing();
