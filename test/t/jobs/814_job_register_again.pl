# A job is removed and scheduled again while an attempt runs, or just before that claims its tick. The
# schedule is accepted, and each tick runs once.

use strict;
use warnings;

use IPC::Run;
use Test::More;
use ZkJobs qw(start_ledger link_ledger wait_for_waiter);
use ZkSchedules qw(job_server schedule_hourly run_due job);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);
my $ledger = start_ledger('CREATE TABLE work (job text, tick timestamptz)');
link_ledger($node, $ledger);
my ($operator, $runner) = map { ZkTest::Session->new($node) } 1, 2;

sub schedule { my ($name, $mode) = @_; return schedule_hourly($name, "mode => '$mode'", q{max_delay => '1 day'}); }
sub remove { my ($name) = @_; return "SELECT zk_job_unschedule('$name');"; }

sub due
{
	my ($name, $mode) = @_;
	return run_due($name, "CALL gate(); INSERT INTO ledger.work VALUES ('$name', \$1)", $mode eq 'target' ? q{target => 'ledger.zk_fence_remote'} : ());
}

sub runs_each_tick_once
{
	my ($name, $mode) = @_;
	poll_until(sub { $runner->query(due($name, $mode)) !~ /^busy/m });
	is(sql($ledger, "SELECT count(*), count(DISTINCT tick) FROM work WHERE job = '$name'"), '3|3', "$name: each tick has run once");
	is(job($node, $name, 'state'), 'idle', "$name: the job is idle");
	return;
}

# The job "converted" has an old tick of another mode.
$operator->query(q{SELECT zk_tick_reset('converted', now() - interval '2 days')});
foreach my $name ('target', 'retry', 'no retry', 'converted')
{
	my $mode = $name eq 'converted' ? 'target' : $name;
	$operator->query(schedule($name, $mode) . '; SELECT pg_advisory_lock(1)');
	$runner->send(due($name, $mode));
	wait_for_waiter($node) or die 'the job does not start';
	unlike($operator->query(remove($name) . schedule($name, $mode)), qr/ERROR/, "$name: the job is registered during a tick");
	$operator->query('SELECT pg_advisory_unlock(1)');
	like($runner->wait, qr/^done/m, "$name: the attempt succeeds");
	runs_each_tick_once($name, $mode);
}

# Stops an attempt before its first claim, and runs $change meanwhile. Returns the answer to the call.
sub change_before_claim
{
	my ($name, $mode, $change) = @_;
	$operator->query(schedule($name, $mode));
	my $pid = $runner->backend;
	my @script = ('set auto-solib-add off', "attach $pid", 'sharedlibrary /zklock[^/]*$', 'handle all nostop noprint pass',
		'break zkl_tick_claim_as_holder', 'continue');
	my ($input, $output) = ('', '');
	my $gdb = IPC::Run::start([ qw(gdb -nx -q), map { ('-ex', $_) } @script ], '<', \$input, '>&', \$output,
		IPC::Run::timeout($PostgreSQL::Test::Utils::timeout_default));
	$gdb->pump until $output =~ /Continuing|\(gdb\)/;
	if ($output =~ /ptrace: /)
	{
		$gdb->finish;
		skip 'gdb may not attach to a backend', 1;
	}
	$runner->send(due($name, $mode));
	$gdb->pump until $output =~ /Breakpoint 1, /;
	unlike($operator->query($change), qr/ERROR/, "$name: the change is accepted");
	$input = "detach\nquit\n";
	$gdb->finish;
	return $runner->wait;
}

SKIP:
{
	skip 'no gdb, or an instrumented server', 1 if instrumented() || !grep { -x "$_/gdb" } split /:/, $ENV{PATH};
	like(change_before_claim('taken over', 'retry', remove('taken over') . schedule('taken over', 'target')),
		qr/ERROR:  55000: this call does not match the mode "target"/, 'an attempt leaves its tick to a new schedule in mode target');
	runs_each_tick_once('taken over', 'target');

	like(change_before_claim('removed', 'no retry', remove('removed')), qr/^done/m, 'an attempt without a schedule keeps its tick');
	like($operator->query(schedule('removed', 'target')), qr/ERROR:  55000: .* could repeat ticks/, 'which mode target cannot repeat');
	$operator->query(schedule('removed', 'no retry'));
	runs_each_tick_once('removed', 'no retry');
}

$_->quit foreach $operator, $runner;
$_->stop foreach $node, $ledger;
done_testing();
