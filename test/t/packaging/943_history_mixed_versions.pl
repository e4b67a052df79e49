# Servers of 1.2, 1.6 and 1.7 beside a current one that has stored the histories of many jobs. Their locks,
# listings and jobs work as before. test/long/releases provides the old sources.
#
# Tier: long.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkRelease;
use ZkSchedules qw(job_server schedule_hourly run_due job job_becomes answer record_path runs history_path);
use ZkTest;

my @releases = qw(efe5f75 026e526 55aa733);
my $sources = ($ENV{ZKLOCK_WORK} // '') . '/other';
plan skip_all => 'test/long/releases runs this file with the old sources' if grep { !-d "$sources/$_" } @releases;

my $zk = coordinator(tick => 2000)->start;
my $new = job_server('new', $zk);
my $s = ZkTest::Session->new($new);
$s->query('SET client_min_messages = error');

# Each folder gets more notes than one range of the check of etcd's members reads.
my $jobs = 520;
foreach my $name (map { "many/$_" } 1 .. $jobs)
{
	$s->query(join ';', schedule_hourly($name), run_due($name, 'SELECT 1/0'), run_due($name, 'SELECT'));
}
$s->query(join ';', q{SELECT zk_job_add_tick('many/1')}, run_due('many/1', 'SELECT 1/0'), run_due('many/1', 'SELECT')) foreach 1 .. 25;
is(scalar(my @notes = $zk->lsr(ROOT . "/.zklock-$_")), $jobs, "each job has a note \"$_\"") foreach qw(done fail);
$s->query(q{SELECT zk_lock_acquire('held')});

foreach my $release (@releases)
{
	my $version = ZkRelease::version_of($release);
	my $old = ZkRelease->new->install_from("$sources/$release")->node("old_$release");

	# With two addresses, a server checks etcd's members before it claims a tick.
	$old->append_conf('postgresql.conf', <<"END");
shared_preload_libraries = 'zklock'
zklock.hosts = '@{[ on_etcd() ? $zk->hosts(1, 1) : $zk->hosts ]}'
zklock.server_name = 'old'
zklock.session_timeout = 40s
END
	$old->start;
	sql($old, 'CREATE EXTENSION zklock');
	wait_for_lease($old);

	is(answer($old, q{SELECT zk_xact_lock_try_acquire('held') IS NULL, zk_xact_lock_acquire('free') > 0}), 't|t', "$version: locks");
	is(answer($old, q{SELECT name FROM zk_cluster_locks() WHERE name <> 'free' AND name NOT LIKE 'shared/%'}), 'held', "$version: zk_cluster_locks");
	is(answer($old, q{SELECT count(*) FROM zk_cluster_jobs() WHERE name NOT LIKE 'shared/%'}), $jobs, "$version: zk_cluster_jobs");
	is(answer($old, q{SELECT state, count(*) FROM zk_jobs GROUP BY 1}), "idle|$jobs", "$version: zk_jobs");
	is(answer($old, 'SELECT server FROM zk_cluster_servers() ORDER BY 1'), "new\nold", "$version: zk_cluster_servers") if ZkRelease::is_at_least($release, '1.7');

	# The current server stores a count and dies. The old one takes over, and carries that key along.
	my $name = "shared/$version";
	my $component = $name =~ s{/}{%2F}r;
	sql($new, schedule_hourly($name));
	answer($new, run_due($name, 'SELECT 1/0'));
	sql($new, "SELECT zk_job_begin('$name'); SELECT pg_sleep(10); SELECT zk_job_progress(7)");
	job_becomes($old, $name, 'failures', 2);
	my $client = ZkTest::Session->new($old);
	is($client->query("SELECT outcome FROM zk_job_begin('$name')"), 'started', "$version: it takes over");
	like($zk->get(record_path($component)), qr/"rows":"\d+:7"/, "$version: it keeps the unknown key");
	is(runs($new, $name, 'outcome, caller, rows_done'), "running|old|\nfailed|new|", "$version: its attempt is shown without that count");
	is($client->query("SELECT zk_job_end('$name')"), '', "$version: it finishes the tick");
	is(job($new, $name, 'state, last_caller'), 'idle|old', "$version: as the current server sees");
	$client->quit;

	is(sql($old, "SELECT zk_job_unschedule('$name')"), 't', "$version: it removes the job");
	ok(defined $zk->get(history_path('fail', $component)), "$version: but not the history");
	sql($new, "SELECT zk_job_unschedule('$name')");
	is($zk->get(history_path('fail', $component)), undef, "$version: the current server does");

	is(sql($old, 'SELECT state, trouble FROM zk_session'), 'connected|', "$version: it reports no trouble");
	unlike(log_since($old, 0), qr/WARNING|ERROR/, "$version: and logs none");
	$old->stop;
}

$s->quit;
$new->stop;
done_testing();
