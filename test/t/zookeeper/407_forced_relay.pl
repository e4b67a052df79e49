# ZKLOCK_SECURE=1 sends a test that knows nothing of the relay through TLS and Kerberos, and the proxy
# can still lose single replies. test/long/secure relies on both.
#
# Tier: long.

use strict;
use warnings;

use Test::More;
use ZkSecureTest;
use ZkSecurity;
use ZkTest;

zookeeper_only('the relay is for ZooKeeper');
plan skip_all => ZkSecurity::missing('gssapi') if ZkSecurity::missing('gssapi');
plan skip_all => 'no Net::SSLeay (package libnet-ssleay-perl)' unless eval { require Net::SSLeay };

local $ENV{ZKLOCK_SECURE} = 1;
my $zk = coordinator(tick => 500, proxy => 1)->start;
my $node = zk_server('a', $zk);

like(sql($node, q{SELECT current_setting('zklock.hosts'), current_setting('zklock.sasl')}), qr{^zookeepers://.*\|gssapi$}, 'the settings');
like($zk->server_log(1), qr/adding SASL authorization for authorizationID: zklock$/m, 'ZooKeeper has authenticated the worker');
reconnects($node, sub { $zk->proxy(1, 'lose_reply', 5) }, 'a lost reply to a heartbeat');
like($zk->proxy(1, 'status'), qr/fired=1/, 'the proxy has found that reply');
like(members($zk), qr/^a-/, "the tests' own client works");

$node->stop;
done_testing();
