# The limits of the first release hold with default settings: a name has as many components as fit into
# 255 bytes, and one backend of an ordinary role holds 1,024 locks.

use strict;
use warnings;

use Test::More;
use ZkActors;
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my %node = act_on($zk, map { $_ => zk_server($_, $zk, conf => "deadlock_timeout = 300ms\nautovacuum = off") } qw(a b));
sql($node{a}, 'CREATE ROLE batch LOGIN; GRANT EXECUTE ON ALL ROUTINES IN SCHEMA public TO batch');
my $batch = ZkTest::Session->new($node{a}, user => 'batch');
my $other = ZkTest::Session->new($node{b});

is($batch->query(q{SELECT count(zk_lock_acquire('many/' || i)) FROM generate_series(1, 1024) i}), '1024', 'one backend holds 1,024 locks');
like($batch->query(q{SELECT zk_lock_acquire('one more')}), qr/ERROR:  53400: too many zklock locks for one backend/, 'its cap still applies');
is($batch->query('SELECT zk_lock_release_all()'), '1024', 'it releases them');
is(nodes_left($zk, $PostgreSQL::Test::Utils::timeout_default), 0, 'and no contender is left');

foreach my $components (9, 128)
{
	my ($name, $second) = map { join '/', ($_) x $components } qw(x y);
	my $token = $batch->query("SELECT zk_lock_acquire('$name')");
	is($other->query("SELECT zk_lock_try_acquire('$name') IS NULL"), 't', "$components components: the lock excludes");
	is($other->query("SELECT server FROM zk_lock_queue('$name')"), 'a', "$components components: the queue shows the holder");
	is($batch->query("SELECT zk_fence_once('$name', '2020-01-01Z', $token)"), 't', "$components components: the token fences");
	$other->send("SELECT zk_lock_acquire('$name') > $token");
	ok(defined poll_until(sub { sql($node{b}, 'SELECT name FROM zk_lock_blockers') eq $name }), "$components components: the wait is shown");
	$batch->query('SELECT zk_lock_release_all()');
	is($other->wait, 't', "$components components: the waiter gets a higher token");
	$other->query('SELECT zk_lock_release_all()');

	like($batch->query("SELECT zk_tick_claim('$second', '2020-01-01Z', true)"), qr/^\d+$/, "$components components: a tick is claimed");
	is($batch->query("SELECT zk_tick_done('$second')"), 't', "$components components: and done");
	is($other->query("SELECT zk_tick_last('$second') = '2020-01-01Z'"), 't', "$components components: the other server reads the tick");

	# The name of a semaphore leaves room for "/leases".
	my $semaphore = substr $name, 0, 247;
	is($batch->query("SELECT zk_semaphore_acquire('$semaphore', 1) > 0"), 't', "$components components: a semaphore");
	is($other->query("SELECT zk_semaphore_try_acquire('$semaphore', 1) IS NULL"), 't', "$components components: which counts");
	$batch->query('SELECT zk_lock_release_all()');

	# The names pass through the wait records of both servers.
	my ($first, $victim) = (actor('a', take($name)), actor('b', take($second)));
	ask($first, take($second), $victim, take($name));
	is_deadlock("$components components", $victim, $first, $victim);
}

# On ZooKeeper each component is a node, and each counts against the role's allowance.
my $answer = $batch->query(q{SELECT cardinality(zk_xact_locks_try_acquire(array_agg('deep' || i || repeat('/d', 120)))) FROM generate_series(1, 1000) i});
like($answer, on_etcd() ? qr/^1000$/ : qr/ERROR:  53400: too many new lock names/, 'a flood of deep names meets the allowance, where there are directories');
is(sql($node{a}, 'SELECT lapses, expiries FROM zk_session'), '0|0', 'and the session is not disturbed');

$_->quit foreach $batch, $other;
$_->stop foreach values %node;
done_testing();
