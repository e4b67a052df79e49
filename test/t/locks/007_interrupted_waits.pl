# Each kind of wait ends in each documented way, also while the worker does not respond, and leaves no
# lock behind. 003_waiting checks the limit of one second.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => "zklock.session_timeout = 300s\nzklock.acquire_timeout = 0");
my $holder = ZkTest::Session->new($node);
$holder->query(q{SELECT zk_lock_acquire('taken'), zk_semaphore_acquire('pool', 1)});
my $worker = worker_of($node);

my @calls = (
	q{SELECT zk_lock_acquire('taken')},
	q{SELECT zk_xact_lock_acquire('taken', timeout => '1 h')},
	q{SELECT zk_locks_acquire('{free, taken}', 'read')},
	q{CALL zk_lock_wait('taken')},
	q{SELECT zk_semaphore_acquire('pool', 1)},
	q{CALL zk_semaphore_wait('pool', 1)});

# Sends each call in its own connection. Returns the connections when they wait, or have an answer.
sub start_waits
{
	my ($setting, @waiters) = @_;
	@waiters = map { ZkTest::Session->new($node) } @calls unless @waiters;
	$waiters[$_]->send("RESET ALL; $setting; $calls[$_]") foreach 0 .. $#calls;
	foreach my $waiter (@waiters)
	{
		my $event = 'SELECT wait_event_type FROM pg_stat_activity WHERE pid = ' . $waiter->backend;
		poll_until(sub { $waiter->answered || $holder->query($event) eq 'Extension' }) // die 'a call does not wait';
	}
	return @waiters;
}

sub all_end
{
	my ($error, $what, @waiters) = @_;
	poll_until(sub { !grep { !$_->answered } @waiters });
	like($waiters[$_]->wait(0) // 'it waits', $error, "$what ends $calls[$_]") foreach 0 .. $#calls;
	return;
}

sub nothing_stays
{
	my ($what) = @_;
	my $contenders = sub { return join ' ', map { scalar contenders($zk, $_) } qw(free taken pool/locks pool/leases) };
	return ok(defined poll_until(sub { $contenders->() eq '0 1 0 1' }), "$what: only the holder's contenders stay");
}

# Returns the seconds until their backends have ended.
sub kill_waiting_clients
{
	my @waiters = start_waits('');
	$_->kill_client foreach @waiters;
	return poll_until(sub { !kill 0, map { $_->backend } @waiters }) // 'Inf';
}

foreach my $state (qw(running stopped))
{
	my @waiters = start_waits('');
	kill 'STOP', $worker if $state eq 'stopped';
	$holder->query('SELECT pg_cancel_backend(' . $_->backend . ')') foreach @waiters;
	all_end(qr/ERROR:  57014/, "$state worker: a cancel", @waiters);

	# The error is ZK003 if the coordinator has not answered by then.
	all_end(qr/ERROR:  (?:55P03|ZK003)/, "$state worker: lock_timeout", start_waits('SET lock_timeout = 100', @waiters));
	all_end(qr/ERROR:  57014/, "$state worker: statement_timeout", start_waits('SET statement_timeout = 100', @waiters));
	nothing_stays('after the errors') if $state eq 'running';
	$_->quit foreach @waiters;

	@waiters = start_waits('');
	$holder->query('SELECT pg_terminate_backend(' . $_->backend . ')') foreach @waiters;
	all_end(qr/FATAL:  57P01/, "$state worker: pg_terminate_backend", @waiters);

	ok(ever_faster_than(2, \&kill_waiting_clients), "$state worker: a waiter ends with its client");

	kill 'CONT', $worker;
	nothing_stays("$state worker");
}

my @waiters = start_waits('');
$zk->freeze_node(1);
$node->stop('fast');
all_end(qr/FATAL:  57P01/, 'frozen coordinator: a fast shutdown', @waiters);
$zk->thaw_node(1);
done_testing();
