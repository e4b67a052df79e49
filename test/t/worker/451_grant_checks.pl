# Another client changes a lock's queue, or a reply comes late. The lock still has one holder, and a holder
# notices at once that its contender is gone. 450_crowd has the cases that need no other client.

use strict;
use warnings;

use Test::More;
use ZkTest;

# With this timeout, the next heartbeat is too far away to find a deleted contender.
my $zk = coordinator(tick => 15000, proxy => 1)->start;
my $conf = 'zklock.session_timeout = 300s';
my $node = zk_server('a', $zk, conf => $conf);
my $far_node = zk_server('b', $zk, conf => $conf, hosts => $zk->direct_hosts(1));
my ($holder, $near) = map { ZkTest::Session->new($node) } 1, 2;
my $far = ZkTest::Session->new($far_node);

sub path_of { my ($lock, $place) = @_; return lock_directory($lock) . '/' . (queue($zk, $lock))[$place]; }
sub release_all { $_->query('SELECT zk_lock_release_all()') foreach $holder, $near, $far; return; }

sub join_queue
{
	my ($session, $server, $lock, $mode) = @_;
	$session->send("SELECT zk_lock_acquire('$lock', '$mode')");
	my $is_behind = "SELECT count(*) FROM zk_locks WHERE name = '$lock' AND state = 'waiting' AND ahead > 0";
	poll_until(sub { $session->answered || sql($server, $is_behind) }) // die 'the request does not queue';
	return;
}

# After another grant, a server has handled the events so far.
sub still_waits
{
	my ($session, $server) = @_;
	wait_for_lease($server) foreach 1, 2;
	return !$session->answered;
}

sub is_soon_lost
{
	my ($lock) = @_;
	my $held = "SELECT count(*) FROM zk_locks WHERE name = '$lock' AND state = 'held'";
	return defined poll_until(sub { sql($node, $held) == 0 }, BEFORE_RECHECK / 2);
}

foreach my $modes ([qw(exclusive exclusive)], [qw(write read)])
{
	my ($mode, $next_mode) = @$modes;
	$holder->query("SELECT zk_lock_acquire('$mode', '$mode')");
	join_queue($far, $far_node, $mode, $next_mode);
	my $path = path_of($mode, 0);
	$zk->set($path, 'something else');
	poll_until(sub { $zk->get($path) =~ /"server"/ }) // die 'the data is not restored';
	ok(still_waits($far, $far_node), "a write to a holder in mode $mode grants nothing");
	$holder->query('SELECT zk_lock_release_all()');
	like($far->wait, qr/\A\d+\z/, 'its release does');
	release_all();
}

my $foreign = hold_lock($zk, 'foreign', 'something else');
join_queue($far, $far_node, 'foreign', 'read');
ok(still_waits($far, $far_node), "a reader waits for another client's lock");
$foreign->release;
$far->wait;

# The periodic check can come by chance, but not each time.
foreach my $lock (qw(deleted1 deleted2))
{
	$holder->query("SELECT zk_lock_acquire('$lock', 'write'), zk_lock_acquire('$lock', 'read'), pg_sleep(0.3)");
	$zk->delete(lock_directory($lock) . "/$_") foreach queue($zk, $lock);
	ok(is_soon_lost($lock), 'a holder notices a deletion, in both of its modes');
	release_all();
}

# A try for a taken lock ends while its read is under way. The next request has the same slot in the worker.
sub try_after_canceled_try
{
	my ($milliseconds) = @_;
	my $becomes = sub { my ($count) = @_; poll_until(sub { $near->query('SELECT locks_used FROM zk_session') == $count }, 1) };
	$zk->proxy(1, 'freeze');
	$holder->query("SET statement_timeout = $milliseconds; SELECT zk_lock_try_acquire('taken'); RESET statement_timeout");
	$becomes->(0);
	$holder->send(q{SELECT zk_lock_try_acquire('free')});
	$becomes->(1);
	$zk->proxy(1, 'pass');
	return $holder->wait;
}
$far->query(q{SELECT zk_lock_acquire('taken')});

# On a busy machine, the try can end before the worker has sent its read.
foreach my $milliseconds (50, 150, 300)
{
	my $answer;
	poll_until(sub { ($answer = try_after_canceled_try($milliseconds)) !~ /ZK003/ });
	like($answer, qr/\A\d+\z/, "a request ignores the reply to an earlier one of $milliseconds ms");
	$holder->query('SELECT zk_lock_release_all()');
	poll_until(sub { $near->query('SELECT locks_used FROM zk_session') == 0 }) // die 'the slot stays in use';
}
release_all();

# etcd can lose events. A waiter then gets the lock from a holder of its server, although its own key is gone.
foreach my $lock (on_etcd() ? qw(heir1 heir2) : ())
{
	$holder->query("SELECT zk_lock_acquire('$lock')");
	join_queue($near, $node, $lock, 'exclusive');
	$zk->proxy(1, 'drop_events');
	$zk->delete(path_of($lock, 1));
	$holder->query('SELECT zk_lock_release_all()');
	my $token = $near->wait;
	my $has_new_key = grep { $_->{create_revision} eq $token } $zk->range(lock_directory($lock) . '/');
	ok($has_new_key || is_soon_lost($lock), 'a successor without a key does not keep the lock');
	$zk->proxy(1, 'pass');
	release_all();
}

$_->quit foreach $holder, $near, $far;
$_->stop foreach $node, $far_node;
done_testing();
