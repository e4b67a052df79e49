# A reader follows the README, and then the guides to locks, fencing and jobs on its trial server. The pages of the
# special tasks continue there. Every block runs, and prints what its page shows.
# 890_way_to_production follows the same guides on the servers of doc/install.md.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkManual qw(named_blocks output_pattern);
use ZkReader qw(during_sleep);
use ZkTest;
use ZkTrial qw(start_trial on_trial);

my $pg_config = $ENV{PGCONFIG} || 'pg_config';
chomp(my $share = `$pg_config --sharedir`);
plan skip_all => 'no pg_cron (package postgresql-NN-cron)' unless -e "$share/extension/pg_cron.control";
plan skip_all => 'an instrumented server has its own preloaded library' unless ZkTest::Clock->possible;

# The comparison of outputs
my $pattern = output_pattern('token 41 is below 42; 41 of 107');
like('token 7 is below 1234; 7 of 107', $pattern, 'an output may have other tokens');
unlike('token 7 is below 9; 8 of 107', $pattern, 'but one token has one value');
unlike('token 7 is below 9; 7 of 100', $pattern, 'and other numbers must be equal');
unlike("token 7 is below 9; 7 of 107\nERROR: more", $pattern, 'nothing may follow');

# The server's clock starts five days ago at 11:00 UTC, when no tick of the examples is near.
use constant DAY => 86400;
my $clock = ZkTest::Clock->new;
my $shift = -(time % DAY) - 5 * DAY + 11 * 3600;
$clock->shift_by($shift);
local $ENV{PGTZ} = 'UTC';

my ($server, $zk) = start_trial($clock);
sql($server, $_) foreach q{ALTER SYSTEM SET log_line_prefix = '%m [%p] %e '}, 'SELECT pg_reload_conf()';
my %guide = named_blocks('doc/scheduled-jobs.md', 'doc/job-repair.md');

sub in_bank { my ($query) = @_; return sql($server, $query, 'bank'); }

# Moves the clock close to the next full minute, at which pg_cron calls the jobs.
sub approach_next_minute
{
	my $second = (time + $shift) % 60;
	$clock->shift_by($shift += 58 - $second) if $second < 58;
	return;
}

# Lets pg_cron call the jobs until a query of zk_jobs is true.
sub await_calls
{
	my ($query) = @_;
	approach_next_minute();
	$server->poll_query_until('postgres', $query)
	  or die "not true: $query\n" . sql($server, 'TABLE zk_jobs; TABLE cron.job_run_details');
	return;
}

on_trial('doc/usage.md', database => 'bank',
	before => { abort => sub { during_sleep($server, sub { $zk->stop_node(1) }) } });
like(log_since($server, 0), qr/ZK001 ERROR: +lock "billing" is lost/, 'the abort has the SQLSTATE that the page names');
$zk->start_node(1);
on_trial('doc/fencing.md', database => 'bank');
is(in_bank('SELECT account FROM invoice ORDER BY 1'), "1\n2", 'each account has one invoice');
in_bank(q{BEGIN; SELECT zk_xact_lock_acquire('billing'); TRUNCATE invoice; COMMIT});

my $nights = q{SELECT string_agg(current_date - day || ':' || amount, ' ' ORDER BY day)
	FROM (SELECT day, sum(amount) AS amount FROM invoice GROUP BY day) AS night};

on_trial('doc/scheduled-jobs.md');
is(in_bank($nights), '1:107', 'the added tick has billed yesterday');
$clock->shift_by($shift += 4 * DAY);
await_calls(q{SELECT count(*) = 3 FROM zk_jobs
	WHERE name <> 'total' AND last_tick > now() - interval '1 day' AND state = 'idle'});
is(in_bank($nights), '5:107 4:107 3:107 2:107 1:107', 'pg_cron catches up on four nights');
is(in_bank('SELECT count(DISTINCT day), count(*) FROM interest'), '4|8', 'the job that commits has done its work');
answer_becomes($server, q{SELECT string_agg(DISTINCT status, ' ') FROM cron.job_run_details}, 'succeeded',
	'no call has failed');
ok($server->poll_query_until('bank', q{SELECT vacuum_count = 1 FROM pg_stat_user_tables WHERE relname = 'interest'}),
	'VACUUM has not skipped its table');
is(in_bank(q{SET ROLE teller; CALL pay_interest(now()); SELECT count(*) FROM interest}), 8, 'the interest is safe to repeat');

my ($call_here) = $guide{here} =~ /^(CALL .*)/m;
like(in_bank("SET ROLE teller; \n$call_here"), qr/^done\|/, 'an ordinary role runs the job in its own database');
is(in_bank('SELECT count(*), min(amount) FROM daily_total'), '4|107', 'once for each open night');

# In Helsinki, summer time begins after the tick of March 30. The next tick has that date too in UTC.
is(in_bank(<<'END'), "2025-03-28\n2025-03-29\n2025-03-30", 'no day is billed twice when the clocks change');
BEGIN;
SELECT zk_xact_lock_acquire('billing') \gset
SELECT format('CALL bill(%L)', tick) FROM zk_schedule_ticks('0 2 * * *', 'Europe/Helsinki', '2025-03-28 12:00Z', 3) tick \gexec
SELECT day FROM invoice WHERE account = 1 AND day < '2025-04-01' ORDER BY 1;
ROLLBACK
END

# A command of another job meets the guard of the lock "billing".
sql($server, q{SELECT zk_job_schedule('other', '1 day', first_at => now())}, 'jobs');
my $other = q{SET ROLE runner;} . "\n" . q{CALL zk_job_run_remote('other', $$%s DELETE FROM invoice WHERE false$$, server => 'bank')};
like(($server->psql('jobs', sprintf $other, ''))[2], qr/no fencing token for "billing"/, 'a guard of another lock refuses it');
my %fencing = named_blocks('doc/fencing.md');
my $presents = join '', $fencing{'present-first'} =~ /^(SELECT zk_.*\n)/mg;
like(sql($server, sprintf($other, $presents), 'jobs'), qr/^done\|/, 'unless it acquires that lock');

# The queries under "Why does it fail?" must show a job whose calls fail.
sql($server, q{ALTER USER MAPPING FOR runner SERVER bank OPTIONS (SET password 'wrong')}, 'jobs');
sql($server, q{SELECT zk_job_add_tick('billing')});
approach_next_minute();
answer_becomes($server, $guide{calls}, qr/\Abilling\|failed\|ERROR: .*could not establish connection.*^interest\|succeeded\|/ms,
	'the query of the calls shows the job that fails');
like(sql($server, $guide{why}), qr/could not .*\|\d{4}-/s, 'and zk_jobs shows its error');
like(($server->psql('jobs', $guide{'prove-login'}))[2], qr/password authentication failed/, 'the proof of the login fails too');
sql($server, q{ALTER USER MAPPING FOR runner SERVER bank OPTIONS (SET password 'change me')}, 'jobs');
sql($server, 'UPDATE cron.job SET active = false');
answer_becomes($server, q{SELECT count(*) FROM cron.job_run_details WHERE end_time IS NULL}, 0, 'the calls end');

sql($server, $guide{'retire-calls'});
is(sql($server, $guide{retire} . q{SELECT count(*) FROM cron.job WHERE jobname = 'billing'}), "t\n0", 'the job is retired');

# The README's first block
my %readme = named_blocks('README.md');
like(sql($server, $readme{overview} =~ s/^CALL/SET ROLE runner;\nCALL/mr, 'jobs'), qr/\A(\d+)\n\1\nt\n.+\nnot due\|\z/,
	'the first screen runs');
my ($call) = $readme{overview} =~ /^(CALL .*;)/m;
ok(index($guide{call}, $call) >= 0, 'and its call is that of the guide');

# A command need not call zk_fence_once, but it can.
in_bank(<<'END');
CREATE TABLE report (tick timestamptz);
GRANT INSERT ON report TO teller;
CREATE PROCEDURE make_report(tick timestamptz) LANGUAGE plpgsql AS $$
BEGIN
	IF zk_fence_once('report', tick, zk_fencing_token('report')) THEN
		INSERT INTO report VALUES (tick);
	END IF;
END $$
END
in_bank(q{SELECT zk_job_schedule('report', '1 day', first_at => now())});
my $report = "SET ROLE teller;\nCALL zk_job_run_due('report', 'CALL make_report(\$1)')";
like(in_bank($report), qr/^done\|/, 'an ordinary role can run a job with zk_fence_once');
is(in_bank(q{SELECT count(*), zk_fence_once_last('report') = max(tick) FROM report}), '1|t', 'which records its tick');
is(in_bank(<<'END'), 1, 'a tick that is repeated does its work once');
BEGIN;
SELECT zk_xact_lock_acquire('report') \gset
CALL make_report(now());
CALL make_report(now());
SELECT count(*) FROM report WHERE tick = now();
ROLLBACK
END

on_trial($_) foreach qw(doc/lock-rules.md doc/fencing-keys.md doc/fencing-remote.md);

# The block "children" is a job's command, which 815_batches runs.
on_trial('doc/batches.md', omit => ['children']);

# An existing procedure gets a target, and pg_cron then runs it as the page's role.
on_trial('doc/job-target.md');
sql($server, q{SELECT zk_job_add_tick('close')});
approach_next_minute();
ok($server->poll_query_until('market', 'SELECT count(*) = 2 FROM takings'), 'pg_cron runs the next tick of that job');
like(($server->psql('postgres', 'SET ROLE closer; CALL close_day()'))[2], qr/no fencing token for "close"/,
	"the guard refuses the old scheduler's call");

$server->stop;
done_testing();
