# A transaction that has presented a token by a call survives a crash, even with synchronous_commit = off.
# That holds in the extension, which is not preloaded here, and in the plain SQL target.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTarget qw(start_plain_server install_target);
use ZkTest;

my $conf = <<'END';
synchronous_commit = off
autovacuum = off
bgwriter_lru_maxpages = 0
shared_buffers = 32MB
max_prepared_transactions = 1
wal_level = replica
max_wal_senders = 1
END
my %node = (file => start_plain_server('file', $conf));
{
	local $ENV{ZKLOCK_TARGET_PREFIX} = '';
	$node{extension} = start_plain_server('extension', $conf);
}
sql($node{extension}, 'CREATE EXTENSION zklock');
install_target($node{file});

my $check = q{SELECT zk_fence_check('r', 1)};
my $off = 'SET LOCAL synchronous_commit = off';
my @durable = (
	$check,
	q{SELECT zk_fence_check('r', 1), zk_fence_check('other', 1)},
	q{SELECT zk_fence_once('r', now(), 1)},
	q{SELECT zk_fence_once('r', '2020-01-01Z', 1)},
	q{INSERT INTO zk_fence_remote VALUES ('r', 1)},
	q{INSERT INTO zk_fence_remote VALUES ('r', 1, now())},
	"INSERT INTO inbox VALUES (1); $check",
	"$check; $off",
	"SET LOCAL synchronous_commit = on; $check; $off",
	"SET CONSTRAINTS ALL IMMEDIATE; $check",
	"SET LOCAL session_replication_role = replica; $check",
	"SAVEPOINT s; $check; RELEASE s",
	"SAVEPOINT s; $check; ROLLBACK TO s; $check",
	"$check; SAVEPOINT s; $check; ROLLBACK TO s",
	"$check; SET LOCAL ROLE app; $off",
	'SELECT present_off()',
	'SELECT present_on()');

foreach my $side (sort keys %node)
{
	my $node = $node{$side};
	sql($node, <<'END');
CREATE ROLE app;
CREATE TABLE work (n int);
GRANT ALL ON work TO app;
CREATE TABLE inbox (token bigint);
CREATE TRIGGER guard BEFORE INSERT ON inbox FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('r', 'token');
CREATE FUNCTION present_off() RETURNS void SECURITY DEFINER SET synchronous_commit = off LANGUAGE sql AS $$ SELECT zk_fence_check('r', 1) $$;
CREATE FUNCTION present_on() RETURNS void SECURITY DEFINER SET synchronous_commit = on LANGUAGE sql AS $$ SELECT zk_fence_check('r', 1) $$;
SELECT zk_fence_check('r', 1);
CHECKPOINT;
END
	my $session = ZkTest::Session->new($node);

	# Without the WAL writer, only the commit itself can flush the transaction.
	my $wal_writer = sql($node, q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'});
	$node->poll_query_until('postgres', "SELECT wait_event = 'WalWriterMain' FROM pg_stat_activity WHERE pid = $wal_writer");
	kill 'STOP', $wal_writer;
	my $is_flushed = sub {
		my ($statements) = @_;
		my $answer = $session->query("BEGIN; $statements; INSERT INTO work VALUES (1); SELECT pg_current_wal_insert_lsn() AS lsn \\gset\n"
			  . q{COMMIT; SELECT pg_current_wal_flush_lsn() > :'lsn', current_setting('synchronous_commit')});
		return $answer =~ /ERROR/ ? $answer : $answer =~ s/.*\n//sr;
	};
	is($is_flushed->($_), 't|off', "$side: flushed, and the setting is back: $_") foreach @durable;
	is($is_flushed->('SELECT 1'), 'f|off', "$side: the next transaction is not flushed");
	$session->query("BEGIN; $check; ROLLBACK");
	is($is_flushed->('SELECT 1'), 'f|off', "$side: nor is the one after a rollback");
	is($session->query("BEGIN; $check; PREPARE TRANSACTION 'p'; COMMIT PREPARED 'p'; SHOW synchronous_commit"), "\noff", "$side: PREPARE keeps the setting");
	is($is_flushed->("INSERT INTO inbox VALUES ($_)"), 'f|off', "$side: token $_ in a column is not flushed") foreach 1, 2;
	is($session->query(q{DO $$ BEGIN PERFORM zk_fence_check('r', 2); COMMIT; RAISE '%', current_setting('synchronous_commit'); END $$}) =~ s/.*P0001: (\w+).*/$1/sr,
		'off', "$side: the setting ends at a commit in a procedure");

	$session->query(q{BEGIN; SELECT zk_fence_once('job', now(), 1); INSERT INTO work VALUES (2); COMMIT; INSERT INTO work VALUES (3)});
	kill 'KILL', $wal_writer;
	$node->stop('immediate', fail_ok => 1);
	$session->quit;
	$node->append_conf('postgresql.conf', q{synchronous_standby_names = 'absent'});
	$node->start;
	is(sql($node, 'SELECT max(n) FROM work'), 2, "$side: a crash keeps the tick's work, and loses a later commit");

	# Only "off" changes, and not to a level that waits for a standby.
	$session = ZkTest::Session->new($node);
	is($session->query(q{SELECT zk_fence_check('r', 2)}), '', "$side: the commit does not wait for a standby");
	$session->send(q{SET synchronous_commit = remote_write; SELECT zk_fence_check('r', 2)});
	ok($node->poll_query_until('postgres', q{SELECT wait_event = 'SyncRep' FROM pg_stat_activity WHERE pid = } . $session->backend), "$side: a higher level stays");
	$node->stop('immediate');
	$session->quit;
}
done_testing();
