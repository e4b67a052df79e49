# The warning about an unsafe move needs rows that are copied to another database, and then deleted. A failed
# attempt closes the unnamed connection of dblink only if its command has opened that one.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkSchedules qw(job_server schedule_hourly run_due);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);
my $options = "host '" . $node->host . "', port '" . $node->port . "', dbname 'postgres'";
sql($node, <<"END");
CREATE EXTENSION postgres_fdw;
CREATE EXTENSION dblink;
CREATE SERVER one FOREIGN DATA WRAPPER postgres_fdw OPTIONS ($options);
CREATE SERVER two FOREIGN DATA WRAPPER postgres_fdw OPTIONS ($options);
CREATE USER MAPPING FOR PUBLIC SERVER one;
CREATE USER MAPPING FOR PUBLIC SERVER two;
CREATE TABLE stored (id int, day date);
CREATE TABLE here (LIKE stored);
CREATE TABLE fresh (LIKE stored);
CREATE TABLE wider (note text, gone int, day timestamp, id bigint);
ALTER TABLE wider DROP gone;
CREATE TABLE log (id int, day date, detail jsonb);
CREATE FOREIGN TABLE far (id int, gone int, day date) SERVER one OPTIONS (table_name 'stored');
ALTER FOREIGN TABLE far DROP gone;
CREATE FOREIGN TABLE near (id int, day date) SERVER one OPTIONS (table_name 'stored');
CREATE FOREIGN TABLE other (id int, day date) SERVER two OPTIONS (table_name 'stored');
CREATE VIEW shown AS TABLE far;
CREATE TABLE parent (LIKE stored) PARTITION BY LIST (id);
CREATE TABLE local_part PARTITION OF parent FOR VALUES IN (1);
CREATE FOREIGN TABLE far_part PARTITION OF parent DEFAULT SERVER one OPTIONS (table_name 'stored');
CREATE TABLE archive (LIKE stored) PARTITION BY LIST (id);
CREATE TABLE archive_part PARTITION OF archive DEFAULT
END

# Returns the moves of which a transaction under a lock is warned.
sub warnings
{
	my ($statements) = @_;
	my $session = ZkTest::Session->new($node);
	my $answer = $session->query("BEGIN; SELECT zk_xact_lock_acquire('own'); $statements; ROLLBACK");
	$session->quit;
	die $answer if $answer =~ /ERROR/;
	return join ' ', map { s/public\.//gr } $answer =~ /WARNING:  01000: moving rows from (\S+ to \S+) in one/g;
}

my $deleted = 'WITH d AS (DELETE FROM far RETURNING *)';
my $merge = 'MERGE INTO here USING far ON here.id = far.id';
is(warnings($_->[0]), $_->[1], "a move: $_->[0]") foreach
  [ "$deleted INSERT INTO here TABLE d", 'far to here' ],
  [ "$deleted INSERT INTO other SELECT DISTINCT * FROM d ORDER BY day LIMIT 9", 'far to other' ],
  [ "$deleted INSERT INTO archive TABLE d", 'far to archive' ],
  [ "$deleted, i AS (INSERT INTO wider (id, day) TABLE d) SELECT", 'far to wider' ],
  [ 'WITH d AS (DELETE FROM parent RETURNING *) INSERT INTO here TABLE d', 'far_part to here' ],
  [ 'WITH d AS (DELETE FROM far) INSERT INTO here TABLE far', 'far to here' ],
  [ 'INSERT INTO here TABLE shown ON CONFLICT DO NOTHING; DELETE FROM shown', 'far to here' ],
  [ 'INSERT INTO here TABLE parent; DELETE FROM parent', 'far_part to here' ],
  [ 'INSERT INTO here SELECT far.* FROM far JOIN fresh USING (id); DELETE FROM far', 'far to here' ],
  [ 'INSERT INTO here SELECT far.* FROM far JOIN near USING (id); DELETE FROM near; DELETE FROM far', 'far to here' ],
  [ "$merge WHEN NOT MATCHED THEN INSERT VALUES (far.id, far.day); DELETE FROM far", 'far to here' ];

is(warnings($_), '', "no move: $_") foreach
  'DELETE FROM far; INSERT INTO here TABLE fresh',
  'DELETE FROM far; INSERT INTO far TABLE fresh; DELETE FROM here; INSERT INTO here TABLE far',
  'SELECT * FROM far; DELETE FROM far; INSERT INTO here TABLE fresh',
  'INSERT INTO here SELECT * FROM fresh WHERE (id, day) NOT IN (TABLE far); DELETE FROM far',
  'INSERT INTO here SELECT fresh.* FROM fresh JOIN far ON fresh.id < far.id; DELETE FROM far',
  'DELETE FROM parent; INSERT INTO parent VALUES (1, now())',
  'WITH d AS (DELETE FROM parent RETURNING *) INSERT INTO parent TABLE d',
  "$deleted INSERT INTO parent TABLE d",
  "$deleted INSERT INTO near TABLE d",
  "$deleted INSERT INTO log SELECT id, now() FROM d",
  "$deleted INSERT INTO log SELECT count(*), max(day) FROM d",
  "$deleted INSERT INTO log (detail) SELECT to_jsonb(d) FROM d",
  "CREATE TEMP TABLE copy (LIKE here); $deleted INSERT INTO copy TABLE d",
  'CREATE TABLE copy (LIKE here); INSERT INTO copy TABLE far; DROP TABLE copy; DELETE FROM far',
  "$merge WHEN MATCHED THEN UPDATE SET id = far.id, day = far.day; DELETE FROM far",
  'INSERT INTO here TABLE far; UPDATE far SET id = 1';

my $session = ZkTest::Session->new($node);
my $jobs = 0;

# Runs a command that fails in the end. Returns what has become of the caller's unnamed connection.
sub unnamed_after
{
	my ($command) = @_;
	my $job = 'job' . ++$jobs;
	sql($node, schedule_hourly($job));
	$session->query(q{SELECT dblink_connect('one'), dblink_exec('SET application_name = kept')});
	like($session->query(run_due($job, "$command; SELECT 1 / 0")), qr/ERROR:  (?:22012|08001)/, "it fails: $command");
	my $answer = $session->query(q{SELECT * FROM dblink('SHOW application_name') AS (name text)});
	return $answer =~ /ERROR:  08003/ ? 'closed' : $answer;
}

is(unnamed_after($_), 'kept', "the caller's connection stays: $_") foreach
  q{SELECT dblink_connect('two') FROM fresh},
  q{SELECT CASE WHEN random() < 0 THEN dblink_connect_u('two') END},
  q{EXPLAIN SELECT dblink_connect('two')},
  q{SELECT dblink_connect((SELECT NULL WHERE random() < 2))},
  q{SELECT dblink_connect('no_option=1')};
is(unnamed_after($_), 'closed', "the command's connection is closed: $_") foreach
  q{SELECT dblink_connect('two')},
  q{SELECT * FROM dblink_connect_u('two')},
  q{DO $$ DECLARE result text := dblink_connect('two'); BEGIN END $$};

$session->quit;
$node->stop;
done_testing();
