# A job with a target takes its tick at the command's first use of the target. The command sees what it would
# see outside a job, and no work commits without the tick, whatever the command catches or rolls back.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(start_ledger link_ledger wait_for_waiter);
use ZkSchedules qw(job_server tick schedule_hourly run_due);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);
my $ledger = start_ledger('CREATE TABLE sale (n int); CREATE TABLE entry (n int CHECK (n >= 0))');
link_ledger($node, $ledger);
link_ledger($node, $ledger, 'other');
sql($node, <<'END');
CREATE TABLE routed (n int) PARTITION BY LIST (n);
CREATE FOREIGN TABLE routed_part PARTITION OF routed DEFAULT SERVER ledger OPTIONS (table_name 'entry');
CREATE FUNCTION sales() RETURNS bigint STABLE LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT count(*) FROM ledger.sale); END $$;
CREATE ROLE unmapped
END
my ($caller, $gate) = map { ZkTest::Session->new($node) } 1, 2;
my ($count, $job) = (0);

# Runs a command as a new job, whose name guards the table entry. If the command calls gate(), "meanwhile" runs
# while it waits. Returns the SQLSTATE or the outcome, the entries, and whether the target has the tick.
sub attempt
{
	my ($command, $meanwhile) = @_;
	$job = 'job' . ++$count;
	sql($ledger, <<"END");
SET client_min_messages = warning;
DROP TRIGGER IF EXISTS guard ON entry;
TRUNCATE sale, entry;
CREATE TRIGGER guard BEFORE INSERT OR TRUNCATE ON entry EXECUTE FUNCTION zk_fence_guard('$job')
END
	sql($node, schedule_hourly($job, q{mode => 'target'}));
	$gate->query('SELECT pg_advisory_lock(1)');
	$caller->send(run_due($job, $command, q{target => 'ledger.zk_fence_remote'}));
	if ($meanwhile)
	{
		wait_for_waiter($node) or die 'the command does not wait';
		$meanwhile->();
	}
	$gate->query('SELECT pg_advisory_unlock(1)');
	my $answer = $caller->wait;
	my ($outcome) = $answer =~ /(?|ERROR:  (\w{5})|^(done)\|)/m;
	return ($outcome // $answer) . ' '
	  . sql($ledger, "SELECT string_agg(n::text, ',' ORDER BY n), zk_fence_once_last('$job') IS NOT NULL FROM entry");
}

sub block { my ($body) = @_; return "DO \$\$ BEGIN $body END \$\$"; }
sub caught { my ($body) = @_; return "BEGIN $body; EXCEPTION WHEN OTHERS THEN END;"; }
sub insert { my ($n) = @_; return "INSERT INTO ledger.entry VALUES ($n)"; }

my $load = sub { sql($ledger, 'INSERT INTO sale VALUES (1), (2)') };
my $sum = 'INSERT INTO ledger.entry SELECT count(*) FROM ledger.sale';
is(attempt($_, $load), 'done 2|t', "the command sees a load: $_") foreach
  "CALL gate(); $sum",
  block(caught("CALL gate(); $sum")),
  "TABLE other.sale; CALL gate(); $sum",
  "CREATE TEMP TABLE part (n int) PARTITION BY LIST (n); CREATE TEMP TABLE rest PARTITION OF part DEFAULT; "
  . "INSERT INTO part VALUES (1); CALL gate(); $sum",
  block('CALL gate(); PERFORM sales(); INSERT INTO routed VALUES (sales());');
is(attempt("TABLE ledger.entry; CALL gate(); $sum", $load), 'done 0|t', 'but none after its first use, as outside a job');

is(attempt($_->[0]), "done $_->[1]|t", "work and tick commit: $_->[0]") foreach
  [ 'SELECT', '' ],
  [ 'INSERT INTO routed VALUES (1)', 1 ],
  [ 'TRUNCATE ledger.entry', '' ],
  [ q{COPY ledger.entry FROM PROGRAM 'echo 1'}, 1 ],
  [ 'SET ROLE unmapped', '' ],
  [ 'SET TRANSACTION READ ONLY; TABLE ledger.sale', '' ],
  [ 'SET TRANSACTION READ ONLY; TABLE other.sale; TABLE ledger.sale', '' ],
  [ insert(1) . '; SET TRANSACTION READ ONLY; TABLE ledger.sale', 1 ],
  [ block(caught('SET TRANSACTION READ ONLY; PERFORM FROM ledger.sale') . insert(2) . ';'), 2 ],
  [ block(caught(insert(-1))), '' ],
  [ block(caught(insert(-1)) . caught(insert(2)) . caught(insert(-3)) . insert(4) . ';'), '2,4' ],
  [ block(caught(caught(insert(1)) . 'PERFORM 1 / 0') . caught(insert(2))), 2 ],
  [ block(caught(insert(1) . '; PERFORM 1 / 0') . caught(insert(2) . '; PERFORM 1 / 0')), '' ];

my $commit_tick = sub { sql($ledger, "SELECT zk_fence_once('$job', '@{[ tick(2) ]}', 1)") };
is(attempt($_, $commit_tick), '40001 |t', "a former holder commits the tick first: $_") foreach
  'CALL gate(); ' . insert(1),
  block('CALL gate();' . caught(insert(1)) . caught(insert(2)));

my $overtake = sub { sql($ledger, "SELECT zk_fence_reset('$job', 1000000000000000)") };
is(attempt(block('CALL gate();' . caught(insert(1))), $overtake), 'ZK002 |f',
	'an error in taking the tick fails the attempt, although the command has caught it');

my $refuse_once = sub {
	sql($ledger, 'ALTER VIEW zk_fence_remote RENAME TO hidden');
	$gate->query('SELECT pg_advisory_lock(2), pg_advisory_unlock(1)');
	$node->poll_query_until('postgres', 'SELECT count(*) = 1 FROM pg_locks WHERE objid = 2 AND NOT granted')
	  or die 'the command does not go on';
	sql($ledger, 'ALTER VIEW hidden RENAME TO zk_fence_remote');
	$gate->query('SELECT pg_advisory_unlock(2)');
};
is(attempt(block('CALL gate();' . caught(insert(1)) . 'PERFORM pg_advisory_xact_lock(2);'), $refuse_once), '42P01 |f',
	'also if the tick could be taken afterwards');

my $end_connection = sub {
	sql($ledger, q{SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name = 'postgres_fdw'});
};
like(attempt(block(caught(insert(1) . '; CALL gate(); ' . insert(2)) . caught(insert(3)) . caught(insert(4))), $end_connection),
	qr/^(?:08\w+|55000) \|f$/, "the loss of the connection in the tick's savepoint fails the attempt");
like(attempt(block(caught(insert(1)) . 'CALL gate();' . caught(insert(2)) . caught(insert(3)) . caught(insert(4))), $end_connection),
	qr/^(?:08\w+|55000) \|f$/, 'so does a later one');

$_->quit foreach $caller, $gate;
$_->stop foreach $node, $ledger;
done_testing();
