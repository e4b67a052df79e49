# "Rebuilding a table" in doc/job-rules.md: a job finds a table empty if certain commands rebuild it during an
# attempt. Holding the job's lock during the command prevents that.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(link_ledger wait_for_waiter);
use ZkManual qw(named_blocks);
use ZkTest;

my %block = named_blocks('doc/job-rules.md');
my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk);
my $ledger = PostgreSQL::Test::Cluster->new('ledger');
$ledger->init(allows_streaming => 'logical');
$ledger->start;
sql($ledger, <<'SQL');
CREATE EXTENSION zklock;
CREATE TABLE orders (id int PRIMARY KEY, amount int);
INSERT INTO orders VALUES (1, 100), (2, 7);
CREATE TABLE entry (amount bigint);
SQL
link_ledger($node, $ledger);
my ($caller, $operator, $gate) = map { ZkTest::Session->new($node) } 1 .. 3;
my ($reader, $rebuilder) = map { ZkTest::Session->new($ledger) } 1 .. 2;

my %emptying = (
	'ALTER TABLE' => 'ALTER TABLE orders ALTER amount TYPE int USING amount + 0',
	TRUNCATE => 'BEGIN; TRUNCATE orders; INSERT INTO orders VALUES (1, 100), (2, 7); COMMIT');
$emptying{REPACK} = 'REPACK (CONCURRENTLY) orders' if sql($ledger, 'SHOW server_version_num') >= 190000;
my %harmless = ('VACUUM FULL' => 'VACUUM FULL orders', CLUSTER => 'CLUSTER orders USING orders_pkey');

# The command waits for an advisory lock after the token was presented, and before it reads the orders.
my $work = 'SELECT pg_advisory_xact_lock(1); INSERT INTO ledger.entry SELECT coalesce(sum(amount), 0) FROM ledger.orders';
my $present = q{SELECT zk_fence_present('ledger.zk_fence_remote', 'in retry')};
my %call = (
	target => qq{CALL zk_job_run_due('in target', '$work', target => 'ledger.zk_fence_remote')},
	retry => qq{CALL zk_job_run_due('in retry', \$\$$present; $work\$\$)});

# Returns a block of the page, for the job in this mode.
sub documented
{
	my ($name, $mode) = @_;
	return $block{$name} =~ s/'billing'/'in $mode'/r;
}

sub add_tick
{
	my ($mode) = @_;
	sql($ledger, 'DELETE FROM entry');
	sql($node, "SELECT zk_job_add_tick('in $mode')");
	return;
}

sub begin_attempt
{
	my ($mode) = @_;
	add_tick($mode);
	$gate->query('SELECT pg_advisory_lock(1)');
	$caller->send($call{$mode});
	wait_for_waiter($node) or die 'the attempt does not reach its pause';
	return;
}

# Lets a command end during an attempt. It begins before the attempt, because REPACK first waits for all
# transactions that have written. A reader holds it back.
sub rebuild_during_attempt
{
	my ($mode, $command) = @_;
	$reader->query('BEGIN; LOCK orders IN ACCESS SHARE MODE');
	$rebuilder->send($command);
	$ledger->poll_query_until('postgres', q{SELECT count(*) = 1 FROM pg_locks WHERE relation = 'orders'::regclass AND NOT granted})
	  or die 'the command does not wait for the reader';
	begin_attempt($mode);
	$reader->query('COMMIT');
	my $printed = $rebuilder->wait;
	die "$command: $printed" if $printed ne '';
	return;
}

# Returns what the call has printed, without its tick, and the sum that it has written.
sub result
{
	my ($printed) = @_;
	return ($printed =~ s/\|[^|\n]*\z//r) . ' ' . sql($ledger, 'TABLE entry');
}

sub finish_attempt
{
	$gate->query('SELECT pg_advisory_unlock(1)');
	return result($caller->wait);
}

# No scheduled tick falls into this test.
my $hour = ((gmtime)[2] + 12) % 24;
foreach my $mode (sort keys %call)
{
	sql($node, "SELECT zk_job_schedule('in $mode', '0 $hour * * *', mode => '$mode')");
	my %command = (%emptying, %harmless);
	foreach my $name (sort keys %command)
	{
		rebuild_during_attempt($mode, $command{$name});
		is(finish_attempt(), $harmless{$name} ? 'done 107' : 'done 0', "$mode: the sum after $name during an attempt");
	}

	foreach my $name (sort keys %emptying)
	{
		begin_attempt($mode);
		$operator->send(documented('before-rebuild', $mode));
		ok($node->poll_query_until('postgres', "SELECT count(*) = 2 FROM zk_lock_queue('in $mode')"),
			"$mode, $name: the operator waits for a running attempt");
		is(finish_attempt(), 'done 107', "$mode, $name: that attempt has all rows");
		like($operator->wait, qr/\A\d+\z/, "$mode, $name: the operator gets the lock");

		add_tick($mode);
		is(result($caller->query($call{$mode})), 'busy ', "$mode, $name: no attempt begins under that lock");
		sql($ledger, $emptying{$name});
		$operator->query(documented('after-rebuild', $mode));
		poll_until(sub { $caller->query($call{$mode}) =~ /^done\|/m }) // die 'the job does not run';
		is(sql($ledger, 'TABLE entry'), 107, "$mode, $name: the next attempt has all rows");
	}
}

$_->quit foreach $caller, $operator, $gate, $reader, $rebuilder;
$_->stop foreach $node, $ledger;
done_testing();
