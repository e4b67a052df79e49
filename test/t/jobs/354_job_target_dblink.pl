# A job with a target cannot call dblink_exec, whose write would commit without the tick.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(start_ledger link_ledger);
use ZkSchedules qw(job_server schedule_hourly run_due);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);
my $ledger = start_ledger('CREATE TABLE fee (); CREATE TABLE entry (n int)');
link_ledger($node, $ledger);
my $charge = q{dblink_exec('ledger', 'INSERT INTO fee DEFAULT VALUES')};
sql($node, <<"END");
CREATE EXTENSION dblink;
CREATE FUNCTION charge() RETURNS text LANGUAGE plpgsql AS \$\$ BEGIN RETURN $charge; END \$\$;
CREATE FUNCTION charge_later() RETURNS trigger LANGUAGE plpgsql AS \$\$ BEGIN PERFORM $charge; RETURN NULL; END \$\$;
END
my $s = ZkTest::Session->new($node);
my $count = 0;

# Returns the SQLSTATE or the outcome, and the numbers of fees and entries.
sub attempt
{
	my ($command, $mode) = @_;
	$mode //= 'target';
	sql($ledger, 'TRUNCATE fee, entry');
	sql($node, schedule_hourly('job' . ++$count, "mode => '$mode'"));
	my $answer = $s->query(run_due("job$count", "INSERT INTO ledger.entry VALUES (1); $command",
			$mode eq 'target' ? q{target => 'ledger.zk_fence_remote'} : ()));
	my ($outcome) = $answer =~ /(?|ERROR:  (0A000): a job in mode "target" cannot call dblink_exec|^(done)\|)/m;
	return ($outcome // $answer) . ' ' . sql($ledger, 'SELECT (SELECT count(*) FROM fee), count(*) FROM entry');
}

is($s->query('SELECT charge()'), 'INSERT 0 1', 'the session has called the function before');
is(attempt($_), '0A000 0|0', "refused: $_") foreach
  "SELECT $charge",
  "SELECT * FROM $charge",
  'SELECT charge()',
  'DO $$ BEGIN PERFORM charge(); EXCEPTION WHEN OTHERS THEN END $$',
  'DECLARE late CURSOR WITH HOLD FOR SELECT charge()',
  'CREATE TEMP TABLE t (); CREATE CONSTRAINT TRIGGER c AFTER INSERT ON t INITIALLY DEFERRED '
  . 'FOR EACH ROW EXECUTE FUNCTION charge_later(); INSERT INTO t DEFAULT VALUES';

is(attempt($_), 'done 0|1', "allowed: $_") foreach
  "SELECT $charge FROM ledger.entry WHERE n > 1",
  "SELECT CASE WHEN random() > 1 THEN $charge END",
  q{SELECT * FROM dblink('ledger', 'SELECT 1') AS t (n int)};

is($s->query('SELECT charge()'), 'INSERT 0 1', 'the caller can use the function after the job');
is(attempt("SELECT $charge", $_), 'done 1|1', "so can a job in mode $_") foreach 'retry', 'no retry';

$s->quit;
$_->stop foreach $node, $ledger;
done_testing();
