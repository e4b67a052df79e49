# Twenty programs register one job at once, again and again, while three servers run it. Each tick runs
# once, and none is given up.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(start_ledger link_ledger);
use ZkSchedules qw(job_server run_due job);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my @servers = map { job_server($_, $zk) } qw(a b c);
my $ledger = start_ledger('CREATE TABLE work (tick timestamptz)');
link_ledger($_, $ledger) foreach @servers;
my @programs = map { ZkTest::Session->new($servers[ $_ % 3 ]) } 1 .. 20;
my @callers = map { ZkTest::Session->new($_) } @servers;
my $observer = ZkTest::Session->new($ledger);
my $call = run_due('job', 'INSERT INTO ledger.work VALUES ($1)', q{target => 'ledger.zk_fence_remote'});
my ($rounds, @unexpected) = (0);

# ZK003 means that the coordinator was slow. The call can then be repeated.
sub run_together
{
	my (@sessions) = @_;
	my %statement = ((map { ($_ => q{SELECT zk_job_schedule('job', '1 second', mode => 'target', max_delay => '1 day')}) } @programs),
		map { ($_ => $call) } @callers);
	$_->send($statement{$_}) foreach @sessions;
	push @unexpected, grep { /WARNING|ERROR/ && !/ERROR:  ZK003/ } map { $_->wait } @sessions;
	return;
}

run_together(@programs);
my $skipped_to = job($servers[0], 'job', 'skipped_to');
ok(defined poll_until(sub { run_together(@programs, @callers); return ++$rounds >= 10 && $observer->query('SELECT count(*) FROM work') >= 10 }),
	'the job runs');
note "$rounds rounds of 20 registrations, " . $observer->query('SELECT count(*) FROM work') . ' ticks';
is("@unexpected", '', 'no call warns or fails');
is(job($servers[1], 'job', 'skipped_to, last_error'), "$skipped_to|", 'the job has not moved');
is($observer->query(<<"END"), 't|t|t', 'each tick has run once, from the first one on');
SELECT count(*) = count(DISTINCT tick), max(tick) - min(tick) = (count(*) - 1) * interval '1 s', min(tick) <= timestamptz '$skipped_to' + '1 s' FROM work
END

$_->quit foreach @programs, @callers, $observer;
$_->stop foreach @servers, $ledger;
done_testing();
