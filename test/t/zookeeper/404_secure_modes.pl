# Locks on three nodes that demand TLS, SASL or both, in the combinations that 403 leaves out.
#
# Tier: long.

use strict;
use warnings;

use Test::More;
use ZkSecureModes;
use ZkTest;

zookeeper_only('TLS and SASL of ZooKeeper');

test_mode(sasl => 'gssapi');
test_mode(sasl => 'digest-md5');
test_mode(tls => 1);
test_mode(tls => 1, sasl => 'digest-md5');
done_testing();
