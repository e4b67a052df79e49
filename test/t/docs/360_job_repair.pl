# Each block of doc/job-repair.md, as ordinary roles, for a local job, a remote job and both kinds in mode "target".
# The test sets the servers' clock to the dates of that page. The recipe for a job after another follows.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use Time::Local qw(timegm_modern);
use ZkJobs qw(wait_for_waiter);
use ZkManual qw(blocks_of named_blocks check_output reader_session);
use ZkTest;

my $pg_config = $ENV{PGCONFIG} || 'pg_config';
chomp(my $share = `$pg_config --sharedir`);
plan skip_all => 'no pg_cron (package postgresql-NN-cron)' unless -e "$share/extension/pg_cron.control";
plan skip_all => 'an instrumented server has its own preloaded library' unless ZkTest::Clock->possible;

# Sets the clock to an hour in UTC of a day in March 2026. The tick at 02:00 in Helsinki is at midnight.
my $clock = ZkTest::Clock->new;
sub at { my ($day, $hour) = @_; return $clock->shift_by(timegm_modern(5, 0, $hour // 10, $day, 2, 2026) - time); }
at(1);

my $zk = coordinator(tick => 2000)->start;
my $node = do {
	local %ENV = (%ENV, $clock->environment);
	zk_server('a', $zk, conf => "timezone = UTC\nzklock.session_timeout = 40s\nshared_preload_libraries = 'zklock, pg_cron'");
};
my ($host, $port) = ($node->host, $node->port);
my $hba = $node->data_dir . '/pg_hba.conf';
my $trusted = PostgreSQL::Test::Utils::slurp_file($hba);
unlink $hba;
PostgreSQL::Test::Utils::append_to_file($hba, "local all teller scram-sha-256\n$trusted");
$node->reload;

my %guide = named_blocks(map { "doc/$_.md" } qw(usage fencing scheduled-jobs job-rules));
my %page = map { ($_->{name} => $_) } blocks_of('doc/job-repair.md');
sub in_bank { my ($query) = @_; return sql($node, $query, 'bank'); }

sql($node, $_) foreach 'CREATE DATABASE bank', 'CREATE DATABASE jobs', 'CREATE EXTENSION pg_cron';
in_bank(<<"END");
CREATE EXTENSION IF NOT EXISTS zklock;
CREATE ROLE teller LOGIN PASSWORD 'change me';
CREATE TABLE account AS SELECT 1 AS id, 7 AS fee;
CREATE TABLE invoice (account int, day date, amount int CHECK (amount > 0));
GRANT ALL ON account, invoice TO teller;
GRANT CREATE ON SCHEMA public TO teller;
SELECT zk_grant('teller', 'job');
$guide{guard}$guide{procedure}
END
sql($node, 'CREATE EXTENSION IF NOT EXISTS zklock;' . $guide{'prepare-server'} =~ s/'localhost', port '5440'/'$host', port '$port'/r . <<"END", 'jobs');
CREATE ROLE operator;
SELECT zk_grant('operator', 'operate'), zk_grant('operator', 'job');
CREATE EXTENSION postgres_fdw;
CREATE SERVER books FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '$host', port '$port', dbname 'bank');
CREATE USER MAPPING FOR runner SERVER books OPTIONS (user 'teller', password 'change me');
GRANT USAGE ON FOREIGN SERVER books TO runner;
CREATE SCHEMA books AUTHORIZATION runner;
SET ROLE runner;
IMPORT FOREIGN SCHEMA public LIMIT TO (zk_fence_remote, account, invoice) FROM SERVER books INTO books;
SET search_path = books;
$guide{procedure}
ALTER PROCEDURE bill SET search_path = books;
END
sql($node, 'GRANT USAGE ON SCHEMA cron TO runner');

sub connect_as
{
	my ($role, $database) = @_;
	my $session = ZkTest::Session->new($node, database => $database);
	$session->query("SET ROLE $role");
	return $session;
}
my ($operator, $runner, $teller, $scheduler) = map { connect_as(@$_) }
  [qw(operator jobs)], [qw(runner jobs)], [qw(teller bank)], [qw(runner postgres)];
my $reader = reader_session($node, 'jobs');
$reader->query('SET ROLE operator');

# Each kind of job has its mode, its caller, and the format of its call.
my $remote = q{CALL zk_job_run_remote('%s', 'CALL %s($1)', 'bank')};
my %kinds = (
	'local' => [ 'retry', $teller, q{CALL zk_job_run_due('%s', 'CALL %s($1)')} ],
	'remote' => [ 'retry', $runner, $remote ],
	'remote in mode target' => [ 'target', $runner, $remote ],
	'mode target' => [ 'target', $runner, q{CALL zk_job_run_due('%s', 'CALL books.%s($1)', 'books.zk_fence_remote')} ]);
my ($kind, $mode, $caller, $call, %unused);

sub call { my @job = @_; return $caller->query(sprintf $call, @job ? @job : qw(billing bill)); }

# Runs a block. A job in mode "target" repeats that setting in zk_job_schedule, as the page says.
sub block
{
	my ($name, $session, %replaced) = @_;
	delete $unused{$name};
	my $text = $page{$name}{text} =~ s/timeout => '2 h'\K/, mode => '$mode'/r;
	$text =~ s/\Q$_\E/$replaced{$_}/g foreach keys %replaced;
	return ($session // $operator)->query($text);
}

sub schedule
{
	my ($name, $hour, $max_delay) = @_;
	return $operator->query("SELECT zk_job_schedule('$name', '0 $hour * * *', 'Europe/Helsinki', '$mode', '$max_delay', '2 h')");
}

sub set_fee { my ($fee) = @_; return in_bank("UPDATE account SET fee = $fee"); }

# Checks the nights that are billed, by the days of their ticks, and that the job has nothing left to do.
sub billed
{
	my ($nights, $label) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	my $got = in_bank(q{SELECT string_agg(extract(day FROM day + 1) || repeat('!', (amount <> 7)::int), ' ' ORDER BY day) FROM invoice});
	my $state = $operator->query(q{SELECT state, next_tick > now(), lost_ticks, reopened_tick FROM zk_jobs WHERE name = 'billing'});
	return is("$got; $state", "@$nights; idle|t|0|", "$kind: $label");
}

# Follows "Repeat nights" for the ticks of these days. Returns the result of the request.
sub repeat_nights
{
	my ($first, $last) = @_;
	my ($token, $count) = block('repeat-request', undef, '13 00:00' => "$first 00:00", '14 23:59' => "$last 23:59") =~ /^(\d+)$/mg;
	my $days = sprintf q{'2026-03-%d' AND '2026-03-%d'}, $first - 1, $last - 1;
	unlike(block('repeat-delete', $teller, ', 41' => ", $token", q{'2026-03-12' AND '2026-03-13'} => $days) . block('repeat-resume'),
		qr/ERROR|WARNING/, "$kind: the results are removed");
	lock_is_free();
	call();
	return $count;
}

sub lock_is_free { return $node->poll_query_until('jobs', q{SELECT count(*) = 0 FROM zk_lock_queue('billing')}) || die 'the lock stays taken'; }

# Runs a night, and then takes the database back to the time before it, as a failover can.
sub lose_night
{
	my ($day) = @_;
	in_bank('CREATE TABLE saved_fence AS TABLE zk_fence; CREATE TABLE saved_invoice AS TABLE invoice');
	at($day);
	call();
	return in_bank(<<'END');
SET session_replication_role = replica;
DELETE FROM zk_fence; INSERT INTO zk_fence TABLE saved_fence;
DELETE FROM invoice; INSERT INTO invoice TABLE saved_invoice;
DROP TABLE saved_fence, saved_invoice;
END
}

sub forget
{
	my @jobs = @_;
	$operator->query("SELECT zk_job_unschedule('$_'), zk_tick_reset('$_')") foreach @jobs;
	return in_bank('SET session_replication_role = replica; DELETE FROM zk_fence; DELETE FROM invoice');
}

foreach (sort keys %kinds)
{
	($kind, $mode, $caller, $call) = ($_, @{ $kinds{$_} });
	%unused = %page;

	at(7);
	schedule('billing', 2, '1 day');
	at(8), call();
	check_output($page{state}, block('state', $reader), "$kind: state");

	# Four nights fail, and the last one is still open.
	set_fee(-1);
	at($_), call() foreach 9 .. 12;
	like(block('why'), qr/^billing\|failing\|\|a: 23514: /, "$kind: the cause is shown");
	like(block('runs'), qr/\|missed\|/, "$kind: and so are lost ticks");
	set_fee(7);
	is(block('dismiss'), 2, "$kind: two nights are dismissed");
	is(block('reopen'), 1, "$kind: and one is reopened");
	call();
	my @nights = (8, 9, 12);
	billed(\@nights, 'the open night and the reopened one run');

	schedule('billing', 2, '1 year');
	set_fee(70);
	at($_), call() foreach 13, 14;
	set_fee(7);
	at(15), call();
	block('repeat-request');
	$operator->query(q{SELECT zk_job_dismiss('billing', '2026-03-13', '2026-03-14')});
	block('repeat-resume');
	lock_is_free();
	call();
	billed([ @nights, '13!', '14!', 15 ], 'a request can be withdrawn');
	is(repeat_nights(13, 14), 2, "$kind: two nights are requested");
	push @nights, 13 .. 15;
	billed(\@nights, 'they have the right fee, once');

	lose_night(16);
	block('pause');
	is(repeat_nights(16, 16), 1, "$kind: the night of a failover is requested");
	push @nights, 16;
	billed(\@nights, 'and runs once');

	lose_night(17);
	at(18), call();
	repeat_nights(17, 17) if $mode ne 'target';
	push @nights, 17, 18;
	billed(\@nights, 'so does one that is noticed a day later');

	# An attempt waits for a table.
	at(19);
	my $blocker = ZkTest::Session->new($node, database => 'bank');
	$blocker->query('BEGIN; LOCK account');
	$caller->send(sprintf $call, qw(billing bill));
	wait_for_waiter($node);
	like(block('why'), qr/^billing\|\w+\|2026-03-19 .*\|a\|\d+\|/, "$kind: a running attempt is shown");
	like(block('pause'), qr/^released$/m, "$kind: it is stopped");
	$blocker->quit;
	like($caller->wait, qr/ERROR:  ZK001/, "$kind: and fails");
	at(20);
	like(call(), qr/^paused/, "$kind: no further one starts");
	like(block('skip') . block('resume'), qr/WARNING: .* skips ticks that were still open/, "$kind: a skip warns");
	call();
	billed(\@nights, 'skipped nights do not run');

	set_fee(-1);
	at(22), call();
	block('skip-tick');
	set_fee(7);
	call();
	push @nights, 22;
	billed(\@nights, 'only the failing night is skipped');

	# The job is moved while two nights are open.
	set_fee(-1);
	at(24), call();
	like(block('move'), qr/WARNING: .* drops the ticks.*^2026-03-25 04:00:00/ms, "$kind: the move warns of open nights");
	set_fee(7);
	like(block('reopen'), qr/ERROR: .* belongs to an earlier schedule/, "$kind: they cannot simply be reopened");
	if ($mode eq 'target')
	{
		like(block('repeat-request', undef, '13 00:00' => '23 00:00', '14 23:59' => '24 23:59'),
			qr/ERROR:  55000: .* does not know yet whether tick 2026-03-23/, "$kind: the latest attempt is in doubt");
		block('repeat-resume');
		lock_is_free();
		at(25), call();
	}
	is(repeat_nights(23, 24), 2, "$kind: they are repeated");
	is(repeat_nights(21, 22), 2, "$kind: like a skipped night and a finished one");
	at(25), call();
	@nights = sort { $a <=> $b } @nights, 21, 23 .. 25;
	billed(\@nights, 'each runs once');

	set_fee(-1);
	$operator->query(q{SELECT zk_job_reopen('billing', '2026-03-10', '2026-03-11 23:59', again => true)});
	like(call(), qr/ERROR:  23514/, "$kind: a reopened tick fails");
	block('dismiss');
	set_fee(7);
	call();
	billed(\@nights, 'and is dismissed');

	# The entry is due on February 31, so that only this test calls the job.
	my $entry = sql($node, $guide{cron} =~ s/\* \* \* \* \*/0 0 31 2 */r);
	sql($node, "INSERT INTO cron.job_run_details (jobid, username, status) VALUES ($entry, 'runner', 'failed')");
	is(block('calls', $scheduler), 'billing|failed|', "$kind: the latest call is shown");
	is(block('retire-calls', $scheduler) . block('retire') . block('why'), 'tt', "$kind: the job is retired");
	$operator->query("SELECT zk_job_schedule('billing', '0 6 * * *', 'Europe/Helsinki', '$mode', '1 year', first_at => '2026-03-20Z')");
	call();
	billed(\@nights, 'no night runs twice when it returns');

	is(join(' ', sort keys %unused), '', "$kind: each block has run");
	forget('billing');
}

# A job after another
$teller->query(<<"END");
CREATE TABLE step (n serial, job text, tick timestamptz);
CREATE PROCEDURE load_orders(tick timestamptz) LANGUAGE sql AS \$\$ INSERT INTO step (job, tick) VALUES ('load', tick) \$\$;
CREATE PROCEDURE make_report(tick timestamptz) LANGUAGE sql AS \$\$ INSERT INTO step (job, tick) VALUES ('report', tick) \$\$;
$guide{'after-job'}
END
sub steps { return in_bank(q{WITH s AS (DELETE FROM step RETURNING *) SELECT string_agg(job || extract(day FROM tick), ' ' ORDER BY n) FROM s}); }
sub load { return call(qw(load load_and_record)); }
sub report { return call(qw(report report_after_load)); }

foreach ('local', 'remote', 'remote in mode target')
{
	($kind, $mode, $caller, $call) = ($_, @{ $kinds{$_} });
	at(1);
	schedule('load', 3, '1 day');
	schedule('report', 4, '1 year');
	at(3);
	load();
	like(report(), qr/ERROR: .*the load for 2026-03-02 .* has not finished/, "$kind: a report waits for a lost night");
	$operator->query(q{SELECT zk_job_reopen('load', '-infinity', now())});
	load(), report();
	is(steps(), 'load3 load2 report2 report3', "$kind: and follows when that is reopened");

	in_bank(q{DELETE FROM loaded WHERE day = '2026-03-02'});
	$operator->query("SELECT zk_job_reopen('$_', '2026-03-02', '2026-03-02 23:59', again => true)") foreach qw(load report);
	report(), load(), report();
	is(steps(), 'load2 report2', "$kind: a repeated report waits too");
	forget(qw(load report));
	in_bank('TRUNCATE loaded');
}

$_->quit foreach $operator, $runner, $teller, $scheduler, $reader;
$node->stop;
done_testing();
