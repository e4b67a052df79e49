# The steps of doc/archive.md, in their order, lead to a nightly archive that runs, and that the exporter of
# doc/monitoring.md reports. The second server finishes the archive when the first one dies.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkAlerts qw(promtool);
use ZkArchive qw(edited_script);
use ZkHosts qw(require_packages open_page take unused_blocks home set_prelude type_in shell follow check_block give
  add_node create_cluster installed_server problems);
use ZkManual qw(named_blocks);
use ZkTest;

require_packages();    # pg_cron and openssl

my @servers = qw(pg1 pg2);
my @sides = qw(live archive);
my %database = (pg1 => 'jobs', pg2 => 'jobs', live => 'shop', archive => 'history');
my %linked = named_blocks(map { "doc/$_.md" } qw(fencing-rules monitoring troubleshooting));
my $zk = coordinator(tick => 500)->start;
my %node = map { ($_ => installed_server($_, $zk)) } @servers;
$node{$_} = create_cluster($_, remote => 1) foreach @sides;

sub on_both_sides
{
	my ($statement) = @_;
	return join ' ', map { sql($node{$_}, $statement, $database{$_}) } @sides;
}

sub choose_password
{
	my ($password) = @_;
	type_in($password);
	on_both_sides("ALTER ROLE archiver PASSWORD \$p\$$password\$p\$");
	return;
}

# Gives both job servers a copy of the script with this test's hosts.
sub edit_copies
{
	my (%variables) = @_;
	@variables{qw(source_host destination_host)} = ('127.0.0.1') x 2;
	@variables{qw(source_port destination_port)} = map { $node{$_}->port } @sides;
	foreach my $file (map { home($_) . '/etc/postgresql/archive.sql' } @servers)
	{
		unlink $file;
		append_to_file($file, edited_script(%variables));
	}
	return;
}

open_page('doc/archive.md');
sql($node{live}, 'CREATE DATABASE shop');
sql($node{live}, take('source-tables'), 'shop');
sql($node{live}, <<'END', 'shop');
CREATE TABLE audit (id serial, order_id bigint);
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS
	'BEGIN INSERT INTO audit (order_id) VALUES (OLD.id); RETURN NULL; END';
CREATE TRIGGER audit AFTER DELETE ON orders FOR EACH ROW EXECUTE FUNCTION audit()
END
follow('dump-tables', 'live');
give('archive', home('live') . '/tables.sql');
follow('destination-tables', 'archive');
follow('access', @sides);
on_both_sides(take('role'));
choose_password(q{ Kx7$w9:'Q"p\ });
on_both_sides(s/clerk/archiver/r) foreach $linked{timeouts} =~ /^(.+)$/mg;
sql($node{live}, take('source'), 'shop');
sql($node{archive}, take('destination'), 'history');
is(on_both_sides(take('triggers')), 'orders|audit ', "the page's query lists the trigger");
sql($node{live}, take('trigger-grants'), 'shop');
sql($node{pg1}, take('schedule'), 'jobs');
is(sql($node{pg2}, q{SELECT schedule, time_zone, timeout, retry_delay, max_attempts FROM zk_jobs}, 'jobs'),
	'0 2 * * *|UTC|05:00:00|00:10:00|', 'the job is due each night, and pauses between its attempts');

# The scheduled tick must not fall into this test.
my $hour = ((gmtime)[2] + 12) % 24;
sql($node{pg1}, qq{SELECT zk_job_schedule('archive', '0 $hour * * *', timeout => '5 h')}, 'jobs');

set_prelude($_, take('password')) foreach @servers;
my $other_lines = "*:*:*:*:wrong\nother:5432:db:archiver:kept\n";
append_to_file(home('pg2') . '/.pgpass', $other_lines);
follow('pgpass', @servers);
follow('copy', 'pg1');
ok(-s home('pg1') . '/etc/postgresql/archive.sql', 'the copy is where the page runs it');
edit_copies();
check_block('job', shell($_, take('job'))) foreach @servers;

# "Alerts" in doc/monitoring.md
unlike(shell($_, $linked{exporter}), qr/ERROR/, "exporter runs on $_") foreach @servers;
foreach my $host (@servers)
{
	my ($source, $file) = split /\n/, shell($host, <<'END');
. /etc/default/prometheus-postgres-exporter
echo "$DATA_SOURCE_NAME"
echo "${ARGS#--extend.query-path=}"
END
	my @queries = slurp_file($file) =~ /^  query: \|\n((?:    .*\n)+)/mg;
	like($node{$host}->safe_psql('jobs', join(';', @queries), connstr => "$source port=" . $node{$host}->port),
		qr{^archive\|}m, "the exporter's role runs its queries on $host");
}
my $configuration = home('monitor') . '/prometheus.yml';
give('monitor', 'doc/examples/prometheus-rules.yml');
append_to_file($configuration, $linked{prometheus});
SKIP:
{
	my $promtool = promtool() or skip 'no promtool, and no package that has it', 1;
	command_like([ $promtool, qw(check config), $configuration ],
		qr/SUCCESS: [1-9]\d* rules found/, 'Prometheus loads the alerts');
}

# "Checking the job"
follow('run-now', 'pg1');
foreach my $host (@servers)
{
	my $was_called = 'SELECT last_called_at IS NOT NULL AND last_tick IS NOT NULL FROM zk_jobs';
	ok($node{$host}->poll_query_until('jobs', $was_called), "pg_cron calls the job on $host");
}
$node{pg1}->poll_query_until('jobs', q{SELECT bool_and(outcome <> 'running') FROM zk_job_runs('archive')})
  or die 'the attempt does not end';
check_block('runs', shell($_, take('runs')) =~ s/^ \S+:\d+ / pg1:5432 /mr) foreach @servers;
is(on_both_sides('SELECT count(*), min(id) FROM event'), '1|2501 2500|1', 'one of them has moved the old rows');
is(on_both_sides('SELECT count(DISTINCT id), count(item) FROM orders LEFT JOIN order_line ON id = order_id'),
	'0|0 100|300', 'also those of the parent and its child');
is(sql($node{live}, 'SELECT count(*) FROM audit', 'shop'), 100, "the page's grants let the trigger work");

is(problems($_), '', "zk_check() accepts the job on $_") foreach @servers;
is(on_both_sides(q{SELECT bool_and(status = 'ok') FROM zk.zk_check()}),
	't t', 'zk_check() gives only ok in the source and the destination');

# From here on, the test sends pg_cron's calls itself, so that it need not wait for them.
sql($node{$_}, 'UPDATE cron.job SET active = false') foreach @servers;
my %entry = map { ($_ => sql($node{pg2}, "SELECT command FROM cron.job WHERE jobname = '$_'")) } qw(archive archive-purge);
sql($node{pg2}, q{UPDATE cron.job_run_details SET status = 'succeeded', end_time = now() - interval '8 days'});
sql($node{pg2}, "SET ROLE archiver; $entry{'archive-purge'}");
is(sql($node{pg2}, 'SELECT count(*) FROM cron.job_run_details'), 0, "the second entry purges pg_cron's history");

# "Later changes": another password, and a partitioned table with a composite key in another schema.
on_both_sides(<<'END');
CREATE SCHEMA "Sales";
CREATE TABLE "Sales".item (region int, id int, at timestamptz, PRIMARY KEY (id, region)) PARTITION BY LIST (region);
CREATE TABLE "Sales".north PARTITION OF "Sales".item FOR VALUES IN (1);
CREATE TABLE "Sales".south PARTITION OF "Sales".item FOR VALUES IN (2)
END
sql($node{live}, <<'END', 'shop');
INSERT INTO "Sales".item SELECT 1, n, now() - interval '40 days' FROM generate_series(1, 2500) n;
INSERT INTO "Sales".item SELECT 2, n, now() - (n % 2) * interval '40 days' FROM generate_series(1, 1000) n
END
choose_password('it is new');
on_both_sides('GRANT USAGE ON SCHEMA "Sales" TO archiver');
sql($node{live}, take('source') =~ s/ event / "Sales".item /r, 'shop');
sql($node{archive}, take('destination') =~ s/ event / "Sales".item /r, 'history');
edit_copies(steps => sub { s/^( +\$step\$\n +CALL zk_batch_move\(')event('.*?\$step\$,\n)/$1"Sales".item$2$1event$2/ms });
foreach my $host (@servers)
{
	like(shell($host, take('pgpass') . take('job')), qr/dry run found 3000 rows/, "$host has the new step");
	is((stat home($host) . '/.pgpass')[2] & oct(777), oct(600), 'its password file is private');
	is(shell($host, 'psql -XAtw -h localhost -U archiver -c "SELECT current_user" jobs; cat ~/.pgpass'),
		"archiver\nlocalhost:*:*:archiver:it is new\n" . ($host eq 'pg2' ? $other_lines : ''),
		'and pg_cron can log in with the new password');
	sql($node{$host}, 'UPDATE cron.job SET active = false');
}

# A night fails, and its deadline passes. The delay between attempts would only slow this test down.
my %caller = map { ($_ => ZkTest::Session->new($node{$_}, database => 'jobs', user => 'archiver')) } @servers;
sql($node{pg1}, q{SELECT zk_job_set_retry('archive')}, 'jobs');
my $failed_tick = sql($node{pg1}, q{SELECT zk_job_add_tick('archive')}, 'jobs');
my $without_time = $entry{archive} =~ s/archive\.command\(\)/replace($&, '4 hours', '0')/r;
like($caller{pg2}->query($without_time), qr/ERROR: .*deadline/, 'the job has a deadline');
sql($node{pg1}, $linked{'run-today'}, 'jobs');
is(sql($node{pg1}, qq{SELECT state, next_tick > '$failed_tick' AND next_tick <= now() FROM zk_jobs}, 'jobs'),
	'idle|t', 'the statements of doc/troubleshooting.md open a new tick');

# The first server dies while the destination holds up its second chunk.
my $blocker = ZkTest::Session->new($node{archive}, database => 'history');
$blocker->query(<<'END');
CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$
BEGIN
	PERFORM pg_advisory_xact_lock_shared(1) FROM "Sales".item LIMIT 1;
	RETURN NULL;
END $$;
CREATE TRIGGER hold BEFORE INSERT ON "Sales".item EXECUTE FUNCTION hold();
SELECT pg_advisory_lock(1)
END
$caller{pg1}->send($entry{archive});
$node{archive}->poll_query_until('history',
	q{SELECT count(*) = 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted})
  or die 'the job does not reach its second chunk';
is(on_both_sides('SELECT count(*) FROM "Sales".item'), '2500 1000', 'the first server has moved one chunk');
like($caller{pg2}->query($entry{archive}), qr/^busy\|/, 'the second one finds the job busy');
$node{pg1}->stop('immediate');
$blocker->quit;

ok(defined poll_until(sub { $caller{pg2}->query($entry{archive}) =~ /^done\|/m }), 'and takes it over');
is(on_both_sides(q{SELECT count(*), count(*) FILTER (WHERE at < now() - interval '30 days') FROM "Sales".item}),
	'500|0 3000|3000', 'all old rows are in the archive, and all others in the source');
like(sql($node{pg2}, q{SELECT caller, outcome, rows_done FROM zk_job_runs('archive') LIMIT 2}, 'jobs'),
	qr/\A\S+:@{[ $node{pg2}->port ]}\|done\|2000\n\S+:@{[ $node{pg1}->port ]}\|lost\|/,
	'zk_job_runs shows the takeover');

$_->quit foreach values %caller;

# A standby of a job server gets the password as the page says, and is promoted.
$node{pg2}->backup('base');
$node{standby} = add_node('standby');
$node{standby}->init_from_backup($node{pg2}, 'base', has_streaming => 1);
$node{standby}->start;
set_prelude('standby', take('password'));
follow('pgpass', 'standby');
$node{standby}->promote;
sql($node{pg2}, q{SELECT zk_job_add_tick('archive')}, 'jobs');
my $call_as_pg_cron = qq{psql -XAtw -h localhost -U archiver -c "$entry{archive}" jobs || :};
ok(defined poll_until(sub { shell('standby', $call_as_pg_cron) =~ /^done\|/m }), 'a promoted standby runs the job');
$node{standby}->stop;

# "Removing the archive"
follow('remove', 'pg2');
foreach my $host ('pg2', @sides)
{
	sql($node{$host}, take('drop-role'), $database{$host});
	is(sql($node{$host}, <<'END', $database{$host}), '', "$host has no role, password or schema");
SELECT rolname FROM pg_roles WHERE rolname = 'archiver'
UNION ALL SELECT srvname FROM pg_foreign_server
UNION ALL SELECT nspname FROM pg_namespace WHERE nspname LIKE 'archive%'
END
}
is(sql($node{pg2}, 'SELECT count(*) FROM cron.job'), 0, 'pg_cron has no entry');
sql($node{pg2}, take('unschedule'), 'jobs');
is(sql($node{pg2}, 'SELECT name FROM zk_jobs UNION ALL SELECT name FROM zk_cluster_jobs()', 'jobs'),
	'', 'the coordinator has neither the job nor its tick');
is(on_both_sides('DROP EXTENSION zklock; DROP SCHEMA zk; SELECT count(*) FROM event'),
	'1 2500', 'the schema zk has only the extension, and the rows stay');
is(unused_blocks(), '', 'every block of the page was used');

$node{$_}->stop foreach 'pg2', @sides;
done_testing();
