# doc/monitoring.md, the metrics for postgres_exporter and the Grafana dashboard: every query
# in them is run, as a member of pg_monitor, on a server where there is something to see. Prometheus'
# own tool takes the alerts, and they go off when they should.

use strict;
use warnings;

use File::Basename qw(dirname);
use JSON::PP;
use PostgreSQL::Test::Utils;
use Test::More;
use ZkAlerts qw(promtool wait_for_first_heartbeat);
use ZkJobs qw(link_ledger);
use ZkSchedules qw(schedule_hourly run_due);
use ZkTest;

my $doc = dirname(__FILE__) . '/../../../doc';
my $zk = coordinator(tick => 500)->start;
my $node_a = zk_server('a', $zk);
my $node_b = zk_server('b', $zk);
$node_b->safe_psql('postgres', 'CREATE ROLE monitor LOGIN IN ROLE pg_monitor');

# A holds, B waits; B has locks of its own, old and idle
my $holder = ZkTest::Session->new($node_a, name => 'nightly');
my $waiter = ZkTest::Session->new($node_b, name => 'late');
my $idle = ZkTest::Session->new($node_b, name => 'forgotten');
$holder->query(q{SELECT zk_tick_reset('mail/daily', '2020-01-01')});
$holder->query(q{SELECT zk_lock_acquire('billing/nightly')});
$idle->query(q{SELECT zk_lock_acquire('forgotten')});
$waiter->send(q{SELECT zk_lock_acquire('billing/nightly')});
poll_until(sub { contenders($zk, 'billing/nightly') == 2 }) // die 'nobody waits';

# A job that has recorded a tick in its target B, and has no schedule now.
link_ledger($node_a, $node_b);
sql($node_a, $_) foreach schedule_hourly('billing', q{mode => 'target'}),
  run_due('billing', 'SELECT 1', q{target => 'ledger.zk_fence_remote'}), q{SELECT zk_job_unschedule('billing')};

# A job with a stored schedule, which has never succeeded.
sql($node_a, q{SELECT zk_job_schedule('backup', '@daily', first_at => '2020-01-01'); SELECT zk_job_begin('backup'); SELECT zk_job_end('backup', 'disk full')});

# What the query answers, with the ages that the doc asks for made short
sub run
{
	my ($sql) = @_;
	$sql =~ s/interval '(?:1 hour|10 minutes)'/interval '0'/g;
	my ($code, $out, $err) = $node_b->psql('postgres', $sql, extra_params => [ '-U', 'monitor' ]);
	return $code == 0 ? $out : "failed: $err";
}

my $text = slurp_file("$doc/monitoring.md");
my %block;
$block{$1} = $2 while $text =~ /^```sql ([\w-]+)\n(.*?)^```$/msg;
my (undef, @more) = split /\n\n/, slurp_file("$doc/examples/monitoring.sql");
$block{$_} = shift @more foreach qw(long-holders idle-holders rates budgets target-jobs);
is(keys(%block) + @more, 11, 'the queries of doc/monitoring.md and monitoring.sql');
my %expected = (
	check => qr/\Ajob "backup"\|error\|The job is failing: a: disk full\|.*^session\|ok\|/ms,
	health => qr/^b\|connected\|127\.0\.0\.1:\d+\|00:00:0[1-9]/,
	blockers => qr/^\d+\|billing\/nightly\|[0-9:.]+\|a\|\d+\|\w+\|nightly\|[0-9:.]+\|SELECT public\.zk_lock_break\('billing\/nightly'::pg_catalog\.text, '5 s'::pg_catalog\.interval\);$/,
	jobs => qr/^backup\|failing\|\|a\|1\|a: disk full$/,
	'long-holders' => qr/^forgotten\|\d+\|\w+\|forgotten\|backend\|[0-9:.]+$/,
	'idle-holders' => qr/^forgotten\|\d+\|idle\|/,
	rates => qr/^0\|0\|1\|0\|\d+\|\d+\|[0-9.]+$/,
	# etcd ends a session of any size
	budgets => on_etcd() ? qr/^\d+\|4096\|\|$/ : qr/^\d+\|4096\|0\.\d\|0\.\d$/,
	'target-jobs' => qr/^billing\|[^|]+\|00:3\d:[0-9:.]+$/,
);
like(run($block{$_}), $expected{$_} // qr/^$/, "doc/monitoring.md: $_") foreach sort keys %block;

wait_for_first_heartbeat($node_b);

# YAML of a simple kind: a query is what is indented below "query: |"
my $exporter = join "\n", map { slurp_file("$doc/examples/postgres_exporter$_.yml") } '', '_target';
my @queries = $exporter =~ /^(\w+):\n  query: \|\n((?:    .*\n)+)  metrics:\n((?:    - .*\n)+)/mg;
is(scalar @queries, 10 * 3, 'postgres_exporter: ten queries');
while (my ($name, $query, $metrics) = splice @queries, 0, 3)
{
	my @columns = $metrics =~ /^    - (\w+): \{usage: (?:LABEL|GAUGE|COUNTER), /mg;
	my $answer = run("SELECT string_agg(key, ' ') FROM (SELECT * FROM ($query) q LIMIT 1) q, json_each(row_to_json(q))");
	is($answer, "@columns", "postgres_exporter: $name has the columns that it names");
	is(run($query), 'backup|failing|1|0|0', 'postgres_exporter: the state of each stored job') if $name eq 'zklock_job';
	like(run($query), qr/\Abackup\|failed\|[\d.]+\|[\d.]+\|\|0\z/, 'postgres_exporter: its latest attempt')
	  if $name eq 'zklock_job_run';
	# an alert on a series that is absent never fires
	is(run("SELECT state, count FROM ($query) q ORDER BY state"), "held|1\nlapsed|0\nlost|0\nreleasing|0\nwaiting|1", 'postgres_exporter: every state of a lock is there')
	  if $name eq 'zklock_locks';
}

my $dashboard = decode_json(slurp_file("$doc/examples/grafana-dashboard.json"));
is(run($dashboard->{templating}{list}[1]{query}), 'backup', 'Grafana: the choice of jobs');
foreach my $panel (@{ $dashboard->{panels} })
{
	my $sql = $panel->{targets}[0]{rawSql} =~ s/\$\{job:sqlstring\}/'backup'/r;
	unlike(run($sql), qr/^(?:failed.*)?$/s, "Grafana: $panel->{title}");
}

SKIP:
{
	# Grafana's own types of a dashboard, which come by npm
	system('command -v npm >/dev/null') == 0 or skip 'no npm, by which Grafana\'s schema comes', 1;
	my $dir = PostgreSQL::Test::Utils::tempdir();
	system("cd '$dir' && HOME='$dir' npm install --no-audit --no-fund --ignore-scripts --prefix . \@grafana/schema\@13 typescript\@5 >/dev/null 2>&1") == 0
	  or skip 'npm does not bring Grafana\'s schema', 1;
	PostgreSQL::Test::Utils::append_to_file("$dir/dashboard.ts",
		"import type { Dashboard } from './node_modules/\@grafana/schema/dist/types/raw/dashboard/x/types.gen';\n"
		  . 'export const dashboard: Dashboard = ' . slurp_file("$doc/examples/grafana-dashboard.json") . ";\n");
	is(`cd '$dir' && node_modules/.bin/tsc --noEmit --strict --skipLibCheck --moduleResolution node --target es2020 dashboard.ts`,
		'', 'the dashboard is one by Grafana\'s schema');
}

# The alerts, whose metrics are those of postgres_exporter.yml
my $rules = slurp_file("$doc/examples/prometheus-rules.yml");
my %metric = map { $_ => 1 } map { my ($name, $list) = @$_; map { "${name}_$_" } $list =~ /^    - (\w+): /mg }
  map { [ /^(\w+):\n(.*)/s ] } $exporter =~ /^(zklock_\w+:\n(?:(?: .*)?\n)+)/mg;
my %used = map { $_ => 1 } $rules =~ /\b(zklock_\w+)/g;
cmp_ok(scalar keys %used, '>', 5, 'the alerts use metrics');
is(join(' ', grep { !$metric{$_} } sort keys %used), '', 'postgres_exporter.yml has them all');
my @exported = split /^(?=zklock_)/m, slurp_file('doc/examples/postgres_exporter.yml');
is(join(' ', map { /^(\w+)/ } grep { !/^  master: true\n  tags: \[cluster\]$/m } @exported), '', 'each query runs in one database only');
SKIP:
{
	my $promtool = promtool() or skip 'no promtool, and no package prometheus that has it', 3;
	is(system($promtool, qw(check rules), "$doc/examples/prometheus-rules.yml"), 0, 'promtool takes the alerts');
	is(system($promtool, qw(test rules), "$doc/../test/harness/alerts.yml"), 0, 'they go off when they should, and not otherwise');

	# A scrape can end between the evaluation of two rules. An alert then reads new metrics and an old recorded
	# series. That happens in each evaluation if the recording rules come last.
	my $directory = PostgreSQL::Test::Utils::tempdir();
	my $record = qr/^ {6}- record: .*\n(?: {8}.*\n)+/m;
	my ($outage) = slurp_file("$doc/../test/harness/alerts.yml") =~ /^(  - name: an outage of the coordinator .*\n(?:    .*\n)+)/m
	  or die 'alerts.yml has no outage';
	append_to_file("$directory/rules.yml", join '', $rules =~ s/$record//gr, $rules =~ /$record/g);
	append_to_file("$directory/outage.yml", "rule_files: [rules.yml]\nevaluation_interval: 1m\ntests:\n$outage");
	is(system($promtool, qw(test rules), "$directory/outage.yml"), 0, 'an outage that begins between two rules ends no alert');
}

$_->quit foreach $holder, $waiter, $idle;
$node_a->stop;
$node_b->stop;
done_testing();
