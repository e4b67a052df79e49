# A real Prometheus scrapes real exporters with the files of doc/examples. It reports a dead server, and a job that
# has stopped at its deadline three times in a row. A remark in the history raises no alert, and neither does a single
# failure that a retry can repair. An outage of the coordinator raises its own alert, and ends none of a job.
# Each kind of lost work raises its alert, whatever last_error says. That includes a job that nobody calls, until
# its ticks are dismissed.
#
# Either coordinator will do.

use strict;
use warnings;

use HTTP::Tiny;
use IPC::Run ();
use JSON::PP qw(decode_json encode_json);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes qw(time);
use ZkAlerts qw(program);
use ZkJobs qw(start_ledger link_ledger);
use ZkManual qw(named_blocks);
use ZkSchedules qw(tick schedule_hourly run_due answer record_path);
use ZkTest;

foreach my $name (qw(prometheus prometheus-postgres-exporter))
{
	plan skip_all => "no $name, and no package that has it" unless program($name);
}

my $zk = coordinator(tick => 2000)->start;
my %node = map { ($_ => zk_server($_, $zk, conf => 'zklock.session_timeout = 20s')) } qw(a b);
my %address = map { ($_ => '127.0.0.1:' . PostgreSQL::Test::Cluster::get_free_port()) } qw(a b target monitor);
my $directory = PostgreSQL::Test::Utils::tempdir();
my %process;
END { local $? = $?; $_->kill_kill foreach values %process; }

my %command = (
	stopped => q{INSERT INTO item VALUES (1); COMMIT; CALL zk_batch_purge('item', 'true', NULL);
		SELECT zk_batch_stop_at($1); CALL zk_batch_purge('item', 'true', NULL)},
	done => 'SELECT',
	failed => 'SELECT 1 / 0',
	remark => q{CALL zk_batch_purge('item', 'true', NULL, dry_run => true)});

# Gives a job one attempt for each of these commands.
sub make_history
{
	my ($job, @attempts) = @_;
	my $session = ZkTest::Session->new($node{a});
	$session->query("SELECT zk_job_schedule('$job', '0 0 29 2 *')");
	foreach my $attempt (@attempts)
	{
		$session->query("SELECT zk_job_add_tick('$job')");
		$session->query("CALL zk_job_run_due('$job', \$job\$$command{$attempt}\$job\$)");
	}
	$session->quit;
	return;
}

sub start
{
	my ($name, $program, @options) = @_;
	$process{$name} = IPC::Run::start([ program($program), @options, "--web.listen-address=$address{$name}" ],
		'<', '/dev/null', '>&', "$directory/$name.log");
	return;
}

# Starts an exporter for a server, with a file of queries.
sub start_exporter
{
	my ($name, $node, $queries, @options) = @_;
	local $ENV{DATA_SOURCE_NAME} = $node->connstr('postgres') . ' user=prometheus sslmode=disable';
	start($name, 'prometheus-postgres-exporter', "--extend.query-path=$queries.yml", @options);
	return;
}

my $client = HTTP::Tiny->new(proxy => undef, http_proxy => undef);

# Returns the metrics of server a.
sub scrape { return $client->get("http://$address{a}/metrics")->{content}; }

# Returns the series of a query in one line, each with the values of its labels and its own value.
sub series
{
	my ($query) = @_;
	my $answer = $client->post_form("http://$address{monitor}/api/v1/query", { query => $query });
	return 'no answer' unless $answer->{success};
	my @lines;
	foreach my $series (@{ decode_json($answer->{content})->{data}{result} })
	{
		my $labels = $series->{metric};
		push @lines, join ' ', @$labels{ sort keys %$labels }, $series->{value}[1];
	}
	return join ', ', sort @lines;
}

sub becomes
{
	my ($query, $expected, $label) = @_;
	my $found;
	poll_until(sub { sleep 1; ($found = series($query)) eq $expected });
	return is($found, $expected, $label);
}

sql($node{a}, 'CREATE TABLE item (id int PRIMARY KEY)');
make_history('behind', qw(done stopped failed stopped stopped));
make_history('recovered', qw(stopped stopped done stopped));
make_history('remarked', qw(remark remark remark));
is(sql($node{b}, q{SELECT count(error) FROM zk_job_runs('remarked') WHERE outcome = 'done'}), 3, 'a job has remarks');

# Server b has the extension in two databases, which its exporters discover. Both have a tick of the same job.
sql($node{b}, 'CREATE DATABASE shop');
sql($node{b}, 'CREATE EXTENSION zklock', 'shop');
sql($node{b}, q{SELECT zk_fence_once_reset('send', now())}, $_) foreach qw(postgres shop);
sql($_, 'CREATE ROLE prometheus LOGIN IN ROLE pg_monitor') foreach values %node;
start_exporter('a', $node{a}, 'doc/examples/postgres_exporter');
start_exporter('b', $node{b}, 'doc/examples/postgres_exporter', '--auto-discover-databases');
start_exporter('target', $node{b}, 'doc/examples/postgres_exporter_target', '--auto-discover-databases');

# Alerts that wait for one or five minutes do not wait here.
append_to_file("$directory/rules.yml", slurp_file('doc/examples/prometheus-rules.yml') =~ s/for: [15]m/for: 0s/gr);
append_to_file("$directory/prometheus.yml", <<"END");
global: {scrape_interval: 4s, evaluation_interval: 1s}
rule_files: [rules.yml]
scrape_configs:
  - job_name: zklock
    static_configs:
      - targets: ['$address{a}', '$address{b}']
  - job_name: target
    static_configs:
      - targets: ['$address{target}']
END
start('monitor', 'prometheus', "--config.file=$directory/prometheus.yml", "--storage.tsdb.path=$directory/data");

my $firing = 'count by (alertname, name, instance) (ALERTS{alertstate="firing", alertname=~"Zklock(Job|Server|NoLease).*"})';
my $stopped = 'ZklockJobStopped behind 1';
becomes('sum(zklock_session_connected)', 2, 'Prometheus has the metrics of both servers');
becomes('count by (datname) (zklock_target_jobs_tick_age_seconds)', 'postgres 1, shop 1', 'and of both targets');
becomes('max by (name) (zklock_job_run_stops)', 'behind 3, recovered 1, remarked 0',
	'a complete attempt resets the count of stops, and a failed one does not');
becomes($firing, $stopped, 'only the job with three stops raises an alert');

$node{a}->stop('immediate');
becomes($firing, "$stopped, ZklockServerDown $address{a} 1", 'a dead PostgreSQL raises another');
$node{a}->start;
becomes($firing, $stopped, 'which ends when it is back');
(delete $process{b})->kill_kill;
becomes($firing, "$stopped, ZklockServerDown $address{b} 1", 'a host that does not answer raises it too');

# Each job has a schedule with an open tick, retry settings, and a number of failed attempts.
my %failed = (
	delayed => [ [], q{'10 minutes'}, 1 ],
	undelayed => [ [], undef, 1 ],
	retrying => [ [], undef, 1 ],
	open_for_days => [ [q{max_delay => '3 days'}], q{'2 hours'}, 1 ],
	closes_first => [ [], q{'2 hours'}, 1 ],
	no_retry => [ [q{mode => 'no retry'}], undef, 1 ],
	one_attempt => [ [], 'NULL, 1', 1 ],
	twice => [ [], undef, 2 ]);
foreach my $job (sort keys %failed)
{
	my ($settings, $retry, $failures) = @{ $failed{$job} };
	sql($node{a}, schedule_hourly($job, @$settings));
	sql($node{a}, "SELECT zk_job_set_retry('$job', $retry)") if defined $retry;
	answer($node{a}, run_due($job, 'SELECT 1 / 0')) foreach 1 .. $failures;
}
my $runner = ZkTest::Session->new($node{a});
like($runner->query(q{SELECT outcome FROM zk_job_begin('retrying')}), qr/^started$/, 'a retry runs');
becomes('count(zklock_job_info{state="failing"})', 8, 'eight jobs have failed');
becomes('max by (name) (zklock_job_error_retry_delay_seconds >= 0)', 'delayed 600, open_for_days 7200, undelayed 0',
	'three of them wait for their retry');
$firing = 'count by (alertname, name) (ALERTS{alertstate="firing", alertname=~"Zklock(JobFailing|JobStopped|NoLease)"})';
my $failing = join ', ', map { "ZklockJobFailing $_ 1" } qw(closes_first no_retry one_attempt twice);
becomes($firing, "$failing, $stopped", 'only those without a retry, and the one that has failed twice, raise an alert');
$runner->query(q{SELECT zk_job_end('retrying')});
$runner->quit;

# The coordinator falls silent.
$zk->freeze_all;
$node{a}->poll_query_until('postgres', q{SELECT now() - last_heartbeat > '7 s' FROM zk_session}) or die 'no outage';
my @queries = slurp_file('doc/examples/postgres_exporter.yml') =~ /^  query: \|\n((?:    .*\n)+)/mg;
unlike(answer($node{a}, join ';', @queries), qr/ERROR/, 'no query waits for it, even before the lease lapses');
becomes($firing, "$failing, $stopped, ZklockNoLease 1", 'the outage raises its alert, and ends no other');
ok(ever_faster_than(1, sub { my $began = time; scrape(); return time - $began }), 'a scrape takes less than a second');
like(scrape(), qr/^zklock_session_lease_left_seconds\S* 0$/m, 'and shows that there is no lease');
is(series('count(zklock_job_info)'), '', 'the jobs are unknown meanwhile');

$zk->thaw_all;
wait_for_lease($node{a});
sql($node{a}, q{SELECT zk_job_skip('twice', now())});
becomes($firing, "$failing, $stopped" =~ s/ZklockJobFailing twice 1, //r, 'afterwards, the alerts follow the jobs again');

# Four jobs lose work, each in another way.
my $ledger = start_ledger('');
link_ledger($node{a}, $ledger);
my $in_target = q{target => 'ledger.zk_fence_remote'};
my $long_error = q{DO $$ BEGIN RAISE '%', repeat('x', 700); END $$};
my $open = q{max_delay => '1 day'};

sql($node{a}, schedule_hourly('missed', $open));
my $stored = decode_json($zk->get(record_path('missed')));
delete $stored->{max_delay};
$zk->set(record_path('missed'), encode_json($stored));
answer($node{a}, run_due('missed', 'SELECT'));

sql($node{a}, schedule_hourly('given_up', $open) . q{; SELECT zk_job_set_retry('given_up', NULL, 1)});
answer($node{a}, run_due('given_up', $_)) foreach $long_error, 'SELECT';

sql($node{a}, schedule_hourly('lacking', $open, q{mode => 'target'}));
answer($node{a}, run_due('lacking', 'SELECT', $in_target));
sql($ledger, q{UPDATE zk_fence SET tick = tick - interval '1 hour'});
answer($node{a}, run_due('lacking', 'SELECT', $in_target));

sql($node{a}, schedule_hourly('caught'));
answer($node{a}, run_due('caught', q{DO $$ BEGIN PERFORM zk_fence_require('other'); EXCEPTION WHEN OTHERS THEN END $$}));

$firing = 'count by (alertname, name) (ALERTS{alertstate="firing", name=~"missed|given_up|lacking|caught",
	alertname=~"ZklockJob(MissedTicks|TargetBehind|WorkMissing)"})';
my $lost = 'ZklockJobMissedTicks given_up 1, ZklockJobMissedTicks missed 1, ZklockJobTargetBehind lacking 1, '
  . 'ZklockJobWorkMissing caught 1';
becomes($firing, $lost, 'each kind of lost work raises its alert');

foreach my $job (qw(missed given_up lacking caught))
{
	sql($node{a}, "SELECT zk_job_set_retry('$job', NULL), zk_job_add_tick('$job')");
	answer($node{a}, run_due($job, $long_error, $job eq 'lacking' ? $in_target : ())) foreach 1, 2;
}
becomes('count(zklock_job_info{state="failing", name=~"missed|given_up|lacking|caught"})', 4,
	'the jobs then fail twice, with an error of 700 bytes');
my $evaluated = time + 2;
poll_until(sub { time > $evaluated });
is(series($firing), $lost, 'that ends none of those alerts');

my %block = named_blocks('doc/monitoring.md');
like(sql($node{a}, $block{'lost-work'}), qr/^$_\|/m, "the manual's query lists $_") foreach qw(missed given_up lacking caught);
like(sql($node{a}, $block{'lost-ticks'}), qr/^$_\|/m, "its other query has the tick of $_") foreach qw(missed given_up);

sql($node{a}, "SELECT zk_job_reopen('given_up', '" . tick(0) . "')");
answer($node{a}, run_due('given_up', 'SELECT'));
becomes($firing, $lost =~ s/ZklockJobMissedTicks given_up 1, //r, 'the alert ends when the reopened tick is done');

# The first tick of this job closes two seconds after it is stored.
$firing = 'count by (alertname) (ALERTS{alertstate="firing", name="uncalled", alertname=~"ZklockJob(MissedTicks|Overdue)"})';
sql($node{a}, q{SELECT zk_job_schedule('uncalled', '1 day', max_delay => '1 hour', first_at => now() - interval '59 min 58 s')});
becomes($firing, 'ZklockJobMissedTicks 1, ZklockJobOverdue 1', 'a lost tick raises its alert although nobody calls the job');
is(sql($node{a}, q{SELECT zk_job_dismiss('uncalled', '-infinity', 'infinity')}), 1, 'the tick is dismissed');
becomes($firing, '', 'which ends the alerts');

$_->stop foreach $ledger, values %node;
done_testing();
