# An ACL that hides or protects a job's record or lock causes 42501 for that job, and no wrong answer.

use strict;
use warnings;

use Test::More;
use ZkSchedules qw(job_server tick schedule_hourly run_due job record_path history_path);
use ZkTest;

zookeeper_only('only ZooKeeper has an ACL for each node');

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);
my ($session, $client) = map { ZkTest::Session->new($node) } 1, 2;
sql($node, join ';', 'CREATE TABLE work (what text)', map { schedule_hourly($_) } qw(hidden protected running));

# Each set of permissions keeps "a", which allows the next change.
sub permit
{
	my ($path, $permissions) = @_;
	$zk->zkcli_sh('setAcl', $path, "world:anyone:$permissions");
	return;
}

sub call { my ($name) = @_; return $session->query(run_due($name, "INSERT INTO work VALUES ('$name')")); }
sub denied { my ($name) = @_; return qr/ERROR:  42501: ZooKeeper rejected a request about job "$name".*\nHINT: /s; }

permit(record_path('hidden'), 'wa');
permit(record_path('protected'), 'ra');
foreach my $name (qw(hidden protected))
{
	like(call($name), denied($name), "$name: a call fails");
	is(rows($node, $name) . $session->query("SELECT zk_lock_is_held('$name')"), '0f', "$name: without work or a lock");
	like($session->query("SELECT zk_job_pause('$name')"), denied($name), "$name: a pause fails");
}
like($session->query(q{SELECT string_agg(name, ' ' ORDER BY name) FROM zk_jobs}),
	qr/WARNING:  42501: ZooKeeper denies access to "hidden".*^protected running\z/ms,
	'zk_jobs names the hidden record, and lists the others');

permit(record_path('hidden'), 'cdrwa');
is(call('hidden') . rows($node, 'hidden'), 'done|' . tick(2) . '1', 'with access, the job runs its tick');
permit(history_path('done', 'hidden'), 'wa');
like($session->query(q{SELECT outcome FROM zk_job_runs('hidden')}), qr/ERROR:  42501: .* history of job "hidden"/, 'a hidden history is not shown as empty');

# Without the lock's queue, nobody can tell a running attempt from an abandoned one.
$client->query(q{SELECT zk_job_begin('running')});
permit(lock_directory('running'), 'cdwa');
like($session->query($_), denied('running'), "a hidden lock: $_")
  foreach 'SELECT state FROM zk_jobs', q{SELECT outcome FROM zk_job_runs('running')};
permit(lock_directory('running'), 'cdrwa');
is($client->query(q{SELECT zk_job_end('running')}) . job($node, 'running', 'state, failures'), 'idle|0',
	'that attempt has not failed');

$_->quit foreach $session, $client;
$node->stop;
done_testing();
