# A queue whose values exceed the largest response that the worker accepts from etcd. Other clients
# can write such values. A reader still waits correctly, other locks are not delayed, and an operator
# can list the queue and break the lock.
#
# This file runs alone. For each query about the queue, etcd builds responses of 70 and 45 MB, and a
# busy machine cannot do that within the two seconds that the backend allows.

use strict;
use warnings;

use Test::More;
use ZkTest;

etcd_only('a ZooKeeper node has at most 1 MB, and each is read separately');

my $etcd = coordinator(tick => 500)->start;
my $node = zk_server('a', $etcd);
my $directory = lock_directory('long values');
my ($holder, $other_reader, $reader) = map { ZkTest::Session->new($node) } 1 .. 3;

$holder->query(q{SELECT zk_lock_acquire('next door', 'write')});
$etcd->put("$directory/$_", 'x' x 1_400_000) foreach 10 .. 59;
$reader->send(q{SELECT zk_lock_acquire('long values', 'read')});
$other_reader->send(q{SELECT zk_lock_acquire('next door', 'read')});
ok(defined poll_until(sub { sql($node, q{SELECT ahead FROM zk_locks WHERE name = 'long values'}) eq '50' }),
	'the reader counts the contenders ahead of it');
$holder->query(q{SELECT zk_lock_release('next door')});
like($other_reader->wait // 'nothing', qr/^\d+$/, 'a reader of another lock is granted');

my $before = sql($node, 'SELECT requests FROM zk_session');
sleep 2;
cmp_ok(sql($node, 'SELECT requests FROM zk_session') - $before, '<', 60, 'the worker does not send requests in a loop');

# The first queries are the slowest, because etcd's memory grows. ZK003 is then the correct result.
my $answer;
$holder->query('SET client_min_messages = warning');
poll_until(
	sub {
		$answer = $holder->query(q{SELECT count(*) > 0 AND bool_or(holds) FROM zk_lock_queue('long values')});
		return $answer !~ /ZK003: etcd did not answer a query/;
	});
is($answer, 't', 'zk_lock_queue shows the holder');
is(sql($node, q{SELECT zk_lock_break('long values', '100 ms')}), 'deleted', 'zk_lock_break deletes the holder');

$etcd->delete("$directory/$_") foreach 10 .. 59;
like($reader->wait // 'nothing', qr/^\d+$/, 'the reader is granted when the keys are deleted');
is(sql($node, 'SELECT expiries, lapses FROM zk_session'), '0|0', 'the lease never lapsed');
$_->quit foreach $holder, $other_reader, $reader;

done_testing();
