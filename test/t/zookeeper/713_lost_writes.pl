# ZooKeeper loses acknowledged writes. A server that has lost some of its own reports that, removes the
# nodes that are back, and grants nothing while an older lease can last.

use strict;
use warnings;

use Test::More;
use ZkLostWrites qw(keep_state lose_writes);
use ZkSchedules qw(schedule_hourly run_due);
use ZkTest;

zookeeper_only('lost writes of ZooKeeper');

my $zk = coordinator(nodes => 3, tick => 2000, proxy => 1)->start;
my $warning = qr/WARNING: .*zklock: ZooKeeper has lost acknowledged writes\n.*election.*restore.*\n.*HINT: +Check/;
my $withheld = qr/cannot be acquired yet, because ZooKeeper has lost acknowledged writes/;

sub warnings_of { my ($node) = @_; return scalar(() = log_since($node, 0) =~ /$warning/g); }

sub is_reported
{
	my ($node, $what) = @_;
	ok(defined poll_until(sub { sql($node, 'SELECT trouble FROM zk_session') =~ /lost acknowledged writes in an election/ }), "$what: zk_session shows the loss");
	is(warnings_of($node), 1, "$what: the log has one warning");
	return;
}

# A try can also fail because the machine is busy.
sub is_withheld
{
	my ($node, $what) = @_;
	my $answer;
	poll_until(sub { ($answer = (timed_query($node, q{SELECT zk_lock_try_acquire('free')}))[0]) !~ /could not reach/ });
	return like($answer, qr/ZK003: .*$withheld/, "$what: a try fails with the cause");
}

sub end_worker
{
	my ($node) = @_;
	my $worker = worker_of($node);
	sql($node, "SELECT pg_terminate_backend($worker)");
	return poll_until(sub { worker_of($node) !~ /^(?:$worker|)$/ }) // die 'no new worker';
}

# Heartbeats are 1.9 s apart.
my $slow = "zklock.session_timeout = 60s\nzklock.server_tick_time = 0";
my $node = zk_server('a', $zk, conf => $slow);
my ($holder, $waiter, $observer) = map { ZkTest::Session->new($node) } 1 .. 3;
my @released = qw(exclusive read permit/leases);

# Releases a node of each kind, and stops the ensemble before the next heartbeat.
sub release_between_heartbeats
{
	$holder->query(q{SELECT zk_lock_acquire('exclusive'), zk_lock_acquire('read', 'read'), zk_semaphore_acquire('permit', 2)});
	$waiter->send(q{SELECT zk_lock_acquire('kept')});
	nodes_become($zk, 'kept', 2) // die 'no waiter';
	my $heartbeats = 'SELECT heartbeats FROM zk_session';
	my ($before, $count) = ($observer->query($heartbeats));
	poll_until(sub { ($count = $observer->query($heartbeats)) > $before }) // die 'no heartbeat';
	keep_state($zk);
	$holder->query(q{SELECT zk_lock_release('exclusive'), zk_lock_release('read', 'read'), zk_semaphore_release('permit'), pg_cancel_backend(} . $waiter->backend . ')');
	$waiter->wait;
	poll_until(sub { $observer->query('SELECT count(*) FROM zk_locks') == 1 }) // die 'the nodes stay';
	$zk->freeze_all;
	return 1 if $observer->query("$heartbeats, pg_sleep(0.2)") == $count;
	$zk->thaw_all;
	return 0;
}

my $token = $holder->query(q{SELECT zk_lock_acquire('kept')});
poll_until(\&release_between_heartbeats) // die 'a heartbeat always follows';
$zk->kill_all;
$zk->start_all;
like($waiter->query(q{SELECT zk_xact_lock_acquire('exclusive', timeout => '50 s')}), qr/^\d+$/, 'a restart that loses nothing delays no grant');
is(warnings_of($node), 0, 'and causes no warning');

poll_until(\&release_between_heartbeats) // die 'a heartbeat always follows';
lose_writes($zk, sub { end_worker($node) });
is_reported($node, 'lost releases');
ok(defined poll_until(sub { !$zk->ls(lock_directory($_)) }), "the node of $_ is deleted again") foreach @released;
ok(defined nodes_become($zk, 'kept', 1), 'so is that of the waiter');
cmp_ok(scalar(() = log_since($node, 0) =~ /which was deleted before/g), '>=', 4, 'by the next worker, in the same session');
$node->poll_query_until('postgres', q{SELECT lease_left > '0' FROM zk_session}) or die 'no lease';
is($holder->query(q{SELECT zk_fencing_token('kept')}), $token, 'a lock whose node was not lost is kept');
is_withheld($node, 'lost releases');
$_->quit foreach $holder, $waiter, $observer;
$node->stop;

# The ensemble loses the record of a tick, and the node of a holder that is then cut off.
my $conf = 'zklock.session_timeout = 20s';
my $cut_off = zk_server('b', $zk, conf => $conf);
$node = zk_server('c', $zk, hosts => $zk->direct_hosts, conf => "$conf\nrestart_after_crash = on");
sql($cut_off, 'CREATE TABLE entry ()');
sql($node, schedule_hourly('job'));
keep_state($zk);
$holder = ZkTest::Session->new($cut_off);
$holder->query(q{BEGIN; SELECT zk_xact_lock_acquire('x'); INSERT INTO entry DEFAULT VALUES});
like(sql($node, run_due('job', 'SELECT')), qr/^done/, 'a tick is done');
$zk->proxy(undef, 'freeze');
lose_writes($zk);
is_reported($node, 'lost heartbeats');
is(scalar contenders($zk, 'x'), 0, "the holder's node is gone");
is_withheld($node, 'lost heartbeats');
end_worker($node);
is_withheld($node, 'the next worker');
kill 'KILL', worker_of($node);
poll_until(sub { log_since($node, 0) =~ /reinitializing.*ready to accept/s }) // die 'no restart';

$waiter = ZkTest::Session->new($node);
like($waiter->query(q{SELECT zk_lock_acquire('x')}), qr/^\d+\z/m, 'after a crash of the server, a request waits and gets the lock');
like($holder->query('COMMIT'), qr/ZK001/, 'the former holder cannot commit by then');
is(sql($cut_off, 'SELECT count(*) FROM entry'), 0, 'its row is gone');
like(sql($node, run_due('job', 'SELECT')), qr/^done/, 'the tick runs again');
is_reported($node, 'afterwards');

$_->quit foreach $holder, $waiter;
$_->stop('immediate') foreach $node, $cut_off;
done_testing();
