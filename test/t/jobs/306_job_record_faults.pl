# The job record with lost replies, an outage during a run, concurrent writers, and data of other programs.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(start_ledger link_ledger);
use ZkSchedules qw(job_server tick schedule_hourly run_due job job_becomes answer record_path);
use ZkTest;

my $zk = coordinator(tick => 2000, proxy => 1)->start;
my $node = job_server('a', $zk);
my $ledger = start_ledger('');
link_ledger($node, $ledger);
my ($s, $gate) = map { ZkTest::Session->new($node) } 1, 2;
my $target = q{target => 'ledger.zk_fence_remote'};
my $t2 = tick(2);

# Data of other programs
$s->query(schedule_hourly($_)) foreach qw(garbage later zone);
$zk->set(record_path('garbage'), '{"mode":');
like($s->query($_), qr/ERROR:  55000: $coordinator has an invalid record of job "garbage"/, "invalid record: $_")
  foreach run_due('garbage', 'SELECT'), schedule_hourly('garbage');
is(job($node, 'garbage', 'state, last_error IS NOT NULL'), 'failing|t', 'it raises an alert');
my $gives_up = qr/WARNING:  01000: job "\w+" drops any ticks of its old schedule that were due\nDETAIL:  They cannot be computed, because/;
like($s->query(q{SELECT zk_job_unschedule('garbage')}), qr/\A[^\n]*$gives_up its record is invalid\..*^t\z/ms, 'and can be removed, with a warning');

sub lose_zone { return $zk->set(record_path('zone'), $zk->get(record_path('zone')) =~ s{UTC}{Mars/Olympus}r); }
lose_zone();
like($s->query(run_due('zone', 'SELECT')), qr/ERROR:  55000: time zone "Mars\/Olympus" .* is unknown.*\nDETAIL: .*tzdata-legacy/, 'an unknown zone stops its job');
like($s->query(q{SELECT last_error FROM zk_jobs WHERE name = 'zone'}), qr/^the time zone is unknown .*tzdata-legacy.*\z/m, 'last_error names the package too');
like($s->query(q{SELECT zk_job_schedule('new', '@daily', 'Mars/Olympus')}), qr/ERROR:  22023: .*\nDETAIL: .*tzdata-legacy/, 'so does a new schedule');
like($s->query('SELECT name, state FROM zk_jobs ORDER BY 1'), qr/WARNING:  55000: time zone .*^later\|overdue\nzone\|failing\z/ms, 'but not the view');
my $lacks_zone = qr/$gives_up this server lacks the time zone "Mars\/Olympus"/;
like($s->query(q{SELECT zk_job_schedule('zone', '@hourly', first_at => now())}), $lacks_zone, 'a change of the zone warns about the due ticks');
unlike($s->query(q{SELECT zk_job_schedule('zone', '@hourly', timeout => '1 h')}), $gives_up, 'the next change does not');
lose_zone();
like($s->query(q{SELECT zk_job_unschedule('zone')}), $lacks_zone, 'a removal warns too');

$zk->set(record_path('later'), $zk->get(record_path('later')) =~ s/\}$/,"new":[1]}/r);
like($s->query(run_due('later', 'SELECT')), qr/^done/m, 'an unknown key is no obstacle');
like($zk->get(record_path('later')), qr/"took":.*"new":\[1\]/, 'and is kept');
is($s->query('SELECT name FROM zk_cluster_jobs()'), 'later', 'job records are not tick records');

# Concurrent writers
my @writers = map { ZkTest::Session->new($node) } 1 .. 4;
$s->query(q{SELECT zk_job_schedule('shared', '@yearly')});
$_->send(q{SELECT zk_job_pause('shared'), zk_job_schedule('shared', '@yearly', timeout => '1 h') > now()}) foreach @writers;
is(scalar(grep { $_->wait =~ /^[tf]\|t$/ } @writers), 4, 'concurrent changes succeed');
is(job($node, 'shared', 'state, timeout'), 'paused|01:00:00', 'and none is lost');
$_->quit foreach @writers;

# The first attempt to change the record is executed, and its reply is lost. The connection can take
# longer to return than a query waits.
$zk->proxy(1, 'lose_reply', on_etcd() ? 'create' : 14);
like($s->query(q{SELECT zk_job_resume('shared')}), qr/\At\z|ERROR:  ZK003/, 'a change is not mistaken for that of another writer');
like($zk->proxy(1, 'status'), qr/fired=1/, 'the reply was lost');
wait_for_lease($node);
is(job($node, 'shared', 'state'), 'idle', 'the change is stored');

# The coordinator stops answering during the work.
foreach my $case ([ done => 'CALL gate()', qr/^done\|\Q$t2\E\z/m ], [ failed => 'CALL gate(); SELECT 1/0', qr/ERROR:  22012/ ])
{
	my ($name, $command, $result) = @$case;
	$s->query(schedule_hourly($name, q{mode => 'target'}));
	$gate->query('SELECT pg_advisory_lock(1)');
	$s->send(run_due($name, $command, $target));
	$node->poll_query_until('postgres', 'SELECT count(*) = 1 FROM pg_locks WHERE NOT granted');
	$zk->proxy(1, 'freeze');
	$gate->query('SELECT pg_advisory_unlock(1)');
	like($s->wait, $result, "$name: a lost report does not change the result");
	$zk->proxy(1, 'pass');
	wait_for_lease($node);
	like(log_since($node, 0), qr/could not record the end of the attempt in the record of job "$name"/, "$name: it is logged");
	job_becomes($node, $name, 'state, last_error', 'failing|a: the attempt ended without a report');
	like($s->query(run_due($name, 'SELECT', $target)), $name eq 'done' ? qr/^not due/ : qr/^done/m, "$name: the next call follows the target");
	is(job($node, $name, 'state, last_tick'), "idle|$t2", "$name: and corrects the record");
}

$zk->proxy(1, 'freeze');
like($s->query(run_due('done', 'SELECT', $target)), qr/ERROR:  ZK003/, 'a call with nothing due needs the coordinator');
$zk->proxy(1, 'pass');

$_->quit foreach $s, $gate;
$_->stop foreach $node, $ledger;
done_testing();
