# The check of the members costs a healthy cluster no try after a reconnect, and writes seldom
# while no majority of the list responds.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils;
use Time::HiRes qw(sleep);
use ZkTest;

etcd_only('the check for diverged members of etcd');

my $etcd = coordinator(nodes => 3, proxy => 1)->start;
my $credentials = PostgreSQL::Test::Utils::tempdir() . '/credentials';
append_to_file($credentials, "locker:secret\n");
chmod 0600, $credentials;
my $node = zk_server('a', $etcd, conf => "zklock.session_timeout = 300s\nzklock.credentials_file = '$credentials'");
my $session = ZkTest::Session->new($node);

# Resets the connection. Returns whether a try gets a free lock as soon as the next one serves.
sub try_after_reset
{
	my $connects = $session->query('SELECT connects FROM zk_session');
	$etcd->proxy($etcd->node_of(worker_of($node)), 'cut');
	poll_until(sub { $session->query("SELECT connects > $connects AND state = 'connected' FROM zk_session") eq 't' }) // die 'no connection';
	my $answer = $session->query(q{SELECT zk_xact_lock_try_acquire('free')});
	$session->query(q{SELECT zk_xact_lock_acquire('free')});
	return $answer =~ /^\d+$/;
}

# A try has time for five round trips of 170 ms. A busy machine needs more attempts.
$etcd->proxy(undef, 'delay', 85);
ok(defined poll_until(\&try_after_reset), 'distant members: a try after a reconnect gets the lock');
$etcd->add_user('locker', 'secret', ROOT . '/');
$etcd->enable_auth('root');
$session->query(q{SELECT zk_xact_lock_acquire('free')});
ok(defined poll_until(\&try_after_reset), 'also with authentication');
$etcd->proxy(undef, 'delay', 0);
$session->quit;

sub restart_with
{
	my ($timeout, @lists) = @_;
	my $hosts = 'etcd://' . join ',', map { s{.*/}{}r } @lists;
	$node->append_conf('postgresql.conf', "zklock.hosts = '$hosts'\nzklock.session_timeout = $timeout");
	$node->restart;
	wait_for_lease($node);
	return;
}

# Two voters respond, one is silent, and the fourth entry is a learner. Grants could wait for 37 s.
$etcd->proxy(3, 'learner');
restart_with('300s', $etcd->hosts(1), $etcd->direct_hosts(2), $etcd->hosts(3), $etcd->hosts(2));
$etcd->proxy(2, 'refuse');
$etcd->proxy(2, 'cut');
$node->append_conf('postgresql.conf', "zklock.hosts = '" . $etcd->hosts(1) . ',' . join(',', map { s{.*/}{}r } $etcd->direct_hosts(2), $etcd->hosts(2, 3)) . q{'});
$node->reload;
poll_until(sub { ($etcd->node_of(worker_of($node)) // 0) == 1 && sql($node, 'SELECT state FROM zk_session') eq 'connected' }) // die 'no connection';
$etcd->proxy(2, 'accept');
$etcd->proxy(2, 'freeze');
my $connects = sql($node, 'SELECT connects FROM zk_session');
$etcd->proxy(1, 'cut');
poll_until(sub { sql($node, "SELECT connects > $connects FROM zk_session") eq 't' }) // die 'no connection';
like((timed_query($node, q{SELECT zk_lock_acquire('free', timeout => '20 s')}))[0], qr/^\d+$/m, 'a learner does not raise the majority');
is(sql($node, 'SELECT trouble FROM zk_session'), '', 'and the cluster stays confirmed');

# Two of four entries respond. Each check creates one revision, and another after over 80 s.
$etcd->proxy($_, 'pass') foreach 2, 3;
shut_out($etcd, 2, 3);
restart_with('8s', $etcd->direct_hosts(1, 2), $etcd->hosts(2, 3));
my $revision = $etcd->revision;
sleep 24;
cmp_ok($etcd->revision - $revision, '<=', 6, 'without a majority, the pauses between checks grow from T/4');
cmp_ok($etcd->revision - $revision, '>=', 1, 'but the checks go on');
like(sql($node, 'SELECT trouble FROM zk_session'), qr/provisional/, 'and the trouble is shown between them');
$etcd->proxy($_, 'accept') foreach 2, 3;
ok(defined poll_until(sub { sql($node, 'SELECT trouble IS NULL FROM zk_session') eq 't' }), 'until the majority responds');

$node->stop('immediate');
done_testing();
