# In REPEATABLE READ and SERIALIZABLE, a read fails with 40001 if the snapshot misses a previous holder's commit.
# A correct program gets no error.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk,
	conf => "zklock.session_timeout = 40s\nmax_prepared_transactions = 1\nautovacuum = off\nwal_level = replica\nmax_wal_senders = 1");
sql($node, <<'END');
CREATE TABLE invoice (number int);
CREATE TABLE scratch (n int);
CREATE TABLE customer (id int PRIMARY KEY);
INSERT INTO customer VALUES (1), (2);
CREATE TABLE note (customer int REFERENCES customer);
CREATE VIEW invoices AS TABLE invoice;
CREATE FUNCTION issue() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM zk_xact_lock_acquire('a');
	INSERT INTO invoice SELECT coalesce(max(number), 0) + 1 FROM invoice;
END $$
END
my ($holder, $former, $third) = map { ZkTest::Session->new($node) } 1 .. 3;

sub outcome { my ($answer) = @_; return $answer =~ /(?:ERROR|WARNING):  (\w{5})/ ? $1 : 'ok'; }
sub must { my ($session, $sql) = @_; my $answer = $session->query($sql); die "$sql: $answer" if $answer =~ /ERROR/; return $answer; }
sub acquire { my ($mode, $name) = @_; return "SELECT zk_xact_lock_acquire('@{[ $name // 'a' ]}', '@{[ $mode // 'exclusive' ]}');"; }
my ($begin, $write, $read) = ('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1;', 'INSERT INTO invoice VALUES (0);', 'TABLE invoice');
my $work = acquire() . $write;

# The holder takes its snapshot. The former holder then runs $meanwhile, and the holder runs $then.
sub check
{
	my ($name, $expected, $meanwhile, $then, $start) = @_;
	must($holder, $start // $begin);
	ref $meanwhile ? $meanwhile->() : must($former, "BEGIN; $meanwhile; COMMIT; SELECT zk_lock_release_all()");
	is(outcome($holder->query($then)), $expected, $name);
	$holder->query('ROLLBACK; SELECT zk_lock_release_all()');
	return if $expected eq 'ok';
	is(outcome($holder->query(($start // $begin) . $then)), 'ok', "$name: the repetition passes");
	$holder->query('ROLLBACK; SELECT zk_lock_release_all()');
	return;
}

check("an old snapshot is refused for $_", '40001', $work, acquire() . $_)
  foreach $read, 'TABLE invoices', 'DELETE FROM invoice', 'INSERT INTO invoice TABLE invoice', q{COPY invoice TO '/dev/null'},
  'DECLARE c CURSOR FOR TABLE invoice', 'WITH w AS (UPDATE invoice SET number = 1) SELECT', 'CREATE TABLE copied AS TABLE invoice';
check("an old snapshot does no harm to $_", 'ok', $work, acquire() . $_)
  foreach $write, 'INSERT INTO invoices VALUES (0)', 'EXPLAIN TABLE invoice', 'TABLE zk_locks', 'SELECT 1', 'SELECT FROM pg_type',
  'CREATE TEMPORARY TABLE own (); TABLE own';
check("the statement that acquires: $_->[0]", $_->[1], $work, $_->[0])
  foreach [ q{INSERT INTO invoice SELECT (SELECT max(number) + 1 FROM invoice) FROM zk_xact_lock_acquire('a')}, '40001' ],
  [ q{INSERT INTO invoice SELECT (SELECT max(number) + 1 FROM invoice) FROM zk_lock_acquire('a')}, '40001' ],
  [ q{SELECT zk_xact_lock_acquire('a'), max(number) FROM invoice}, '40001' ],
  [ q{SELECT zk_lock_acquire('a') FROM invoice LIMIT 1}, 'ok' ];
check('the check of a foreign key', 'ok', $work, acquire() . 'INSERT INTO note VALUES (1)');
check("the program's own FOR KEY SHARE", '40001', $work, acquire() . 'SELECT FROM customer FOR KEY SHARE');
must($holder, $begin);
must($former, 'BEGIN;' . acquire() . 'DELETE FROM customer WHERE id = 2; COMMIT');
is(outcome($holder->query(acquire() . 'INSERT INTO note VALUES (2)')), '40001', 'PostgreSQL refuses a key that was deleted meanwhile');
must($holder, 'ROLLBACK');
check('a cursor from before the acquire', '40001', $work, "DECLARE c CURSOR FOR $read;" . acquire() . 'FETCH c');
check('SERIALIZABLE', '40001', $work, acquire() . $read, 'BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1;');
check('a read-only transaction', '40001', $work, acquire() . $read, 'BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT 1;');
check('READ COMMITTED', 'ok', $work, acquire() . $read, 'BEGIN; SELECT 1;');
check('a function', '40001', $work, 'SELECT issue()');
check('a backend-level lock', '40001', $work, "SELECT zk_lock_acquire('a'); $read");
check('the next transaction under that lock', 'ok', $work, "SELECT zk_lock_acquire('a'); COMMIT; $begin $read");
check('one of several locks', '40001', $work, "SELECT zk_xact_locks_acquire('{0,a,b}'); $read");
check('a lock that a savepoint has given back', 'ok', $work, 'SAVEPOINT s;' . acquire() . "ROLLBACK TO s; $read");
check('a caught error recurs', '40001', $work,
	acquire() . "DO \$\$ BEGIN PERFORM FROM invoice; EXCEPTION WHEN serialization_failure THEN END \$\$; $read");
check('another lock', 'ok', $work, acquire('exclusive', 'b') . $read);

check("a former holder that $_->[0]", $_->[1], $_->[2], acquire() . $read)
  foreach [ 'has only read', 'ok', acquire() . $read ],
  [ 'has rolled back', 'ok', "$work ROLLBACK; BEGIN" ],
  [ 'has written in a savepoint', '40001', "SAVEPOINT s; $work RELEASE s" ],
  [ 'has released before its commit', '40001', "SELECT zk_lock_acquire('a'); $write SELECT zk_lock_release('a')" ],
  [ 'has committed a prepared transaction', '40001',
	"$write PREPARE TRANSACTION 'p'; SELECT zk_lock_acquire('a'); COMMIT PREPARED 'p'; BEGIN" ];

check("$_->[0], then $_->[1]", $_->[2], acquire($_->[0]) . $write, acquire($_->[1]) . $read)
  foreach [qw(write read 40001)], [qw(read write 40001)], [qw(read read ok)];
check("a semaphore with $_->[0] permits", $_->[1], "SELECT zk_semaphore_acquire('s', $_->[0]); $write",
	"SELECT zk_semaphore_acquire('s', $_->[0]); $read")
  foreach [ 1, '40001' ], [ 2, 'ok' ];

must($third, 'BEGIN;' . 'SAVEPOINT s; INSERT INTO scratch VALUES (1);' x 70);
must($former, "BEGIN; SAVEPOINT s; $work");
must($holder, 'INSERT INTO scratch VALUES (1)');
check('an overflowed snapshot', '40001', sub { must($former, 'COMMIT') }, acquire() . $read);
must($third, 'ROLLBACK');

must($holder, $begin);
must($former, "BEGIN; $work");
$holder->send('SELECT issue()');
must($former, 'COMMIT');
is(outcome($holder->wait), '40001', 'a holder that has waited');
$holder->query('ROLLBACK');

# These names have their stamps in the set of "a".
my @neighbors = split /\n/, sql($node, <<'END');
SELECT name FROM pg_database d, generate_series(1, 200000) i, concat('n', i) name
WHERE datname = current_database()
	AND (hashtextextended(name COLLATE "C", d.oid::bigint) # hashtextextended('a' COLLATE "C", d.oid::bigint)) & 1023 = 0
LIMIT 9
END
sub work_under { return join 'COMMIT; BEGIN;', map { acquire('exclusive', $_) . $write } @_; }
check('locks in the same set cause no error', 'ok', work_under(@neighbors[ 0 .. 5 ]), acquire() . $read);
check('nor do many locks on both sides', 'ok', q{SELECT count(zk_xact_lock_acquire('x' || n)) FROM generate_series(1, 100) n;} . $write,
	q{SELECT count(zk_xact_lock_acquire('y' || n)) FROM generate_series(1, 100) n;} . $read);
check('an evicted stamp hides no commit', '40001', work_under('a', @neighbors), acquire() . $read);

# Two commits of readers overlap. The one that the snapshot shows is the second to write the stamp, because a
# library delays its backend until that is terminated.
my $readers_work = acquire('read') . $write;
my $delayed = ZkTest::Session->new($node);
must($delayed, "LOAD '@{[ shared_library('slow_callbacks') ]}'; SET slow.ends_on_terminate = on");
$delayed->send('BEGIN;' . acquire('read') . 'INSERT INTO scratch VALUES (2); SET slow.after_commit = 600000; COMMIT');
poll_until(sub { sql($node, 'SELECT count(*) FROM scratch WHERE n = 2') }) // die 'no commit';
check(
	'nor does a commit that writes its stamp late', '40001',
	sub {
		must($former, "BEGIN; $readers_work COMMIT");
		sql($node, 'SELECT pg_terminate_backend(' . $delayed->backend . ')');
		$delayed->wait;
	},
	acquire('write') . $read);

# Now the one that the snapshot misses has the lower ID, and is the second to write the stamp. Its commit waits for
# a standby that does not exist, after it has read the stamp.
sql($node, $_) foreach q{ALTER SYSTEM SET synchronous_commit = local}, q{ALTER SYSTEM SET synchronous_standby_names = 'absent'};
$node->reload;
my $waiting = q{FROM pg_stat_activity WHERE wait_event = 'SyncRep'};
poll_until(
	sub {
		$former->send("BEGIN; SET LOCAL synchronous_commit = on; $readers_work COMMIT");
		my $has_committed;
		poll_until(sub { $has_committed = defined $former->wait(0.05) or sql($node, "SELECT count(*) $waiting") }) // die 'no commit';
		return !$has_committed;
	}) // die 'the commit does not wait';
must($third, "BEGIN; SET LOCAL synchronous_commit = local; $readers_work COMMIT");
must($holder, 'SET synchronous_commit = local');
check('nor do commits that overlap', '40001',
	sub { sql($node, "SELECT pg_cancel_backend(pid) $waiting"); $former->wait }, acquire('write') . $read);

$_->quit foreach $holder, $former, $third, $delayed;
$node->stop;
done_testing();
