# A session keeps the timeout that it was created with when ZooKeeper later grants a longer one. A new
# leader, here the restarted node, knows only the first.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(append_to_file);
use Test::More;
use ZkTest;

zookeeper_only('a handshake can change the timeout of a session');

my $zk = coordinator(tick => 500, proxy => 1, extra => { maxSessionTimeout => 6000 })->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 60s');
my $timeout = q{SELECT session_id, session_timeout, lease_left < '6 s' FROM zk_session};
my $at_first = sql($node, $timeout);
like($at_first, qr/\|00:00:06\|t$/, 'the session is created with the short timeout');
sql($node, 'CREATE TABLE work (n int)');

my $holder = ZkTest::Session->new($node);
$holder->query(q{SELECT zk_lock_acquire('x')});
my $contender = lock_directory('x') . '/' . (queue($zk, 'x'))[0];

sub restart_zookeeper
{
	$zk->kill_node(1);
	$zk->start_node(1);
	$zk->wait_for_quorum;
	return;
}

append_to_file("$zk->{dir}/1/zoo.cfg", "maxSessionTimeout=60000\n");
restart_zookeeper();
wait_for_lease($node);

# A new worker asks for the setting again. The second one must not take over what the first was granted.
foreach my $which (qw(first second))
{
	my $offset = -s $node->logfile;
	sql($node, 'SELECT pg_terminate_backend(' . worker_of($node) . ')');
	ok(defined poll_until(sub { log_since($node, $offset) =~ /granted a timeout of 60000 ms, but .* keeps its timeout of 6000 ms\n.*next session/ }),
		"$which new worker: the log says when the longer timeout applies");
	wait_for_lease($node);
	is(sql($node, $timeout), $at_first, "$which new worker: the session, its timeout and its lease are as before");
}
ok(defined poll_until(sub { $zk->get($contender) =~ /"timeout":60000/ }), 'the contender names the longest timeout');

my $other = zk_server('b', $zk, hosts => $zk->direct_hosts(1), conf => 'zklock.session_timeout = 60s');
is($holder->query(q{BEGIN; INSERT INTO work VALUES (1); SELECT zk_lock_is_held('x')}), 't', 'the lock is still held');
shut_out($zk, 1);
restart_zookeeper();
like(sql($other, q{SELECT zk_lock_acquire('x', timeout => '3 min')}), qr/^\d+$/, 'the new leader expires the session');
$holder->query('COMMIT');
is(sql($node, 'SELECT count(*) FROM work'), 0, 'the first holder has not committed');

$zk->proxy(1, 'accept');
wait_for_lease($node);
is(sql($node, 'SELECT session_timeout FROM zk_session'), '00:01:00', 'the next session has the longer timeout');

$_->stop('immediate') foreach $node, $other;
done_testing();
