# Locks on three nodes that demand TLS and Kerberos. 404 has the other combinations.

use strict;
use warnings;

use Test::More;
use ZkSecureModes;
use ZkTest;

zookeeper_only('TLS and SASL of ZooKeeper');

test_mode(tls => 1, sasl => 'gssapi');
done_testing();
