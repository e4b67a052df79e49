# Work that could be done only in part: chunks under zk_fence_once, and a transaction with two targets.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(start_ledger link_ledger);
use ZkSchedules qw(job_server tick schedule_hourly run_due);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);
my $s = ZkTest::Session->new($node);
my $warning = qr/WARNING:  01000: zk_fence_once returns false for the unfinished tick \Q@{[ tick(2) ]}/;

sub once
{
	my ($job, $resource, $tick) = @_;
	return sprintf q{SELECT zk_fence_once('%s', '%s', zk_fencing_token('%s'));}, $resource // $job, tick($tick // 2), $job;
}

# Runs the first attempt of a new job in a connection of its own.
sub first_attempt
{
	my ($job, $command) = @_;
	my $answer = ZkTest::Session->new($node)->query(schedule_hourly($job) . ';' . run_due($job, $command));
	nodes_become($zk, $job, 0) // die 'the lock is not released';
	return $answer;
}

my %interruption = (error => 'SELECT 1 / 0', terminated => 'SELECT pg_terminate_backend(pg_backend_pid())');
foreach my $job (sort keys %interruption)
{
	first_attempt($job, once($job) . "COMMIT; $interruption{$job}");
	like($s->query(run_due($job, once($job))), qr/$warning.*^done/ms, "$job after the first chunk: the next attempt warns");
}
like(first_attempt('twice', once('twice') . 'COMMIT;' . once('twice')), $warning, 'so does a second chunk that asks again');
first_attempt('client', once('client') . 'COMMIT; SELECT 1 / 0');
like($s->query(q{SELECT zk_job_begin('client');} . once('client')), $warning, 'and the attempt of a client');
like($s->query(q{SELECT zk_lock_acquire('client'); SELECT zk_job_end('client');} . once('client') . 'DISCARD ALL'), qr/\A\d+\n\nf\z/,
	'but not after its end');
first_attempt('whole', once('whole') . 'SELECT 1 / 0');
like($s->query(run_due('whole', once('whole'))), qr/\Adone/, 'a tick that was rolled back gives no warning');
like(first_attempt('others', (once('others', 'others/part') . once('others', 'others', 0)) x 2), qr/\A.*\ndone/, 'nor does another resource or tick');

my $ledger = start_ledger('CREATE TABLE work (what text)');
foreach my $server (qw(x y))
{
	link_ledger($node, $ledger, $server);
	$s->query("ALTER SERVER $server OPTIONS (application_name '$server')");
}

# Begins a transaction that presents a token and writes a row through each foreign server.
sub write_to
{
	my ($what, @servers) = @_;
	my $answer = $s->query(join ';', 'BEGIN', q{SELECT zk_xact_lock_acquire('lock0'), zk_xact_lock_acquire('lock1')},
		map { "SELECT zk_fence_present('$servers[$_].zk_fence_remote', 'lock$_'); INSERT INTO $servers[$_].work VALUES ('$what')" } 0, 1);
	die $answer if $answer =~ /ERROR/;
	return;
}

foreach my $server (qw(x y))
{
	write_to("without $server", qw(x y));
	$ledger->poll_query_until('postgres', "SELECT count(pg_terminate_backend(pid)) = 0 FROM pg_stat_activity WHERE application_name = '$server'")
	  or die 'the connection does not end';
	like($s->query('COMMIT'), qr/ERROR: .*nothing is committed/s, "the connection to $server has ended: COMMIT fails");
	is(rows($ledger, "without $server"), 0, 'and the other target commits nothing');
}

foreach my $case ([ 'two targets', 2, qw(x y) ], [ 'one target', 0, qw(x x) ])
{
	my ($name, $checks, @servers) = @$case;
	write_to($name, @servers);
	my $offset = -s $ledger->logfile;
	is($s->query('COMMIT') . rows($ledger, $name), 2, "two tokens in $name commit");
	is(scalar(() = log_since($ledger, $offset) =~ /INSERT INTO public.zk_fence_remote/g), $checks, "with $checks checks");
}

$s->query(schedule_hourly('both', q{mode => 'target'}));
like($s->query(run_due('both', q{INSERT INTO y.work VALUES ('')}, q{target => 'x.zk_fence_remote'})),
	qr/ERROR:  0A000: .*HINT: .*separate job for each destination/s, 'a job with a target is told to split its work');

write_to('dropped', qw(x y));
is($s->query('DROP FOREIGN TABLE x.zk_fence_remote; DROP USER MAPPING FOR CURRENT_USER SERVER y; COMMIT') . rows($ledger, 'dropped'), 2,
	'a transaction can drop its foreign table or user mapping');

$s->quit;
$_->stop foreach $node, $ledger;
done_testing();
