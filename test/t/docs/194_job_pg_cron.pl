# The two scripts of doc/job-target.md: real pg_cron on two servers runs the job
# as an ordinary role, which logs in to the target with a password. One server starts jobs through
# libpq, and the other in background workers and in an application's database.

use strict;
use warnings;

use File::Basename qw(dirname);
use PostgreSQL::Test::Utils;
use Test::More;
use ZkTest;

my $pg_config = $ENV{PGCONFIG} || 'pg_config';
chomp(my $share = `$pg_config --sharedir`);
plan skip_all => 'no pg_cron (package postgresql-NN-cron)' unless -e "$share/extension/pg_cron.control";
plan skip_all => 'an instrumented server has its own preloaded library' unless ZkTest::Clock->possible;

my $doc = dirname(__FILE__) . '/../../../doc';
my $state = 'SELECT state, last_tick, next_tick, last_error, last_error_at FROM zk_jobs;';

# Run a file with the command in its header.
sub run_example
{
	my ($node, $file, $host, $port, $database) = @_;
	my ($command) = slurp_file("$doc/examples/$file") =~ /^--   (psql .*)/m;
	$command =~ s/ledger\.example(.*)5432/$host$1$port/;
	$command =~ s/postgres$/$database/ if defined $database;
	local @ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);
	return command_ok([ 'sh', '-ec', "cd '$doc/examples'\n$command" ], $node->name . ': the file runs');
}

my $zk = coordinator(tick => 500)->start;
my $ledger = PostgreSQL::Test::Cluster->new('ledger');
$ledger->init;
$ledger->append_conf('postgresql.conf', 'log_connections = on');
$ledger->start;
run_example($ledger, 'job_target.sql');
sub in_target { my ($query) = @_; return sql($ledger, $query, 'accounts'); }
my $hba = $ledger->data_dir . '/pg_hba.conf';
my $trusted = slurp_file($hba);
unlink $hba;
append_to_file($hba, "local all billing scram-sha-256\n$trusted");
$ledger->restart;
my ($host, $port) = ($ledger->host, $ledger->port);
# The orders of a day add up to ten times its number in the month.
in_target(<<'END');
INSERT INTO orders SELECT (current_date - day + time '12:00') AT TIME ZONE 'Europe/Berlin', amount * extract(day FROM current_date - day)
	FROM generate_series(-2, 7) day, generate_series(1, 4) amount;
END

my $clock = ZkTest::Clock->new;
my @servers;
foreach my $name (qw(a b))
{
	local %ENV = (%ENV, $clock->environment);
	push @servers, zk_server($name, $zk, conf => <<"END");
shared_preload_libraries = 'zklock, pg_cron'
cron.host = '$host'
cron.use_background_workers = @{[ $name eq 'b' ? 'on' : 'off' ]}
END
	sql($servers[-1], 'CREATE DATABASE app') if $name eq 'b';
	run_example($servers[-1], 'job_server.sql', $host, $port, $name eq 'b' ? 'app' : 'postgres') foreach 1, 2;
	is(sql($servers[-1], 'SELECT count(*) FROM cron.job'), 2, 'a second run adds no entry');
	sql($servers[-1], q{UPDATE cron.job SET active = false WHERE jobname = 'purge'});
}
is(sql($servers[0], 'SET ROLE billing; SELECT state FROM zk_jobs'), 'idle', 'its role sees that the new job is not overdue');
my $change = q{SELECT zk_job_schedule('billing/nightly', '0 2 * * *', 'Europe/Berlin', 'target', '3 days', '6 h')};
sql($servers[0], $change);
run_example($servers[0], 'job_server.sql', $host, $port, 'postgres');
sql($servers[0], q{UPDATE cron.job SET active = false WHERE jobname = 'purge'});
is(sql($servers[0], 'SELECT timeout FROM zk_jobs'), '06:00:00', 'another run keeps a changed schedule');
# Open the last three nights.
sql($servers[0], q{SELECT zk_job_skip('billing/nightly', '-infinity')});

# pg_cron starts jobs at full minutes, so move the clocks close to the next one. When the calls of both
# servers find the lock taken between two ticks, the remaining ticks wait for a later minute.
my $shift = 0;
my $runs = q{FROM cron.job_run_details WHERE status IN ('succeeded', 'failed')};
foreach my $minute (1 .. 2)
{
	my $second = (time + $shift) % 60;
	$shift += 57 - $second if $second < 57;
	$clock->shift_by($shift);
	foreach my $server (@servers)
	{
		ok($server->poll_query_until('postgres', "SELECT count(*) >= $minute $runs"), "minute $minute: pg_cron has run the job on " . $server->name);
		is(sql($server, "SELECT DISTINCT username, status $runs"), 'billing|succeeded', 'as billing, without an error')
		  or diag sql($server, 'SELECT return_message FROM cron.job_run_details');
	}
}

# Three days hold three nights, give or take one when the clocks change.
my ($rows, $days, $span, $amounts) = split /\|/, in_target('SELECT count(*), count(DISTINCT day), max(day) - min(day) + 1, array_agg(DISTINCT round(amount / extract(day FROM day), 2)) FROM entry');
like($days, qr/^[234]$/, 'the nights within max_delay are billed');
is("$rows $span", "$days $days", 'each once, without a gap');
is($amounts, '{10.00}', 'from the orders of that day');
is(in_target(q{SELECT (tick AT TIME ZONE 'Europe/Berlin')::date = (SELECT max(day) + 1 FROM entry) FROM zk_fence_remote}), 't', 'the target shows the last tick');
like(sql($_, $state . 'SELECT last_caller FROM zk_jobs'), qr{\Aidle\|[^|]+\|[^|]+\|\|\n[ab]\z}, 'zk_jobs shows the job on ' . $_->name) foreach @servers;
like(slurp_file($ledger->logfile), qr/identity="billing" method=scram-sha-256/, 'billing has logged in with its password');
is(sql($servers[$_], q{SELECT string_agg(subject || ': ' || detail, ' ') FROM zk_check() WHERE status <> 'ok' AND subject ~ '^(job|server)'}, $_ ? 'app' : 'postgres'),
	'', 'zk_check finds no problem with the job on ' . $servers[$_]->name) foreach 0, 1;

# The recipes of the manual for operators. The first host of the target is down. The target would refuse a request
# from a clock that is more than a minute ahead of its own.
$clock->shift_by(0);
my %recipe = map { slurp_file("$doc/$_.md") =~ /^```sql ([\w-]+)\n(.*?)^```$/msg }
  qw(operations job-repair);
s/'billing'/'billing\/nightly'/g, s/Helsinki/Berlin/g, s/invoice/entry/ foreach values %recipe;
my $down = PostgreSQL::Test::Utils::tempdir_short();
sql($_, 'UPDATE cron.job SET active = false') foreach @servers;
sql($servers[0], $recipe{'target-hosts'} =~ s/ledger1\.example,ledger2\.example/$down,$host/r);
my ($call) = slurp_file("$doc/examples/job_server.sql") =~ /(CALL zk_job_run_due.*) \$\$/;
my $entries = in_target('SELECT * FROM entry ORDER BY day');
my ($last, $before) = split /\|/, in_target('SELECT max(day), max(day) - 1 FROM entry');

# Removes the last night from the target, and waits until the lock is free.
sub repair
{
	my $operator = ZkTest::Session->new($servers[0]);
	my $next = in_target("SELECT date '$last' + 1");
	my ($token, $count) = $operator->query($recipe{'repeat-request'} =~ s/2026-03-1\d/$next/gr) =~ /^(\d+)$/mg;
	is($count, 1, 'one tick is repeated');
	in_target($recipe{'repeat-delete'} =~ s/\b41\b/$token/r =~ s/2026-03-1\d/$last/gr);
	$operator->query($recipe{'repeat-resume'});
	$operator->quit;
	$servers[0]->poll_query_until('postgres', q{SELECT count(*) = 0 FROM zk_lock_queue('billing/nightly')}) or die 'the lock stays taken';
	return;
}
sub call_as_billing { return join '', ($servers[0]->psql('postgres', $call, extra_params => [ '-U', 'billing' ]))[ 1, 2 ]; }

repair();
is(in_target('SELECT max(day) FROM entry'), $before, 'the repair removes the last night from the guarded table');
like(call_as_billing(), qr/^done\|/, 'the next call repeats it, through the second host');
is(in_target('SELECT * FROM entry ORDER BY day'), $entries, 'each night is there once');

# A reset opens the last night again.
in_target("SELECT zk_fence_once_reset('billing/nightly', '$last 02:00 Europe/Berlin')");
in_target('REVOKE INSERT ON entry FROM billing');
like(call_as_billing(), qr/permission denied/, 'a tick fails');
like(sql($servers[0], $recipe{why}), qr/\|failing\|.*42501/, 'the state shows that');
sql($servers[0], $recipe{'skip-tick'});
like(call_as_billing(), qr/^not due\|/, 'the tick is skipped');

like(sql($servers[0], q{SELECT zk_job_add_tick('billing/nightly');} . $state), qr{\A(.+)\nidle\|[^|]*\|\1\|}, 'an additional run can be requested');

sql($servers[0], <<'END');
UPDATE cron.job_run_details SET end_time = end_time - interval '8 days' WHERE runid = 1;
INSERT INTO cron.job_run_details (runid, username, status) VALUES (0, 'billing', 'failed'), (-1, 'another', 'failed');
END
sql($servers[0], 'SET ROLE billing;' . sql($servers[0], q{SELECT command FROM cron.job WHERE jobname = 'purge'}));
is(sql($servers[0], 'SELECT min(runid) FROM cron.job_run_details'), 2, 'the purge removes the old run and those without an end, of any role');

$_->stop foreach @servers, $ledger;
done_testing();
