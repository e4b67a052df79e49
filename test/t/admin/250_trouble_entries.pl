# zk_session.trouble has one entry for each cause, and each entry ends with its cause.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils;
use ZkTest;

etcd_only('an alarm of etcd is the second cause');

my $timeout = $PostgreSQL::Test::Utils::timeout_default;
my $etcd = coordinator()->start;
my $node = zk_server('a', $etcd, conf => 'zklock.session_timeout = 4s');
my $member = $etcd->status(1)->{header}{member_id};

$etcd->v3_ok('maintenance/alarm', { action => 'ACTIVATE', alarm => 'NOSPACE', memberID => $member });
# A new connection asks for the status at once. The old worker may have found the alarm too.
my $old_worker = sql($node, 'SELECT worker_pid FROM zk_session');
sql($node, "SELECT pg_terminate_backend($old_worker)");
poll_until(sub { sql($node, "SELECT worker_pid <> $old_worker AND state = 'connected' FROM zk_session") eq 't' }, $timeout) // die 'no new worker';
session_becomes($node, 'trouble', qr/^etcd's database is full[^;]*$/, 'one cause');

$etcd->kill_node(1);
my $both = qr/disarm the alarm; \S+: .*refused/;
session_becomes($node, 'trouble', $both, 'a second cause does not replace the first');
poll_until(sub { sql($node, q{SELECT lease_left = '0' FROM zk_session}) eq 't' }, $timeout) // die 'no lapse';
like((timed_query($node, q{SELECT zk_lock_acquire('x', timeout => '100 ms')}))[0], qr/ZK003.*$both/s, 'an error has both');

sql($node, 'SELECT pg_terminate_backend(worker_pid) FROM zk_session');
session_becomes($node, 'trouble', qr/^\S+: [^;]*refused[^;]*$/, 'a new worker shows only what it has found');

$etcd->start_node(1);
$etcd->wait_for_quorum;
session_becomes($node, 'trouble', qr/^(?!.*refused)etcd's database is full/,
	'the entry of the connection ends, and the other one returns');
$etcd->v3_ok('maintenance/alarm', { action => 'DEACTIVATE', alarm => 'NOSPACE', memberID => $member });
session_becomes($node, 'trouble', qr/^$/, 'no cause, no entry');

$node->stop('immediate');
done_testing();
