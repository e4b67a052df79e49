# zk_session.trouble has a text for as long as heartbeats keep failing, whatever the cause. A distant
# coordinator and a restart raise no such report.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time sleep);
use ZkTest;

use constant TIMEOUT => 4;

my $zk = coordinator(tick => 500, proxy => 1)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = ' . TIMEOUT . 's');
my $observer = ZkTest::Session->new($node);
my $report = qr/zklock: heartbeats to $coordinator keep failing/;

sub session { my ($value) = @_; return $observer->query("SELECT $value FROM zk_session"); }

sub await_heartbeats
{
	my ($count) = @_;
	my $before = session('heartbeats');
	return poll_until(sub { session('heartbeats') >= $before + $count }) // die 'no heartbeats';
}

sub recover
{
	$zk->proxy(1, @$_) foreach ['pass'], [ 'delay', 0 ];
	return defined poll_until(sub { session(q{lease_left > '0' AND trouble IS NULL}) eq 't' });
}

# Wait until the worker has noticed a lapse, and has finished that turn of its loop. lease_left cannot tell
# that, because it reaches zero by the clock, before the worker wakes.
sub await_lapse
{
	my ($start) = @_;
	my $wait = '(SELECT wait_event_type FROM pg_stat_activity WHERE pid = worker_pid)';
	poll_until(sub { log_since($node, $start) =~ /zklock: (?:lease lapsed|.* session \S+ ended)/ }) // die 'no lapse';
	return poll_until(sub { session($wait) eq 'Extension' }) // die 'the worker does not sleep';
}

# A slow machine can lose the lease twice, which is a reason for the report.
sub is_harmless
{
	my ($what, $event) = @_;
	my $log;
	foreach (1 .. SURVIVAL_ATTEMPTS)
	{
		recover();
		my $start = -s $node->logfile;
		$event->();
		await_heartbeats(4);
		$log = log_since($node, $start) . session('trouble');
		last if (() = $log =~ /lease lapsed/g) < 2;
	}
	return unlike($log, qr/keep failing/, "no report for $what");
}

is_harmless('a distant coordinator', sub { $zk->proxy(1, 'delay', 100); await_heartbeats(12) });
is_harmless('three resets', sub { $zk->proxy(1, 'cut') && await_heartbeats(1) foreach 1 .. 3 });
is_harmless('a restart', sub { $zk->stop_node(1); sleep 1; $zk->start_node(1); wait_for_lease($node) });

# Other requests and new connections work.
my %faults = on_etcd()
  ? (
	'each heartbeat gets an error' => [qw(fail_reply heartbeat timeout)],
	'each heartbeat resets the connection' => [qw(lose_request heartbeat)],
	'no heartbeat is answered' => [qw(swallow_request heartbeat)])
  : ('each heartbeat resets the connection' => [qw(lose_request 5)], 'no heartbeat is answered' => [qw(swallow_reply 5)],
	'only handshakes are answered' => ['only_handshakes']);
foreach my $fault (sort keys %faults)
{
	recover();
	my $start = -s $node->logfile;
	$zk->proxy(1, @$_) foreach ['repeat'], $faults{$fault};
	await_lapse($start);

	# That is long enough for a new lease or session, and for its loss.
	my $until = time + 2 * TIMEOUT;
	my %seen;
	$seen{ session(q{coalesce(trouble, 'NULL')}) }++ && sleep 0.05 while time < $until;
	note explain \%seen;
	is($seen{NULL}, undef, "$fault: trouble always has a text");
	ok(recover(), "$fault: it ends after the repair");
}

# Each outage is over when the lease is current again, so only their repetition is a sign.
my $start = -s $node->logfile;
ok( defined poll_until(
		sub {
			$zk->proxy(1, 'freeze');
			poll_until(sub { session(q{lease_left = '0'}) eq 't' });
			$zk->proxy(1, $_) foreach qw(cut pass);
			await_heartbeats(2);
			return session('trouble') =~ /^heartbeats keep failing .* check $coordinator/;
		}),
	'repeated lapses are reported while the lease is current');
like(log_since($node, $start), $report, 'the log has that too');
ok(recover(), 'the report ends by itself');

$observer->quit;
$node->stop;
done_testing();
