# The blocks of doc/job-commands.md work on the servers of doc/install.md. The second server finishes the job when the
# first one dies or loses the lock, and each account is billed once.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkHosts qw(require_packages open_page take unused_blocks on_host shell check_block create_cluster
  installed_server problems);
use ZkManual qw(named_blocks reader_session);
use ZkTest;

require_packages();    # pg_cron and openssl

my @servers = qw(pg1 pg2);
my $zk = coordinator(tick => 500)->start;
my %node = map { ($_ => installed_server($_, $zk)) } @servers;
my $ledger = $node{ledger} = create_cluster('ledger', remote => 1);

my %around = named_blocks('test/perl/billing.md');

sub block { my ($name) = @_; return $around{$name} // take($name); }

sub session_on
{
	my ($host) = @_;
	return reader_session($node{$host}, $host eq 'ledger' ? 'postgres' : 'jobs');
}

# Runs statements in a new session, and returns what they print.
sub printed
{
	my ($host, $statements) = @_;
	my $session = session_on($host);
	my $printed = $session->query($statements);
	$session->quit;
	return $printed;
}

# Runs a block on the hosts that its first line names. After its first commit, pg1 sleeps until it is interrupted.
# pg2 does not sleep at all.
sub paste
{
	my ($name) = @_;
	my ($hosts) = block($name) =~ /\A-- On (.*)/ or die "the block $name names no host";
	foreach my $host (split / and /, $hosts)
	{
		my $seconds = $host eq 'pg1' ? 1000 : 0;
		check_block($name, printed($host, on_host($host, block($name)) =~ s/pg_sleep\(1\)/pg_sleep($seconds)/r));
	}
	return;
}

sub balances { return sql($ledger, 'SELECT balance, count(*) FROM account GROUP BY 1 ORDER BY 1'); }

# Returns a session on pg1, in which the job has made its first commit.
sub start_job
{
	sql($ledger, 'UPDATE account SET due = 5');
	my $session = session_on('pg1');
	$session->send(block('billing-start'));
	$ledger->poll_query_until('postgres', 'SELECT count(*) = 100 FROM account WHERE due = 0') or die 'no commit';
	return $session;
}

sub take_over
{
	return defined poll_until(sub { sleep 1; printed('pg2', block('billing-takeover')) =~ /^ done /m });
}

open_page('doc/job-commands.md');
paste('billing-table');
unlike(shell('ledger', block('billing-access')), qr/ERROR|FATAL|Error/, 'the ledger admits the servers');
paste('billing-before');
printed('pg2', 'SET ROLE app; CALL bill()');
is(balances(), '5|3000', 'the ordinary procedure bills each account');

paste('billing-guard');
is(printed('ledger', 'UPDATE account SET due = 5'), 'UPDATE 3000', 'the guard lets others change the amounts');
like(printed('pg2', 'SET ROLE app; CALL bill()'), qr/ERROR: .*token/, 'but refuses the old procedure');
paste($_) foreach qw(billing-options billing-after);
my ($before, $after) = map { block("billing-$_") =~ /PROCEDURE (.*)/s } qw(before after);
is($after =~ s/^.*-- added\n//mr, $before, 'the procedures differ in one line');
is($node{pg2}->safe_psql('jobs', 'SHOW zklock.end_former_writer', extra_params => [qw(-U app)]), 'on',
	"the job's role has the setting when it logs in");
paste('billing-schedule');

# The scheduled tick must not fall into this test.
my $hour = ((gmtime)[2] + 12) % 24;
sql($node{pg1}, "SELECT zk_job_schedule('billing', '0 $hour * * *')", 'jobs');

my $first = start_job();
like(printed('pg2', block('billing-takeover')), qr/^ busy /m, 'the second server finds the job busy');
$node{pg1}->stop('immediate');
my $crashed_at = time;
ok(take_over(), 'and takes it over after a crash');
diag 'the job is done ', time - $crashed_at, ' s after the crash';
is(balances(), '10|3000', 'each account is billed once');
is(sql($node{pg2}, q{SELECT outcome FROM zk_job_runs('billing')}, 'jobs'), "done\nlost", 'the history has both attempts');
$first->quit;

$node{pg1}->start;
$node{pg1}->poll_query_until('jobs', q{SELECT lease_left > '0' FROM zk_session}) or die 'no lease';
$first = start_job();
sql($node{pg2}, q{SELECT zk_lock_break('billing', '3 min')}, 'jobs');
like($first->wait, qr/ERROR: .*"billing"/, 'a call that loses the lock fails');
ok(take_over(), 'and the second server takes over');
is(balances(), '15|3000', 'again, each account is billed once');
$first->quit;

sql($ledger, 'UPDATE account SET due = 5');
sql($node{pg2}, q{SELECT zk_job_add_tick('billing')}, 'jobs');
unlike(shell('pg2', block('billing-cron')), qr/ERROR|WARNING|FATAL/, 'pg_cron gets the call');
ok($node{pg2}->poll_query_until('postgres', q{SELECT bool_or(status = 'succeeded') FROM cron.job_run_details}),
	'pg_cron calls the job');
is(balances(), '20|3000', 'and it does its work');
is(problems('pg2'), '', 'zk_check() accepts the job');
is(sql($ledger, q{SELECT detail FROM zk_check() WHERE status <> 'ok'}), '', 'and the guard');

# The query of doc/job-repair.md shows a disabled entry, and its remedy works.
my %linked = named_blocks('doc/scheduled-jobs.md', 'doc/job-repair.md');
my ($enable) = slurp_file('doc/job-repair.md') =~ /`(SELECT cron\.alter_job.* = )/;
sql($node{pg2}, $enable =~ s/true/false/r . q{'billing'});
like(sql($node{pg2}, $linked{calls}), qr/^billing\|disabled/, 'a disabled entry does not show its last success');
sql($node{pg2}, $enable . q{'billing'});
answer_becomes($node{pg2}, $linked{calls}, qr/^billing\|succeeded/, 'an enabled one does');

# The purge of pg_cron's log
sql($node{pg2}, $linked{'purge-calls'} =~ s/runner/app/gr);
sql($node{pg2}, q{UPDATE cron.job_run_details SET end_time = '2000-01-01'});
sql($node{pg2}, sql($node{pg2}, q{SELECT 'SET ROLE ' || username || ';' || command FROM cron.job WHERE jobname = 'purge'}));
is(sql($node{pg2}, q{SELECT count(*) FROM cron.job_run_details WHERE end_time = '2000-01-01'}), 0,
	"the guide's role purges the log");

# Another program holds the only account that is due, and commits while the job waits for it.
sql($ledger, 'UPDATE account SET due = 5 WHERE id = 7');
my (undef, $by_key, $for_each_account) = split /^-- \d\..*/m, slurp_file('doc/examples/account_locks.sql');
sql($ledger, $by_key);
sql($node{$_}, $for_each_account, 'jobs') foreach qw(pg1 pg2);
my ($other, $job) = map { session_on($_) } @servers;
$other->query(<<'END');
SET ROLE app;
BEGIN;
SELECT zk_xact_lock_acquire('account/7');
SELECT zk_fence_present('ledger.zk_fence_remote', 'account/7');
UPDATE ledger.account SET balance = balance + 1 WHERE id = 7;
END
$job->send('SET ROLE app; CALL bill()');
$node{pg2}->poll_query_until('jobs', q{SELECT count(*) = 1 FROM zk_locks WHERE name = 'account/7'})
  or die 'the job does not wait';
$other->query('COMMIT');
unlike($job->wait, qr/ERROR/, 'a job with a lock for each account waits for another writer');
is(balances(), "20|2999\n26|1", 'and keeps its change');
$_->quit foreach $other, $job;
is(sql($ledger, q{SELECT detail FROM zk_check() WHERE status <> 'ok'}), '', 'zk_check() accepts that guard');
is(unused_blocks(), '', 'every block was used');

# After the removal of doc/install.md, the job works without zklock.
sql($node{pg2}, 'DELETE FROM cron.job');
sql($node{pg2}, "CREATE OR REPLACE PROCEDURE $before" =~ s/pg_sleep\(1\)/1/r, 'jobs');
sql($node{pg2}, 'DROP FOREIGN TABLE ledger.zk_fence_remote; DROP EXTENSION zklock CASCADE', 'jobs');
sql($ledger, 'DROP EXTENSION zklock CASCADE; UPDATE account SET balance = 0, due = 5');
printed('pg2', 'SET ROLE app; CALL bill()');
is(balances(), '5|3000', 'the job works after the removal');

$_->stop foreach values %node;
done_testing();
