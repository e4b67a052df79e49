# The two patterns for "the first free row": the query in doc/applications.md takes one lock whatever
# its condition, and doc/examples/first_free_row.sql never hands out a finished job.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkProcess qw(TEST_DIR);
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk);
my $example = slurp_file(TEST_DIR . '/../doc/examples/first_free_row.sql');
my ($query) = slurp_file(TEST_DIR . '/../doc/applications.md') =~ /^```sql first-free-row\n(.*?);\n```/ms or die 'the manual has no query';
sql($node, $example . <<'END');
INSERT INTO job SELECT id, id * 13 % 40 FROM generate_series(1, 40) id;
CREATE TABLE blocker AS SELECT id AS job FROM job, generate_series(1, 100) WHERE id % 4 <> 1;
CREATE TABLE run (job bigint);
ANALYZE;
END
my ($first, $second) = map { ZkTest::Session->new($node) } 1, 2;
my $own_locks = q{SELECT string_agg(name, ' ' ORDER BY name) FROM zk_locks WHERE pid = pg_backend_pid() AND state = 'held'};

sub roll_back
{
	$_->query('ROLLBACK') foreach @_;
	poll_until(sub { sql($node, 'SELECT count(*) FROM zk_locks') == 0 }) // die 'locks are left';
	return;
}

foreach my $condition ('NOT done', 'id NOT IN (SELECT job FROM blocker)', 'id IN (SELECT job FROM blocker)',
	'(SELECT count(*) FROM blocker b WHERE b.job = job.id) = 0', '(done OR NOT EXISTS (SELECT FROM blocker b WHERE b.job = job.id))')
{
	my @expected = split /\n/, sql($node, "SELECT id FROM job WHERE $condition ORDER BY priority, id LIMIT 2");
	foreach my $worker ($first, $second)
	{
		my $id = shift @expected;
		is($worker->query('BEGIN; ' . $query =~ s/NOT done/$condition/r), $id, "$condition: the query returns the first free row");
		is($worker->query($own_locks), "job/$id", "$condition: and locks no other");
	}
	roll_back($first, $second);
}

$first->query(q{BEGIN; SELECT id FROM job WHERE zk_xact_lock_try_acquire('job/' || id) IS NOT NULL ORDER BY priority LIMIT 1});
is(scalar(split / /, $first->query($own_locks)), 40, 'as the manual warns, a try below a sort locks every row');
roll_back($first);

is($first->query('BEGIN; SELECT take_next_job()'), 40, 'the function returns the first job');
is($second->query("BEGIN; SELECT take_next_job(); $own_locks"), "37\njob/37", 'a second worker gets the next one, and one lock');
roll_back($first, $second);

# Hold the second worker up after its query has begun, until the first one has finished job 40.
my ($function) = $example =~ /^(CREATE FUNCTION.*)/ms;
sql($node, $function =~ s/take_next_job/take_after_pause/r =~ s/NOT done ORDER/NOT done AND pg_advisory_xact_lock_shared(1) IS NOT NULL ORDER/r);
$first->query('SELECT pg_advisory_lock(1); BEGIN; SELECT take_next_job()');
$second->send('BEGIN; SELECT take_after_pause()');
ok(waits_behind_others($first, $second), 'a worker has an old snapshot');
$first->query('UPDATE job SET done = true WHERE id = 40; COMMIT');
nodes_become($zk, 'job/40', 0) // die 'the lock is not released';
$first->query('SELECT pg_advisory_unlock(1)');
is($second->wait, 37, 'it skips the job that was finished meanwhile');
roll_back($second);

$_->send(<<'END') foreach $first, $second;
DO $$
DECLARE
	taken bigint;
BEGIN
	WHILE EXISTS (SELECT FROM job WHERE NOT done) LOOP
		taken := take_next_job();
		INSERT INTO run SELECT taken WHERE taken IS NOT NULL;
		UPDATE job SET done = true WHERE id = taken;
		COMMIT;
	END LOOP;
END $$
END
is($_->wait, '', 'a worker runs until no job is left') foreach $first, $second;
is(sql($node, 'SELECT count(*), count(DISTINCT job) FROM run'), '39|39', 'each job ran once');
is($first->query('SELECT take_next_job() IS NULL'), 't', 'then the function returns NULL');

$_->quit foreach $first, $second;
$node->stop;
done_testing();
