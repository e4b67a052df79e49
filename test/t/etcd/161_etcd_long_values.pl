# A queue whose values exceed the largest response that the worker accepts from etcd. Other clients
# can write such values. A reader still waits correctly, other locks are not delayed, and an operator
# can list the queue and break the lock.
#
# This file runs alone. For each query about the queue, etcd first builds a response of 70 MB, and the
# backend allows two seconds. A query that a busy machine does not answer in time is repeated.

use strict;
use warnings;

use Test::More;
use ZkTest;

etcd_only('a ZooKeeper node has at most 1 MB, and each is read separately');

my $etcd = coordinator(tick => 500)->start;
my $node = zk_server('a', $etcd, conf => 'zklock.session_timeout = 60s');
my $directory = lock_directory('long values');
my ($holder, $other_reader, $reader) = map { ZkTest::Session->new($node) } 1 .. 3;

# Return the result of a query, from the first attempt that etcd answers in time.
sub answer_of
{
	my ($query) = @_;
	my $answer;
	poll_until(sub { ($answer = $holder->query($query)) !~ /ZK003: etcd did not answer a query/ });
	return $answer;
}

$holder->query(q{SET client_min_messages = warning; SELECT zk_lock_acquire('next door', 'write')});
my $connects = sql($node, 'SELECT connects FROM zk_session');

# The holder and the last 49 contenders have long values. So the worker's second attempt, for 32 keys, is cheap.
$etcd->put("$directory/$_", 'x' x ($_ == 10 || $_ >= 42 ? 1_400_000 : 1)) foreach 10 .. 90;
$reader->send(q{SELECT zk_lock_acquire('long values', 'read')});
$other_reader->send(q{SELECT zk_lock_acquire('next door', 'read')});
ok(defined poll_until(sub { sql($node, q{SELECT ahead FROM zk_locks WHERE name = 'long values'}) eq '81' }),
	'the reader counts the contenders ahead of it');
$holder->query(q{SELECT zk_lock_release('next door')});
like($other_reader->wait // 'nothing', qr/^\d+$/, 'a reader of another lock is granted');

my $before = sql($node, 'SELECT requests FROM zk_session');
sleep 2;
cmp_ok(sql($node, 'SELECT requests FROM zk_session') - $before, '<', 60, 'the worker does not send requests in a loop');

is(answer_of(q{SELECT count(*) > 0 AND bool_or(holds) FROM zk_lock_queue('long values')}), 't', 'zk_lock_queue shows the holder');
is(answer_of(q{SELECT zk_lock_break('long values', '100 ms')}), 'deleted', 'zk_lock_break deletes the holder');
ok(!$etcd->stat("$directory/10"), 'the key with the long value is gone');
my $heartbeats = heartbeats($etcd, $node);
ok(defined poll_until(sub { heartbeats($etcd, $node) > $heartbeats }), 'heartbeats are answered while the reader waits');

$etcd->delete("$directory/$_") foreach 10 .. 90;
like($reader->wait // 'nothing', qr/^\d+$/, 'the reader is granted when the keys are deleted');
is(sql($node, 'SELECT expiries, lapses, connects FROM zk_session'), "0|0|$connects", 'the lease never lapsed, and the connection was kept');
$_->quit foreach $holder, $other_reader, $reader;

done_testing();
