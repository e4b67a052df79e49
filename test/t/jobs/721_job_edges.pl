# The beginning and the end of a job: its registration beside a taken lock, a missed first tick, and a
# call that cannot go on after a completed tick. The recipes of the manual are run too.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkJobs qw(start_ledger link_ledger wait_for_waiter);
use ZkManual qw(named_blocks);
use ZkSchedules qw(job_server tick schedule_hourly run_due job record_path);
use ZkTest;

my $zk = coordinator(tick => 2000, proxy => 1)->start;
my $far = job_server('far', $zk);
my $node = job_server('near', $zk, hosts => $zk->direct_hosts(1));
my $ledger = start_ledger('CREATE TABLE work (job text, tick timestamptz)', 'timezone = UTC');
link_ledger($_, $ledger) foreach $node, $far;
my ($s, $other) = map { ZkTest::Session->new($node) } 1, 2;
my ($runner, $gate) = map { ZkTest::Session->new($far) } 1, 2;
my ($t0, $t1, $t2, $t3) = map { tick($_) } 0 .. 3;
my ($target, $catch_up) = (q{target => 'ledger.zk_fence_remote'}, q{max_delay => '1 day'});

sub register { my ($name, $mode) = @_; return schedule_hourly($name, "mode => '$mode'", $catch_up); }
sub runs { my ($name) = @_; return sql($ledger, "SELECT count(*) FROM work WHERE job = '$name'"); }

sub due
{
	my ($name, $mode, $more) = @_;
	return run_due($name, "INSERT INTO ledger.work VALUES ('$name', \$1);" . ($more // ''), $mode eq 'target' ? $target : ());
}

# A taken lock is no reason to refuse a schedule. 814_job_register_again has attempts as its holders.
$other->query(q{SELECT zk_lock_acquire('held'), zk_lock_acquire('held/other'), zk_lock_acquire('held/later'), zk_lock_acquire('held/retry')});
is($s->query(register('held/other', 'target')), $t0, 'mode target is accepted beside a taken lock');
is($s->query("SELECT zk_job_schedule('held/later', '1 hour', mode => 'target', first_at => '$t3')"), $t3, 'also if no tick is open');
is($s->query(register('held/retry', 'retry')), $t0, 'other modes see the claim, and are accepted');
is($other->query(register('held', 'target')), $t0, 'the holder itself can register the job');
$other->query('SELECT zk_lock_release_all()');

# The far server reads that there is no record. Before it writes one, the near one starts the job.
$s->query('SELECT pg_advisory_lock(1)');
$zk->proxy(1, 'delay_answers', 400);
my @starters;
foreach my $pause (0.1, 0.3, 0.5, 0.7)
{
	my $name = "together $pause";
	push @starters, my $starter = ZkTest::Session->new($node);
	$starter->query('SELECT FROM ledger.work');
	$runner->send(register($name, 'target'));
	$starter->send("SELECT pg_sleep($pause);" . register($name, 'target') . ';' . due($name, 'target', 'CALL gate()'));
	unlike($runner->wait, qr/ERROR/, "$name: a server registers a job that another one has just started");
}
$zk->proxy(1, 'delay_answers', 0);
$s->query('SELECT pg_advisory_unlock(1)');
like($_->wait, qr/^done/m, 'and that one runs it') foreach @starters;
$_->quit foreach @starters;

# The record is changed as if the schedule had been stored while tick 0 was open.
foreach my $mode ('no retry', 'retry', 'target')
{
	$s->query(schedule_hourly("$_ $mode", "mode => '$mode'")) foreach qw(new missed);
	my $path = record_path("missed $mode");
	$zk->set($path, $zk->get($path) =~ s/"since":\d+/'"since":' . ($^T - 150 * 60) . '000000'/er);
	is($s->query(due("new $mode", $mode)), "done|$t2", "$mode: ticks that closed before the registration are not missed");
	like($s->query(due("missed $mode", $mode)), qr/WARNING: .* has missed 2 ticks before \Q$t2/, "$mode: missed first ticks are reported");
	unlike($zk->get($path), qr/since/, "$mode: the first tick removes the key");
}

# Each fault happens while the first of three ticks runs.
my @faults = (
	[ 'removed', 'retry', '42704', sub { $s->query("SELECT zk_job_unschedule('$_[0]')") } ],
	[ 'removed', 'target', '42704', sub { $s->query("SELECT zk_job_unschedule('$_[0]')") } ],
	[ 'changed', 'retry', '55000', sub { $s->query("SELECT zk_job_schedule('$_[0]', '1 hour', mode => 'target', first_at => '$t3')") } ],
	[ 'damaged', 'target', '55000', sub { $zk->set(record_path($_[0]), 'no record') } ],
	[ 'unreachable', 'target', '08001', sub { sql($far, q{ALTER SERVER ledger OPTIONS (SET dbname 'missing')}) },
		sub { sql($far, q{ALTER SERVER ledger OPTIONS (SET dbname 'postgres')}) } ],
	[ 'silent', 'target', 'ZK003', sub { $zk->proxy(1, 'freeze') }, sub { $zk->proxy(1, 'pass') } ]);
foreach my $case (@faults)
{
	my ($what, $mode, $code, $cause, $repair) = @$case;
	my $name = "$what $mode";
	my $call = due($name, $mode, 'CALL gate()');

	# An outer procedure must be able to go on too.
	$call = "DO \$do\$ DECLARE o text; t timestamptz; BEGIN @{[ $call =~ s/\)\z/, outcome => o, tick => t)/r ]}; "
	  . "PERFORM count(*) FROM pg_class; COMMIT; RAISE INFO E'\\n%|%', o, t; END \$do\$" if $what eq 'unreachable';
	$s->query(register($name, $mode));
	$gate->query('SELECT pg_advisory_lock(1)');
	$runner->send($call);
	wait_for_waiter($far);
	$cause->($name);
	$gate->query('SELECT pg_advisory_unlock(1)');
	my $answer = $runner->wait;
	$repair->() if $repair;
	like($answer, qr/WARNING:  $code: job "$name" has completed tick \Q$t0\E, but cannot continue.*^done\|\Q$t0\E/ms, "$name: the call warns, and is done");
	unlike($answer, qr/ERROR|leak|snapshot/, "$name: it leaves nothing behind");
	is(runs($name) . $runner->query("SELECT zk_lock_is_held('$name')"), '1f', "$name: one tick has run");
}

# A cancel remains an error. A session locks zk_fence when the first tick commits, so the call waits
# before its second attempt.
my $blocker = ZkTest::Session->new($ledger);
$s->query(register('canceled', 'target'));
$gate->query('SELECT pg_advisory_lock(1)');
$runner->send(due('canceled', 'target', 'CALL gate()'));
wait_for_waiter($far);
$blocker->send('BEGIN; LOCK zk_fence');
wait_for_waiter($ledger);
$gate->query('SELECT pg_advisory_unlock(1)');
$blocker->wait;
wait_for_waiter($ledger);
$gate->query('SELECT pg_cancel_backend(' . $runner->backend . ')');
like($runner->wait, qr/ERROR:  57014.*that has completed tick \Q$t0/s, 'a cancel between two ticks fails the call');
$blocker->query('ROLLBACK');
is(runs('canceled'), 1, 'the completed tick stays');

$s->query(register('second fails', 'retry'));
like($s->query(due('second fails', 'retry', "SELECT 1 / (\$1 = '$t0')::int")), qr/ERROR:  22012.*call of job "second fails" that has completed tick \Q$t0/s,
	'the error of a later attempt names the completed tick');

# The recipes
my %block = named_blocks('doc/job-repair.md');
s/'billing'/'report'/g foreach values %block;
$s->query(register('vacuum', 'retry'));
like($s->query(run_due('vacuum', $_)), qr/ERROR:  25001: .*HINT: .*zk_job_run_remote/s, "$_: the error has a hint")
  foreach 'VACUUM', 'REINDEX DATABASE postgres', 'DO $$ BEGIN VACUUM; END $$';
unlike($s->query(run_due('vacuum', 'SELECT; SET TRANSACTION ISOLATION LEVEL SERIALIZABLE')), qr/zk_job_run_remote|08006/, 'another 25001 has not');
sql($node, <<"END");
CREATE TABLE invoice (n int);
CREATE EXTENSION dblink;
CREATE SERVER shop FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '@{[ $node->host ]}', port '@{[ $node->port ]}', dbname 'postgres');
CREATE USER MAPPING FOR CURRENT_USER SERVER shop
END
sql($node, q{SELECT zk_job_schedule('vacuum/invoice', '0 3 * * *')});
my $call_vacuum = q{CALL zk_job_run_remote('vacuum/invoice', 'VACUUM invoice', server => 'shop')};
foreach my $call ($call_vacuum, $call_vacuum =~ s/VACUUM invoice/CREATE INDEX CONCURRENTLY ON invoice (n)/r)
{
	sql($node, q{SELECT zk_job_add_tick('vacuum/invoice')});
	like($s->query($call), qr/^done\|/, "$call can lead to its own database");
}
is(sql($node, q{SELECT pg_stat_get_vacuum_count('invoice'::regclass)}), 1, 'VACUUM has run there once');

$s->query(schedule_hourly('report') . ';' . run_due('report', 'SELECT'));
$gate->query('SELECT pg_advisory_lock(1)');
$s->query(q{SELECT zk_job_add_tick('report')});
$runner->send(run_due('report', 'CALL gate()'));
wait_for_waiter($far);
unlike($s->query($block{pause}), qr/ERROR/, 'an operator stops a running job');
like($runner->wait, qr/ERROR:  ZK001/, 'its attempt is aborted');
is($s->query(run_due('report', 'SELECT')), 'paused|', 'and does not start again');
$s->query($block{skip} . $block{resume});
is($s->query(run_due('report', 'SELECT')) . job($node, 'report', 'state'), 'not due|idle', 'nor after a skip and the end of the pause');

$_->quit foreach $s, $other, $runner, $gate;
$_->stop foreach $node, $far, $ledger;
done_testing();
