# A real Prometheus scrapes real exporters with the files of doc/examples. It reports a dead server, and a job that
# has stopped at its deadline three times in a row. A remark in the history raises no alert.
#
# Either coordinator will do.

use strict;
use warnings;

use HTTP::Tiny;
use IPC::Run ();
use JSON::PP qw(decode_json);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use ZkTest;

# Their packages start services, so test/run does not install them.
foreach my $program (qw(prometheus prometheus-postgres-exporter))
{
	plan skip_all => "no $program (package $program)" unless grep { -x "$_/$program" } split /:/, $ENV{PATH};
}

my $zk = coordinator()->start;
my %node = map { ($_ => zk_server($_, $zk)) } qw(a b);
my %address = map { ($_ => '127.0.0.1:' . PostgreSQL::Test::Cluster::get_free_port()) } qw(a b monitor);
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
	my ($name, @command) = @_;
	$process{$name} = IPC::Run::start([ @command, "--web.listen-address=$address{$name}" ],
		'<', '/dev/null', '>&', "$directory/$name.log");
	return;
}

# Returns the series of a query in one line, each with the values of its labels and its own value.
sub series
{
	my ($query) = @_;
	my $client = HTTP::Tiny->new(proxy => undef, http_proxy => undef);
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

foreach my $name (sort keys %node)
{
	sql($node{$name}, 'CREATE ROLE prometheus LOGIN IN ROLE pg_monitor');
	local $ENV{DATA_SOURCE_NAME} = $node{$name}->connstr('postgres') . ' user=prometheus sslmode=disable';
	start($name, 'prometheus-postgres-exporter', '--extend.query-path=doc/examples/postgres_exporter.yml');
}

# Alerts that wait for five minutes do not wait here.
append_to_file("$directory/rules.yml", slurp_file('doc/examples/prometheus-rules.yml') =~ s/for: 5m/for: 0s/gr);
append_to_file("$directory/prometheus.yml", <<"END");
global: {scrape_interval: 4s, evaluation_interval: 1s}
rule_files: [rules.yml]
scrape_configs:
  - job_name: zklock
    static_configs:
      - targets: ['$address{a}', '$address{b}']
END
start('monitor', 'prometheus', "--config.file=$directory/prometheus.yml", "--storage.tsdb.path=$directory/data");

my $firing = 'count by (alertname, name, instance) (ALERTS{alertstate="firing", alertname=~"Zklock(Job|Server).*"})';
my $stopped = 'ZklockJobStopped behind 1';
becomes('sum(zklock_session_connected)', 2, 'Prometheus has the metrics of both servers');
becomes('max by (name) (zklock_job_run_stops)', 'behind 3, recovered 1, remarked 0',
	'a complete attempt resets the count of stops, and a failed one does not');
becomes($firing, $stopped, 'only the job with three stops raises an alert');

$node{a}->stop('immediate');
becomes($firing, "$stopped, ZklockServerDown $address{a} 1", 'a dead PostgreSQL raises another');
$node{a}->start;
becomes($firing, $stopped, 'which ends when it is back');
(delete $process{b})->kill_kill;
becomes($firing, "$stopped, ZklockServerDown $address{b} 1", 'a host that does not answer raises it too');

$_->stop foreach values %node;
done_testing();
