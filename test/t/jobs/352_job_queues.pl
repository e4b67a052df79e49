# A due call queues behind other holders of the job's lock, and leaves the queue when an attempt has the lock.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use ZkJobs qw(start_ledger link_ledger wait_for_waiter);
use ZkRun;
use ZkSchedules qw(job_server tick schedule_hourly run_due);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk, conf => "max_connections = 60\nzklock.session_timeout = 10s");
my $ledger = start_ledger('');
link_ledger($node, $ledger);
sql($node, 'CREATE EXTENSION dblink');
my ($caller, $rival, $writer, $next_writer, $gate) = map { ZkTest::Session->new($node) } 1 .. 5;
my $count = 0;

sub new_job { my $name = 'job' . ++$count; sql($node, schedule_hourly($name, @_)); return $name; }
sub queued { my ($name) = @_; return sql($node, "SELECT count(*) FROM zk_lock_queue('$name')"); }

# Sends a call, and returns true if it joins the queue. A slow test can miss that, and must then try again.
sub joins_queue
{
	my ($session, $name, $call) = @_;
	my $before = queued($name);
	$session->send($call);
	poll_until(sub { queued($name) > $before || $session->answered });
	return !$session->answered;
}

# Returns the answer of a call whose lock is never free: a writer has it, and another one follows the call.
sub between_writers
{
	my ($name, $call) = @_;
	my $answer;
	foreach (1 .. 5)
	{
		$writer->query("SELECT zk_lock_acquire('$name')");
		joins_queue($caller, $name, $call);
		$next_writer->send("SELECT zk_xact_lock_acquire('$name')");
		$writer->query("SELECT zk_lock_release('$name')");
		$answer = $caller->wait;
		$caller->query("SELECT zk_job_end('$name')") if $answer =~ /^started/;
		$next_writer->wait;
		last if $answer !~ /^busy/;
	}
	return $answer =~ s/\|.*//sr;
}

my $name = new_job();
is(between_writers($name, run_due($name, 'SELECT')), 'done', 'a call gets its turn between writers');
$name = new_job(q{mode => 'target'});
is(between_writers($name, run_due($name, 'SELECT', q{target => 'ledger.zk_fence_remote'})), 'done', 'also with a target');
$name = new_job(q{mode => 'target'});
is(between_writers($name, "CALL zk_job_run_remote('$name', 'SELECT', 'ledger')"), 'done', 'also in the target');
$name = new_job();
is(between_writers($name, "SELECT * FROM zk_job_begin('$name')"), 'started', 'so does a client program');

$name = new_job();
my $dying = ZkTest::Session->new($node);
$dying->query("SELECT zk_job_begin('$name')");
$dying->quit;
is(between_writers($name, run_due($name, 'SELECT')), 'done', 'an attempt that has died does not count as the holder');

$name = new_job();
$writer->query("SELECT zk_lock_acquire('$name')");
is($caller->query(run_due($name, 'SELECT')), 'busy|', 'a holder that stays is not waited for');
answer_becomes($node, "SELECT count(*) FROM zk_lock_queue('$name')", 1, 'and the call leaves the queue');
foreach my $setting ("statement_timeout = '1800ms'", "lock_timeout = '50ms'")
{
	$caller->query("SET $setting");
	answer_becomes($caller, run_due($name, 'SELECT'), 'busy|', "the wait causes no error with $setting");
	$caller->query('RESET ALL');
}
$caller->query("SET statement_timeout = '3s'");
my $calls = "CALL zk_job_run_due('$name', 'SELECT', outcome => o, tick => t);" x 3;
is($caller->query("DO \$\$ DECLARE o text; t timestamptz; BEGIN $calls END \$\$"), '', 'several calls share one statement_timeout');
$caller->query('RESET ALL');

$caller->query(q{SELECT zk_lock_acquire('other')});
$writer->query(q{SET deadlock_timeout = '10ms'});
joins_queue($caller, $name, run_due($name, 'SELECT'));
$writer->send(q{SELECT zk_xact_lock_acquire('other')});
$caller->wait;
$caller->query(q{SELECT zk_lock_release('other')});
like($writer->wait, qr/^\d+$/, 'a holder that waits for the caller is not in a deadlock');
$writer->query("SELECT zk_lock_release('$name')");

# The wait for one holder takes two seconds.
ok( ever_faster_than(1.5, sub {
			$name = new_job();
			$gate->query('SELECT pg_advisory_lock(1)');
			$writer->query("SELECT zk_lock_acquire('$name')");
			my $call = run_due($name, 'CALL gate()');
			my $are_queued = joins_queue($rival, $name, $call) & joins_queue($caller, $name, $call);
			my $start = time;
			$writer->query("SELECT zk_lock_release('$name')");
			poll_until(sub { $caller->answered || $rival->answered });
			my $seconds = time - $start;
			$gate->query('SELECT pg_advisory_unlock(1)');
			my $answers = $rival->wait . ' ' . $caller->wait;
			return $are_queued && $answers eq 'done|' . tick(2) . ' busy|' ? $seconds : 9;
		}),
	'a queued call returns when another one starts its attempt');

$name = new_job();
$gate->query('SELECT pg_advisory_lock(1)');
$rival->send(run_due($name, 'CALL gate()'));
wait_for_waiter($node) or die 'the attempt does not run';
ok(ever_faster_than(1.5, sub { my $start = time; $caller->query(run_due($name, 'SELECT')) eq 'busy|' ? time - $start : 9 }),
	'a call does not wait for a running attempt');
$gate->query('SELECT pg_advisory_unlock(1)');
$rival->wait;

# Each of these queues advances for 12 s, which is longer than zklock-run waits for a silent server.
my %long = map { $_ => new_job() } qw(call run limited);
my @writers;
foreach my $name (values %long)
{
	$writer->query("SELECT zk_lock_acquire('$name')");
	foreach (1 .. 15)
	{
		push @writers, ZkTest::Session->new($node);
		$writers[-1]->send("SELECT zk_xact_lock_acquire('$name'), pg_sleep(0.8)");
	}
	poll_until(sub { queued($name) == 16 }) or die 'the writers do not queue';
}
$writer->query('SELECT zk_lock_release_all()');
$caller->send(run_due($long{call}, 'SELECT'));
my $run = ZkRun->start($node, qw(--quiet --grace 2s --job), $long{run}, qw(echo ran));
is($rival->query(q{SET zklock.acquire_timeout = '300ms';} . run_due($long{limited}, 'SELECT')), 'busy|',
	'zklock.acquire_timeout limits the wait');
like($caller->wait, qr/NOTICE:  55P03: .* is waiting behind other holders.*^done\|/ms,
	'a call keeps its place while the queue advances');
is($run->status . ' ' . $run->stdout . $run->stderr, "0 ran\n", 'so does zklock-run');

$_->quit foreach @writers, $caller, $rival, $writer, $next_writer, $gate;
$_->stop foreach $node, $ledger;
done_testing();
