# doc/examples/follow_jobs.sql: real pg_cron on two servers follows a table in the target, as an ordinary role.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkJobs qw(start_ledger);
use ZkManual qw(named_blocks);
use ZkTest;

my $pg_config = $ENV{PGCONFIG} || 'pg_config';
chomp(my $share = `$pg_config --sharedir`);
plan skip_all => 'no pg_cron (package postgresql-NN-cron)' unless -e "$share/extension/pg_cron.control";
plan skip_all => 'an instrumented server has its own preloaded library' unless ZkTest::Clock->possible;

my $example = slurp_file('doc/examples/follow_jobs.sql');
my %guide = named_blocks('doc/scheduled-jobs.md');

my $zk = coordinator(tick => 2000)->start;
my $bank = start_ledger(<<'END');
CREATE ROLE teller LOGIN PASSWORD 'change me';
SELECT zk_grant('teller', 'fence');
CREATE TABLE work (job text);
GRANT INSERT ON work TO teller;
CREATE PROCEDURE bill(tick timestamptz) LANGUAGE sql AS $$ INSERT INTO work VALUES ('billing') $$;
END
my $hba = $bank->data_dir . '/pg_hba.conf';
my $trusted = slurp_file($hba);
unlink $hba;
append_to_file($hba, "local all teller scram-sha-256\n$trusted");
$bank->reload;
sql($bank, join "\n", $example =~ /^--   ((?:CREATE|GRANT|INSERT) .*)/mg);
sql($bank, q{INSERT INTO job SELECT name, format('INSERT INTO work VALUES (%L)', name) FROM generate_series(2, 12) n, concat('it''s ', n) name});
like(($bank->psql('postgres', q{INSERT INTO job VALUES (repeat('x', 59), 'SELECT')}))[2], qr/violates check/, 'a name that pg_cron could cut is refused');

my ($host, $port) = ($bank->host, $bank->port);
my $clock = ZkTest::Clock->new;
my $shift = -(time % 60);
$clock->shift_by($shift);
my @servers = map {
	local %ENV = (%ENV, $clock->environment);
	zk_server($_, $zk, conf => "shared_preload_libraries = 'zklock, pg_cron'\ncron.host = '$host'\nmax_connections = 60\nzklock.session_timeout = 40s");
} qw(a b);
foreach my $server (@servers)
{
	sql($server, 'CREATE EXTENSION pg_cron;' . $guide{'prepare-server'} =~ s/'localhost', port '5440', dbname 'bank'/'$host', port '$port', dbname 'postgres'/r);
	$server->safe_psql('postgres', $example) foreach 1, 2;
	sql($server, q{SELECT cron.schedule_in_database('own', '0 0 31 2 *', 'SELECT', 'postgres', 'runner')});
}
sql($servers[0], "SELECT zk_job_schedule('$_', '1 day', first_at => now())") foreach 'billing', map { "it''s $_" } 2 .. 12;

# Moves the clock close to the next full minute, at which pg_cron starts its entries.
sub approach_next_minute
{
	my $second = (time + $shift) % 60;
	$clock->shift_by($shift += 58 - $second) if $second < 58;
	return;
}

my $entries = q{SELECT count(*), count(*) FILTER (WHERE command ~ 'changed') FROM cron.job WHERE jobname ~ '^bank/' AND username = 'runner'};
approach_next_minute();
answer_becomes($_, $entries, '12|0', $_->name . ' has an entry for each row') foreach @servers;
approach_next_minute();
answer_becomes($servers[0], 'SELECT count(last_tick) FROM zk_jobs', 12, 'the jobs run');
is(sql($bank, 'SELECT count(*), count(DISTINCT job) FROM work'), '12|12', 'each once');

sql($bank, q{DELETE FROM job WHERE name = 'it''s 2'; UPDATE job SET command = $$SELECT 'changed'$$ WHERE name = 'billing'});
approach_next_minute();
answer_becomes($_, $entries, '11|1', $_->name . ' follows a deletion and a change') foreach @servers;

sql($bank, 'REVOKE SELECT ON job FROM teller');
approach_next_minute();
foreach my $server (@servers)
{
	answer_becomes($server, q{SELECT count(*) > 0 FROM cron.job_run_details WHERE return_message ~ 'permission denied for table job'},
		't', $server->name . ' logs that it cannot read the table');
	is(sql($server, $entries), '11|1', 'and keeps its entries');
	is(sql($server, q{SELECT string_agg(jobname, ', ' ORDER BY jobname) FROM cron.job WHERE jobname !~ '^bank/'}),
		'follow bank, own', 'its other entries stay');
}

$_->stop foreach @servers, $bank;
done_testing();
