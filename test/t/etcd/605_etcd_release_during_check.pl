# On a new connection, requests wait for the comparison of the members. A release does not.

use strict;
use warnings;

use Test::More;
use ZkTest;

etcd_only('the comparison of etcd members');

my $etcd = coordinator(nodes => 3, proxy => 1)->start;
my $node = zk_server('a', $etcd, hosts => $etcd->hosts(1, 2), conf => 'zklock.session_timeout = 300s');
move_to($etcd, $node, 1);
my $holder = ZkTest::Session->new($node);
$holder->query(q{SELECT zk_lock_acquire('held')});

# The worker moves to member 2, and the check stops at member 1. Requests then wait for T/8, or 37 s.
my $second = $etcd->hosts(2) =~ s{.*/}{}r;
$etcd->proxy(1, 'hold_at', 'create');
$etcd->proxy(1, 'cut');
poll_until(sub { sql($node, 'SELECT state, coordinator_server FROM zk_session') eq "connected|$second" }) // die 'no connection';

is($holder->query(q{SELECT zk_lock_release('held')}), 't', 'the lock is released');
ok(defined poll_until(sub { contenders($etcd, 'held') == 0 }), 'its key is deleted');
like($holder->query(q{SELECT zk_lock_try_acquire('other')}), qr/ZK003/, 'while a request still waits for the check');

$etcd->proxy(1, 'pass');
like($holder->query(q{SELECT zk_lock_acquire('other')}), qr/^\d+$/, 'after the check, requests pass');

$holder->quit;
$node->stop('immediate');
done_testing();
