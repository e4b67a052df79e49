# A holder that reads a guarded table before it presents its token cannot overwrite a former holder's late commit.
# A correct program gets no error.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => "zklock.session_timeout = 40s\nmax_prepared_transactions = 1");
my %guards = (
	by_statement => q{BEFORE UPDATE ON @ EXECUTE FUNCTION zk_fence_guard('k/1')},
	by_row => q{BEFORE UPDATE ON @ FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('k/1')},
	by_column => q{BEFORE UPDATE ON @ FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('k/1', 'token')},
	by_key => q{AFTER INSERT OR UPDATE OR DELETE ON @ FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('k/', 'key', 'key')},
	computed => 'BEFORE UPDATE ON @ FOR EACH ROW EXECUTE FUNCTION require()',
	unrelated => q{BEFORE UPDATE ON @ EXECUTE FUNCTION zk_fence_guard('k/10')},
	other_keys => q{AFTER INSERT OR UPDATE OR DELETE ON @ FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('j/', 'key', 'key')});
sql($node, <<'END' . join '', map { <<"TABLE" } sort keys %guards);
CREATE FUNCTION require() RETURNS trigger STABLE LANGUAGE plpgsql AS $$
BEGIN PERFORM zk_fence_require('k/' || NEW.key); RETURN NEW; END $$;
CREATE TABLE scratch (n int);
END
CREATE TABLE $_ AS SELECT 1 AS key, 0 AS n, 0::bigint AS token;
CREATE TRIGGER guard @{[ $guards{$_} =~ s/\@/$_/r ]};
TABLE
sql($node, 'CREATE TABLE child () INHERITS (by_statement); CREATE VIEW balance AS TABLE by_row');
sql($node, <<'END');
CREATE FUNCTION first(k int) RETURNS int STABLE PARALLEL SAFE RETURN (SELECT n FROM by_row WHERE key = k);
CREATE FUNCTION second(k int) RETURNS bigint STABLE RETURN (SELECT token FROM by_row WHERE key = k);
CREATE TABLE parted (key int) PARTITION BY LIST (key);
CREATE TABLE part PARTITION OF parted DEFAULT;
CREATE TRIGGER guard BEFORE UPDATE ON part EXECUTE FUNCTION zk_fence_guard('k/1')
END
my ($holder, $former, $third) = map { ZkTest::Session->new($node) } 1 .. 3;
$holder->query('PREPARE look (int) AS SELECT n FROM by_row WHERE key = $1');

sub outcome { my ($answer) = @_; return $answer =~ /ERROR:  (\w{5})/ ? $1 : 'ok'; }
sub must { my ($session, $sql) = @_; my $answer = $session->query($sql); die "$sql: $answer" if $answer =~ /ERROR/; return $answer; }

# In a step, LATE presents the former holder's token and writes, and OLD is that token.
my $old;
sub expand { my ($sql) = @_; return $sql =~ s/LATE/SELECT zk_fence_check('k\/1', OLD); UPDATE by_row SET n = n + 10/gr =~ s/OLD/$old/gr; }
sub write_to { my ($table) = @_; return "UPDATE $table SET n = 1, token = zk_fencing_token('k/1')"; }
my ($read, $write, $late) = ('TABLE by_row', write_to('by_row'), \'BEGIN; LATE; COMMIT');

# check($name, $expected, @steps): the holder gets the lock after the former holder. The last step must have that
# outcome. A step is text for the holder, a reference to text for the former holder, or code.
sub check
{
	my ($name, $expected, @steps) = @_;
	my $last = pop @steps;
	$old = must($former, q{SELECT zk_xact_lock_acquire('k/1')});
	must($former, expand('BEGIN; LATE; COMMIT'));
	must($holder, q{SELECT zk_lock_acquire('k/1')});
	ref $_ eq 'CODE' ? $_->() : ref $_ ? must($former, expand($$_)) : must($holder, expand($_)) foreach @steps;
	is(outcome($holder->query($last)), $expected, $name);
	$holder->query('ROLLBACK');
	if ($expected ne 'ok')
	{
		is(outcome($former->query(expand('LATE'))), 'ZK002', "$name: the former holder is stale now");
		is(outcome($holder->query("$read; $write")), 'ok', "$name: the repetition passes");
	}
	$holder->query('SELECT zk_lock_release_all()');
	$_->query('ROLLBACK') foreach $former, $third;
	return;
}

check("a late commit after a read of $_", '40001', "TABLE $_", $late, write_to($_))
  foreach qw(by_statement by_row by_column by_key computed child balance);
check("a late commit after $_", '40001', $_, $late, $write)
  foreach q{COPY by_row TO '/dev/null'}, 'BEGIN; DECLARE c CURSOR FOR TABLE by_row', 'INSERT INTO scratch SELECT n FROM by_row',
  'DO $$ DECLARE r record; k int := 1; BEGIN SELECT INTO r * FROM by_row WHERE key = k; END $$';
check('a commit of a transaction that was open at the read', '40001', \'BEGIN; LATE', 'INSERT INTO scratch VALUES (1)',
	"BEGIN; $read", \'COMMIT', $write);
check('a call after the read', '40001', $read, $late, q{SELECT zk_fence_check('k/1', zk_fencing_token('k/1'))});
check('a second read does not hide the first', '40001', $read, $late, 'SELECT count(*) FROM by_row', $read, $write);
check('nor does one with another parameter', '40001', 'EXECUTE look (1)', $late, 'EXECUTE look (2)', $write);
check('nor does a second function with a standard body', '40001', 'SELECT first(1)', $late, 'SELECT second(1)', $write);
my $setting = sql($node, q{SELECT name FROM pg_settings WHERE name IN ('force_parallel_mode', 'debug_parallel_query')});
my $in_worker = "BEGIN; SET LOCAL $setting = on; SELECT %s; COMMIT";
check('a read in a parallel worker', '40001', sprintf($in_worker, 'first(1)'), $late, $write);
check("a parallel query without a user's function", 'ok', sprintf($in_worker, 'count(*) FROM scratch'), $late, $write);
check('a late commit after a COPY of a partitioned table', '40001', q{COPY parted TO '/dev/null'}, $late, $write)
  if sql($node, 'SHOW server_version_num') >= 190000;
check('a rollback does not hide the commit', '40001', $read, $late, \'BEGIN; LATE; ROLLBACK', $write);
check('a prepared transaction', '40001', \q{BEGIN; LATE; PREPARE TRANSACTION 'p'}, $read, \q{COMMIT PREPARED 'p'}, $write);
check('a read after a pass that was rolled back', '40001', "BEGIN; SAVEPOINT s; $write; ROLLBACK TO s; $read", $late, $write);
my $overflow = sub { must($third, 'BEGIN;' . 'SAVEPOINT s; INSERT INTO scratch VALUES (1);' x 70) };
check('a savepoint that an overflowed snapshot lacks', '40001', $overflow, \'BEGIN; SAVEPOINT s; LATE',
	'INSERT INTO scratch VALUES (1)', $read, \'COMMIT', sub { must($third, 'COMMIT') }, $write);

check('a commit before the read', 'ok', $late, $read, $write);
check('a commit before an overflowed read', 'ok', $overflow, \'BEGIN; SAVEPOINT s; LATE; COMMIT', $read, $write);
check('a rollback', 'ok', \'BEGIN; LATE', $read, \'ROLLBACK', $write);
check('a savepoint that was rolled back', 'ok', \'BEGIN; SAVEPOINT s; LATE; ROLLBACK TO s', $read, \'COMMIT', $write);
check("a late commit after $_", 'ok', $_, $late, $write)
  foreach 'TABLE scratch', 'TABLE unrelated', 'TABLE other_keys', 'EXPLAIN TABLE by_row', 'TABLE by_row FOR UPDATE';
check('a holder that polls', '40001', 'EXECUTE look (1)', $late, 'EXECUTE look (1)', $write);
check('a holder that drains a queue itself', 'ok', $read, 'BEGIN; UPDATE by_column SET token = OLD; TABLE by_column; COMMIT', $write);
check('it can begin before it has the lock', 'ok', q{SELECT zk_lock_release('k/1')}, 'BEGIN; UPDATE by_column SET token = OLD',
	"SELECT zk_lock_acquire('k/1'); $read; COMMIT", $write);
check('it can do so after another consumer', 'ok', $read, $late, 'UPDATE by_column SET token = OLD', $write);
check("a commit with the holder's own token", 'ok', $write, $read,
	sub { must($third, "SELECT zk_fence_check('k/1', token) FROM zk_fence WHERE resource = 'k/1'") }, $write);
check('a reset', 'ok', $read, \q{SELECT zk_fence_reset('k/1')}, $write);

# This resource has the same place in shared memory.
my $twin = sql($node, <<'END');
SELECT name FROM pg_database d, generate_series(1, 200000) i, concat('n', i) name
WHERE datname = current_database()
	AND (hashtextextended(name COLLATE "C", d.oid::bigint) # hashtextextended('k/1' COLLATE "C", d.oid::bigint)) & 4095 = 0
LIMIT 1
END
my $twins_commit = \"SELECT zk_fence_check('$twin', OLD)";
check("another resource's commit hides none", '40001', $read, $late, $twins_commit, $write);
check('and causes no error', 'ok', $read, $twins_commit, $write);
check('nor does it after a rollback', 'ok', $read, \'BEGIN; LATE; ROLLBACK', $twins_commit, $write);

$_->quit foreach $holder, $former, $third;
$node->stop;
done_testing();
