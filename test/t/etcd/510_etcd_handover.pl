# A release passes the lock to a waiter on another server without a read (src/etcd/handover.c), and
# nothing else does. 105_etcd_lease_rule.pl has the cases that depend on one condition of the rule.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkTest;

etcd_only('the handover on etcd');

my $etcd = coordinator(proxy => 1)->start;
# With this timeout, neither a heartbeat nor a new connection replaces a lost read during the test.
my $conf = 'zklock.session_timeout = 300s';
my $server_a = zk_server('a', $etcd, hosts => $etcd->direct_hosts(1), conf => $conf);
my $server_b = zk_server('b', $etcd, conf => $conf);
my ($holder, $waiter) = map { ZkTest::Session->new($_) } $server_a, $server_b;

sub keys_of { my ($lock) = @_; return $etcd->range(lock_directory($lock) . '/'); }
sub acquire { my ($lock, $mode) = @_; return "SELECT zk_lock_acquire('$lock', '" . ($mode // 'exclusive') . "', timeout => '10 min')"; }

# Queue the waiter behind $ahead keys, and wait until etcd serves this many watches.
sub wait_behind
{
	my ($lock, $ahead, $watches, $mode) = @_;
	$waiter->send(acquire($lock, $mode));
	poll_until(sub { keys_of($lock) == $ahead + 1 }) // die 'no waiter';
	$etcd->wait_for_watches(1, $watches);
	return;
}

sub hold_and_wait
{
	my ($lock, $mode) = @_;
	my $token = $holder->query(acquire($lock, $mode));
	wait_behind($lock, 1, 3, $mode);
	return $token;
}

sub release_all
{
	$_->query('SELECT zk_lock_release_all()') foreach $holder, $waiter;
	nodes_left($etcd, $PostgreSQL::Test::Utils::timeout_default) == 0 or die 'keys are left';
	$etcd->wait_for_watches(1, 0);
	return;
}

foreach my $mode (qw(exclusive write))
{
	my $token = hold_and_wait($mode, $mode);
	my (undef, $before) = keys_of($mode);
	$etcd->proxy(1, 'swallow_request', 'read');
	$holder->query("SELECT zk_lock_release('$mode')");
	is($waiter->wait(30), $before->{create_revision}, "$mode: the waiter gets the lock although its read is lost");
	my ($after) = keys_of($mode);
	is("@$after{qw(version value lease)}", "2 @$before{qw(value lease)}", "$mode: its key was rewritten once, unchanged");

	# A new connection ends the read that was lost.
	my $connects = sql($server_b, 'SELECT connects FROM zk_session');
	$etcd->proxy(1, $_) foreach qw(pass cut);
	poll_until(sub { sql($server_b, 'SELECT connects FROM zk_session') > $connects }) // die 'no new connection';
	is($waiter->query("SELECT zk_fencing_token('$mode') > $token"), 't', "$mode: it keeps the lock");
	release_all();
}

hold_and_wait('lost');
$etcd->proxy(1, 'drop_events');
$holder->query(q{SELECT zk_lock_release('lost')});
like($waiter->wait, qr/^\d+$/, 'without the events, the periodic read grants the lock');
$etcd->proxy(1, 'pass');
release_all();

$holder->query(acquire('foreign'));
my $foreign = hold_lock($etcd, 'foreign');
$etcd->wait_for_watches(1, 1);
$holder->query(q{SELECT zk_lock_release('foreign')});
poll_until(sub { keys_of('foreign') == 1 }) // die 'no release';
is((keys_of('foreign'))[0]{version}, 1, "another client's key is not rewritten");

wait_behind('foreign', 1, 2);
my $behind = hold_lock($etcd, 'foreign');
$etcd->txn([], [ map { EtcdCli::delete_op($_->{key}) } (keys_of('foreign'))[ 0, 1 ] ]);
poll_until(sub { $waiter->answered || keys_of('foreign') == 2 }) // die 'no new key';
ok(!$waiter->answered, 'no grant if both keys are deleted together');
$behind->release;
like($waiter->wait, qr/^\d+$/, 'the waiter gets the lock in its turn');
release_all();

my ($first, $middle) = map { hold_lock($etcd, 'middle') } 1, 2;
wait_behind('middle', 2, 2);
$middle->release;
is($waiter->wait(1), undef, 'no grant if a waiter in the middle leaves');
$first->release;
like($waiter->wait, qr/^\d+$/, 'the waiter gets the lock after the holder');
release_all();

my $reader = ZkTest::Session->new($server_a);
$_->query(acquire('shared', 'read')) foreach $holder, $reader;
wait_behind('shared', 2, 4, 'write');
$reader->query(q{SELECT zk_lock_release('shared')});
is($waiter->wait(1), undef, 'no grant if one of two readers leaves');
$holder->query(q{SELECT zk_lock_release('shared')});
like($waiter->wait, qr/^\d+$/, 'the writer gets the lock after both');
release_all();

my @waiters = map { ZkTest::Session->new($server_b) } 1 .. 8;
$holder->query(q{SELECT count(zk_lock_acquire('mass/' || i)) FROM generate_series(0, 149) i});
$waiters[$_]->send(acquire('mass/' . 20 * $_)) foreach 0 .. $#waiters;
$etcd->wait_for_watches(1, 150 + 2 * @waiters);
$holder->query('SELECT zk_lock_release_all()');
is(scalar(grep { $_->wait =~ /^\d+$/ } @waiters), scalar @waiters, 'a mass release serves all waiters');
is(scalar(grep { $_->{version} == 2 } $etcd->range(ROOT . '/mass/')), scalar @waiters, 'each with a handover');
$_->quit foreach @waiters, $reader;
release_all();

# From 3.5.33, 3.6.14 and 3.7.1 on, a full database answers the put with NOSPACE.
($holder, $waiter) = ($waiter, $holder);
hold_and_wait('full');
$etcd->proxy(1, 'fail_reply', 'delete', 'nospace');
$holder->query(q{SELECT zk_lock_release('full')});
like($waiter->wait, qr/^\d+$/, 'a release that gets NOSPACE passes the lock on');
release_all();
($holder, $waiter) = ($waiter, $holder);
hold_and_wait('alarm');
$etcd->v3_ok('maintenance/alarm', { action => 'ACTIVATE', alarm => 'NOSPACE', memberID => $etcd->status(1)->{header}{member_id} });
$holder->query(q{SELECT zk_lock_release('alarm')});
like($waiter->wait, qr/^\d+$/, 'so does one during the alarm');
release_all();
$etcd->disarm;
wait_for_lease($server_a);

# The events of a handover arrive after the waiter's lease has expired.
$waiter->quit;
$server_b->append_conf('postgresql.conf', 'zklock.session_timeout = 4s');
$server_b->restart;
wait_for_lease($server_b);
$waiter = ZkTest::Session->new($server_b);
hold_and_wait('late');
$etcd->proxy(1, 'freeze');
$holder->query(q{SELECT zk_lock_release('late')});
like($holder->query(acquire('late')), qr/^\d+$/, "the lock returns when the waiter's lease has expired");
$etcd->proxy(1, 'pass');
poll_until(sub { $waiter->answered || keys_of('late') == 2 }) // die 'no new key';
ok(!$waiter->answered, 'the late handover grants nothing');
$holder->query(q{SELECT zk_lock_release('late')});
like($waiter->wait, qr/^\d+$/, 'the waiter gets the lock in its turn');
release_all();
$_->quit foreach $holder, $waiter;

# With this limit, etcd accepts two deletions in a transaction, but not with their puts.
$_->stop foreach $server_a, $server_b;
$etcd->stop;
$etcd = coordinator(etcd => { name => 'limited', args => ['--max-txn-ops=4'] })->start;
($server_a, $server_b) = map { zk_server($_, $etcd, conf => $conf) } qw(c d);
$holder = ZkTest::Session->new($server_a);
@waiters = map { ZkTest::Session->new($server_b) } 0, 1;
foreach my $i (0, 1)
{
	$holder->query(acquire("refused/$i"));
	$waiters[$i]->send(acquire("refused/$i"));
	$etcd->wait_for_watches(1, 3 * ($i + 1));
}
my $refusals = sub { return $etcd->metric(1, 'grpc_server_handled_total{grpc_code="InvalidArgument",grpc_method="Txn"') };
my ($refused_before, $offset) = ($refusals->(), -s $server_a->logfile);
# Both deletions share a transaction if the worker finds them at once.
my $worker = sql($server_a, 'SELECT worker_pid FROM zk_session');
kill 'STOP', $worker;
$holder->query('SELECT zk_lock_release_all()');
kill 'CONT', $worker;
is(scalar(grep { $_->wait =~ /^\d+$/ } @waiters), 2, 'a release whose puts are refused passes the locks on');
is($refusals->() - $refused_before, 1, 'after one refusal');
is(join(' ', map { $_->{version} } $etcd->range(ROOT . '/refused/')), '1 1', 'and without the puts');
unlike(log_since($server_a, $offset), qr/zklock: /, 'the refusal is not reported');

$_->quit foreach $holder, @waiters;
$_->stop foreach $server_a, $server_b;
done_testing();
