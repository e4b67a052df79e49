# Keys that outlive their requests on etcd harm no other request: a creation whose answer is lost while the
# database is full, and a wait-for graph record that a restore brings back.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils;
use ZkTest;

etcd_only('the NOSPACE alarm, and keys that a restore brings back');

my $etcd = coordinator(proxy => 1)->start;

# While the database is full, the worker cannot find out for certain whether its creation was executed.
{
	my $unsure = zk_server('unsure', $etcd, conf => 'zklock.session_timeout = 16s');
	my $other = zk_server('other', $etcd, hosts => $etcd->direct_hosts(1));
	my ($first, $bystander, $second) = map { ZkTest::Session->new($_) } $unsure, $unsure, $other;
	my $token = $bystander->query(q{SELECT zk_lock_acquire('kept')});

	$etcd->proxy(1, 'drop_replies');
	$first->send(q{SELECT zk_lock_acquire('full')});
	nodes_become($etcd, 'full', 1) // die 'the key is not created';
	$second->send(q{SELECT zk_lock_acquire('full')});
	nodes_become($etcd, 'full', 2) // die 'the second request does not queue';
	$etcd->v3_ok('maintenance/alarm', { action => 'ACTIVATE', alarm => 'NOSPACE', memberID => $etcd->status(1)->{header}{member_id} });
	$etcd->proxy(1, $_) foreach qw(cut pass);

	sql($unsure, 'SELECT pg_cancel_backend(' . $first->backend . ')');
	like($first->wait, qr/ERROR:  57014/, 'the request whose answer was lost is canceled');
	like($second->wait, qr/^\d+$/, 'the next request gets the lock while the database is still full');
	is($bystander->query(q{SELECT zk_fencing_token('kept')}), $token, 'another lock of the first server is kept');

	$etcd->disarm;
	ok(defined poll_until(sub { sql($unsure, q{SELECT count(*) FROM zk_locks WHERE name = 'full'}) eq '0' }),
		'the entry of the canceled request is freed when there is space');
	$_->kill_client foreach $first, $bystander, $second;
	$_->stop foreach $unsure, $other;
}

# The snapshot has a request and the record of its wait. With this timeout no sweep removes the request's key.
{
	my @nodes = map { zk_server($_, $etcd, conf => "zklock.session_timeout = 300s\ndeadlock_timeout = 200ms") } qw(left right);
	my ($former, $searcher) = map { ZkTest::Session->new($_) } @nodes;
	my $snapshot = PostgreSQL::Test::Utils::tempdir_short() . '/snapshot';
	my $records = sub { return scalar(() = $etcd->lsr(ROOT . '/.zklock/waits')) };

	$former->query(q{SELECT zk_lock_acquire('x')});
	$searcher->query(q{SELECT zk_lock_acquire('y')});
	$former->send(q{SELECT zk_lock_acquire('y')});
	poll_until(sub { $records->() == 1 }) // die 'the wait is not published';
	$etcd->save($snapshot);
	sql($nodes[0], 'SELECT pg_cancel_backend(' . $former->backend . ')');
	$former->wait;
	poll_until(sub { $records->() == 0 && contenders($etcd, 'y') == 1 }) // die 'the wait is not withdrawn';

	my $revision = $etcd->revision;
	shut_out($etcd, 1);
	$etcd->restore($snapshot);
	$etcd->put('/others', 1) while $etcd->revision <= $revision;
	$etcd->proxy(1, 'accept');
	wait_for_lease($_) foreach @nodes;
	is_deeply([ $records->(), scalar contenders($etcd, 'y') ], [ 1, 2 ], 'the restore brings the record and the request back');

	like($searcher->query(q{SELECT zk_lock_acquire('x', timeout => '5 s')}), qr/ERROR:  55P03/,
		'a cycle through the restored wait is not reported as a deadlock');
	is(contenders($etcd, 'y'), 2, 'although the restored request was there all the time');

	$former->send(q{SELECT zk_lock_acquire('y')});
	$searcher->send(q{SELECT zk_lock_acquire('x')});
	ok(defined poll_until(sub { grep { $_->answered(qr/ERROR:  40P01/) } $former, $searcher }), 'a real deadlock is still detected');
	$_->kill_client foreach $former, $searcher;
	$_->stop foreach @nodes;
}
done_testing();
