# A member diverges while servers are running, and no connection breaks.

use strict;
use warnings;

use Test::More;
use ZkTest;

etcd_only('a member of etcd that diverges while it runs');
plan skip_all => 'from 3.7 on, no request is known to make a member diverge' if EtcdCluster::version() !~ /^3\.[4-6]\./;

my $etcd = coordinator(nodes => 3, proxy => 1)->start;
my $conf = 'zklock.session_timeout = 40s';
my $moving = zk_server('moving', $etcd, hosts => $etcd->hosts(1, 3, 2), conf => $conf);
my $staying = zk_server('staying', $etcd, hosts => $etcd->direct_hosts(1), conf => $conf);
move_to($etcd, $moving, 1);
my %third = (moving => $etcd->hosts(3) =~ s{.*/}{}r, staying => $etcd->direct_hosts(3) =~ s{.*/}{}r);

# The worker begins with the first member of a changed list.
$staying->append_conf('postgresql.conf', "zklock.hosts = '" . $etcd->direct_hosts(3, 1, 2) . q{'});
$staying->reload;
poll_until(sub { sql($staying, 'SELECT coordinator_server FROM zk_session') eq $third{staying} }) // die 'the server does not move';

# Both servers have seen all members agree, and the next check is the periodic one.
my $checks = sub { return join ' ', $etcd->lsr(ROOT . '/.zklock/checks') };
poll_until(sub { my $before = $checks->(); sleep 6; return $checks->() eq $before }) // die 'the checks do not stop';

# Only the member that serves a transaction executes its reads. It fails there, and writes elsewhere.
my $old = $etcd->put('/other', 1);
$etcd->compact($etcd->put('/other', 2));
$etcd->v3('kv/txn', { success => [ { request_range => { key => EtcdCli::b64('/other'), revision => $old } }, EtcdCli::put_op('/extra', 1) ] },
	node => 3);
is(join(' ', map { $etcd->v3_ok('kv/range', { key => EtcdCli::b64('/extra') }, node => $_)->{count} // 0 } $etcd->all),
	'1 1 0', 'member 3 lacks a key');

# This lock exists only on the majority.
my $late = zk_server('late', $etcd, hosts => $etcd->direct_hosts($etcd->all), conf => $conf);
my $holder = ZkTest::Session->new($late);
like($holder->query(q{SELECT zk_lock_acquire('billing')}), qr/^\d+$/, 'a new server takes a lock');

# The worker fails over to member 3, whose answers come before those of the others.
my $rival = ZkTest::Session->new($moving);
$etcd->proxy($_, 'delay', 150) foreach 1, 2;
$etcd->proxy(1, 'cut');
like($rival->query(q{SELECT zk_lock_acquire('billing', timeout => '6 s')}), qr/ERROR: +(?:55P03|ZK003)/,
	'a new connection to the diverged member grants nothing');
$etcd->proxy($_, 'delay', 0) foreach 1, 2;

foreach my $node ($moving, $staying)
{
	my $third = $third{ $node->name };
	ok(defined poll_until(sub { sql($node, "SELECT trouble LIKE '%diverged%$third%' AND coordinator_server <> '$third' FROM zk_session") eq 't' }),
		$node->name . ': the server names the member, and uses another one');
	wait_for_lease($node);
	is(sql($node, q{SELECT zk_lock_try_acquire('billing') IS NULL}), 't', $node->name . ': it finds the lock taken');
}

$_->quit foreach $holder, $rival;
$_->stop('immediate') foreach $moving, $staying, $late;
done_testing();
