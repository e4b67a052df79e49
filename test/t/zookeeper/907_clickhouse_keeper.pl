# The worker recognizes ClickHouse Keeper by its reply to srvr, which the proxy imitates here.

use strict;
use warnings;

use Test::More;
use ZkTest;

zookeeper_only('ClickHouse Keeper speaks its protocol');

my $zk = coordinator(tick => 500, proxy => 1)->start;
$zk->proxy(1, 'keeper');
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 20s');
my $named = $zk->hosts . ' is ClickHouse Keeper';

sub warnings { return scalar(() = log_since($node, 0) =~ /WARNING: .*zklock: \Q$named\E/g); }

session_becomes($node, 'trouble', qr/^\Q$named\E, on which a lock can have two holders/, 'trouble names it');
is(sql($node, 'SELECT coordinator_version IS NULL FROM zk_session'), 't', 'it has no version of ZooKeeper');

my $connects = sql($node, 'SELECT connects FROM zk_session');
$zk->proxy(1, 'cut');
$node->poll_query_until('postgres', "SELECT connects > $connects FROM zk_session") or die 'no connection';
my $heartbeats = heartbeats($zk, $node);
poll_until(sub { heartbeats($zk, $node) >= $heartbeats + 2 }) // die 'no heartbeats';
session_becomes($node, 'trouble', qr/^\Q$named\E/, 'a new connection does not end that');
is(warnings(), 1, 'the log has one warning');

$zk->proxy(1, $_) foreach qw(pass cut);
session_becomes($node, 'trouble', qr/^$/, 'a ZooKeeper server at the same address ends it');

# A server that closes the connection at the creation of the member node (create2) grants no lease.
$node->stop;
$zk->proxy(1, @$_) foreach ['repeat'], [ 'lose_request', 15 ], ['keeper'];
$node->start;
session_becomes($node, 'trouble', qr/\Q$named\E/, 'it is named even if no heartbeat succeeds');
is(warnings(), 2, 'also in the log');

$node->stop('immediate');
done_testing();
