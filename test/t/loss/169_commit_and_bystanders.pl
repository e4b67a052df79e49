# What a commit under a lock means for others: for a standby, for the next holder, and for
# sessions that use NOTIFY.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => "wal_level = replica\nwal_writer_delay = 10s\nautovacuum = off");
my ($gate_library, $slow_library) = map { shared_library($_) } qw(gate slow_callbacks);
sql($node, <<"END");
CREATE EXTENSION pg_walinspect;
CREATE TABLE work (what text);
CREATE FUNCTION version_of_schema() RETURNS int LANGUAGE sql AS 'SELECT 0';
CREATE FUNCTION gate_notify() RETURNS void LANGUAGE c AS '$gate_library';
END

# A standby syncs its control file for each commit record that has the flag "sync".
{
	my $session = ZkTest::Session->new($node);
	my $commits = sub {
		my ($statement) = @_;
		my $start = $session->query('SELECT pg_current_wal_insert_lsn()');
		is($session->query($statement), '', $statement);
		# only flushed records are read
		return $session->query(<<"END");
SELECT count(*), count(*) FILTER (WHERE description ~ '; sync')
FROM pg_get_wal_records_info('$start', pg_current_wal_flush_lsn()) WHERE record_type = 'COMMIT'
END
	};
	is($commits->('CREATE DATABASE flagged'), '1|1', 'the flag is visible where PostgreSQL sets it');
	$session->query(q{SELECT zk_lock_acquire('durable')});
	foreach my $level (qw(on local off))
	{
		$session->query("SET synchronous_commit = $level");
		is($commits->(q{INSERT INTO work VALUES ('x')}), '1|0', "$level: the commit is flushed, without the flag");
		is($commits->(q{DO $$ BEGIN FOR i IN 1..3 LOOP INSERT INTO work VALUES ('x'); COMMIT; END LOOP; END $$}),
			'3|0', "$level: so are the commits of a procedure");
		is($commits->(q{BEGIN; INSERT INTO work VALUES ('x'); SET LOCAL synchronous_commit = off; COMMIT}),
			'1|0', "$level: and one after SET LOCAL");
		is($session->query('SHOW synchronous_commit'), $level, "$level: the setting is unchanged");
	}
	$session->quit;
}

# The holder is delayed just after its commit. The next holder sees its DDL, and its table locks
# are gone.
my %holds = (
	'transaction-level' => [ q{SELECT zk_xact_lock_acquire('migrate')}, '' ],
	'released before COMMIT' => [ q{SELECT zk_lock_acquire('migrate')}, q{SELECT zk_lock_release('migrate')} ]);
my $version = 0;
foreach my $what (sort keys %holds)
{
	my ($acquire, $release) = @{ $holds{$what} };
	my ($holder, $next) = map { ZkTest::Session->new($node) } 1, 2;
	is($next->query('SELECT version_of_schema()'), $version++, "$what: the old definition is cached");
	$holder->query("LOAD '$slow_library'; BEGIN; $acquire; LOCK TABLE work; "
		  . "CREATE OR REPLACE FUNCTION version_of_schema() RETURNS int LANGUAGE sql AS 'SELECT $version'; $release");
	$next->send(q{BEGIN; SELECT zk_xact_lock_acquire('migrate') > 0; COMMIT; SELECT version_of_schema(); }
		  . 'BEGIN; LOCK TABLE work NOWAIT; COMMIT');
	nodes_become($zk, 'migrate', 2) // die "$what: no waiter";
	is($holder->query('SET LOCAL slow.after_commit = 1000; COMMIT'), '', "$what: COMMIT");
	is($next->wait, "t\n$version", "$what: the next holder has the new definition, and can lock the table");
	$_->quit foreach $holder, $next;
}

# Only a transaction that notifies waits for NOTIFY's lock. It does so before the last check of the
# lease, so the wait ends with ZK001 after a loss.
{
	my ($gate, $observer, $holder) = map { ZkTest::Session->new($node) } 1 .. 3;
	$gate->query('BEGIN; SELECT gate_notify()');
	$holder->query(q{SELECT zk_lock_acquire('leader')});
	foreach my $statements ('LISTEN jobs', 'UNLISTEN jobs', 'BEGIN; LISTEN jobs; SELECT FROM work LIMIT 0; COMMIT', 'UNLISTEN *')
	{
		is($holder->query($statements), '', "$statements: does not wait");
	}
	foreach my $statements ('LISTEN jobs; NOTIFY jobs', q{SELECT pg_notify('jobs', ''); LISTEN jobs}, 'NOTIFY jobs')
	{
		$holder->query("SELECT zk_lock_release_all(); SELECT zk_lock_acquire('leader'); BEGIN; $statements");
		$holder->send('COMMIT');
		ok(waits_behind_others($observer, $holder), "$statements: waits");
		lose($zk, 'leader');
		like($holder->wait // 'no answer', qr/ERROR:  ZK001/, "$statements: until the lock is lost");
	}
	$_->quit foreach $gate, $observer, $holder;
}

$node->stop;
done_testing();
