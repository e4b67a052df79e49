# Each check of zk_tick_claim and zk_tick_done refuses by itself. The test edits the tick record as another
# holder would have written it.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => "zklock.session_timeout = 40s\nclient_min_messages = error");
sql($node, 'CREATE TABLE work (n int)');
my ($one, $two) = map { ZkTest::Session->new($node) } 1, 2;
my ($job, $jobs);

sub outcome { my ($answer) = @_; return $answer =~ /ERROR:  (\w{5})/ ? $1 : $answer =~ /^\d+$/ ? 'claimed' : $answer || 'null'; }
sub done { return outcome($one->query("SELECT zk_tick_done('$job')")); }
sub tick_record { return $zk->get(ROOT . "/.zklock/ticks/$job"); }

sub claim
{
	my ($day, $retry, $session) = @_;
	return outcome(($session // $one)->query("SELECT zk_tick_claim('$job', '2020-01-0${day}Z', " . ($retry // 'true') . ')'));
}

sub release
{
	$one->query('SELECT zk_lock_release_all()');
	nodes_become($zk, $job, 0) // die 'the lock stays';
	return;
}

# Start a new job whose tick 2 is "claimed" by the first connection, left "unfinished", or "done".
sub start_job
{
	my ($state, $retry) = @_;
	$job = 'job' . ++$jobs;
	claim(2, $retry) eq 'claimed' or die 'the first claim fails';
	die 'the first tick does not end' if $state eq 'done' && done() ne 't';
	release() if $state ne 'claimed';
	return;
}

sub edit_record
{
	my ($pattern, $replacement) = @_;
	my $text = tick_record();
	$text =~ s/$pattern/$replacement/ or die "no match in $text";
	$zk->set(ROOT . "/.zklock/ticks/$job", $text);
	return $text;
}

start_job('done');
is(claim(2), 'null', 'a finished tick is not claimed again');
is(claim(1), 'null', 'nor is an earlier one');
is(outcome($one->query("SELECT zk_tick_claim('$job', now() + '1 day', true)")), '22023', 'a future tick is refused');
is(claim(3), 'claimed', 'a later tick is claimed');
is(claim(3, 'true', $two), 'null', 'a claimed tick is not claimed by another backend');

# The first backend makes a call, and is stopped after it has asked for the record. $meanwhile runs before it goes on.
# On a slow machine the read can time out instead, so $prepare starts a new job. Returns both outcomes.
sub after_old_read
{
	my ($prepare, $call, $meanwhile) = @_;
	my ($worker, $backend) = (worker_of($node), $one->backend);
	my $wait_event = "SELECT wait_event_type FROM pg_stat_activity WHERE pid = $backend";
	my $outcomes;
	poll_until(
		sub {
			$prepare->();
			kill 'STOP', $worker;
			$one->send(sprintf "SELECT $call", "'$job'");
			poll_until(sub { $one->answered || $two->query($wait_event) eq 'Extension' });
			kill 'STOP', $backend;
			kill 'CONT', $worker;
			$two->query("SELECT zk_tick_last('$job')");
			my $other = $meanwhile->();
			kill 'CONT', $backend;
			$outcomes = "$other " . outcome($one->wait);
			return $outcomes !~ /ZK003/;
		});
	return $outcomes;
}

sub other_runs_tick
{
	my ($retry) = @_;
	my $outcomes = claim(3, $retry // 'false', $two) . ' ' . outcome($two->query("SELECT zk_tick_done('$job')"));
	$two->query('SELECT zk_lock_release_all()');
	nodes_become($zk, $job, 0);
	return $outcomes;
}

my $claim = q{zk_tick_claim(%s, '2020-01-03Z')};
my $has_run = sub { start_job('done', 'false') };
is(after_old_read(sub { start_job('done') }, q{zk_tick_claim(%s, '2020-01-03Z', true)}, sub { other_runs_tick('true') }),
	'claimed t null', 'a tick that ends between the read and the grant is not claimed again');
is(after_old_read($has_run, $claim, \&other_runs_tick), 'claimed t null', 'nor is one without retry');
is(after_old_read(sub { $job = 'job' . ++$jobs }, $claim, \&other_runs_tick), 'claimed t null', 'nor is a first tick');
is(after_old_read($has_run, $claim, sub { $two->query("SELECT zk_tick_reset('$job')") . other_runs_tick() }),
	'claimed t null', 'nor is one whose record was removed and created again');
is(after_old_read($has_run, q{zk_tick_reset(%s, '2020-01-01Z')}, \&other_runs_tick), 'claimed t 55000',
	'a reset does not undo a claim that it has not read');
is(after_old_read(sub { start_job('claimed') }, 'zk_tick_done(%s)', sub { edit_record(qr/\A/, '') && 'written' }),
	'written t', 'a tick ends although its record has a new version');
is($two->query("SELECT zk_tick_last('$job') = '2020-01-02Z'"), 't', 'and the record says so');
like($zk->stat(ROOT . "/.zklock/ticks/$job")->{ephemeralOwner}, qr/\A(?:0x)?0+\z/, 'a record belongs to no session');

start_job('unfinished', 'false');
is(claim(2, 'false'), 'null', 'a tick without retry is not repeated');
start_job('unfinished');
is(claim(3), '55000', 'a later tick does not pass an unfinished one');
is(outcome($one->query("SELECT zk_lock_is_held('$job')")), 'f', 'a refused claim releases its lock');
foreach my $function (qw(zk_lock_acquire zk_xact_lock_acquire))
{
	$one->query("BEGIN; SELECT $function('$job'); SAVEPOINT s");
	is(claim(3) . $one->query("ROLLBACK TO s; SELECT zk_lock_is_held('$job'); COMMIT"), '55000t',
		"a refused claim keeps the lock of $function");
	release();
}
is(claim(2, 'false'), '55000', 'an unfinished tick is not claimed without retry');
is(claim(2), 'claimed', 'it is claimed with retry');

foreach my $state (qw(done unfinished))
{
	start_job($state);
	my $edited = edit_record(qr/"token":\d+/, '"token":1000000000000');
	is(claim($state eq 'done' ? 3 : 2), 'ZK002', "$state by a newer holder: the claim is refused");
	is(tick_record(), $edited, 'and the record stays');
}

start_job('claimed');
my $edited = edit_record(qr/"claim":"\K[0-9a-f]{8}/, '00000000');
is(done(), 'ZK002', "a former holder does not finish its successor's tick");
is(tick_record(), $edited, 'and the record stays');
release();
start_job('claimed');
$two->query("SELECT zk_tick_reset('$job', '2020-01-01Z')");
is(done(), 'ZK002', 'a reset withdraws the claim');
release();

start_job('unfinished');
$one->query("SELECT zk_lock_acquire('$job')");
is(done(), 'f', 'a new grant of the lock does not revive a claim');
release();
start_job('claimed');
is(outcome($one->query("BEGIN; INSERT INTO work VALUES (1); SELECT zk_tick_done('$job'); ROLLBACK")), '25001', 'a tick is not done before its work has committed');

$edited = edit_record(qr/.+/s, 'something else');
is(done(), '55000', 'an unknown record is not finished');
release();
is(claim(3), '55000', 'an unknown record is not claimed');
is(outcome($one->query("SELECT zk_tick_last('$job')")), '55000', 'an unknown record has no last tick');
is(tick_record(), $edited, 'and the record stays');

$_->quit foreach $one, $two;
$node->stop;
done_testing();
