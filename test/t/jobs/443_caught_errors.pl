# A tick whose command has caught a fencing error is done, and says that work may be missing. A command that has
# recovered, or has caught another error, causes no report.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(start_ledger link_ledger);
use ZkSchedules qw(job_server schedule_hourly run_due job runs);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);
my $ledger = start_ledger(<<'END');
CREATE TABLE entry (n int);
CREATE TRIGGER guard BEFORE INSERT ON entry EXECUTE FUNCTION zk_fence_guard('entry');
SELECT zk_fence_check('stale', 9000000000000000000);
END
link_ledger($node, $ledger, $_) foreach qw(ledger second down);
sql($node, <<'END');
ALTER SERVER down OPTIONS (SET port '1');
CREATE TABLE log (code text);
CREATE ROLE outsider;
SELECT zk_grant('outsider', 'job');
GRANT USAGE ON SCHEMA ledger TO outsider;
END
my $session = ZkTest::Session->new($node);

sub caught { my ($code) = @_; return "BEGIN $code EXCEPTION WHEN OTHERS THEN INSERT INTO log VALUES (SQLSTATE); END;"; }
sub present { my ($lock, $at) = @_; return "PERFORM zk_fence_present('$at.zk_fence_remote', '$lock');"; }
sub holding { my ($lock, $at) = @_; return "PERFORM zk_xact_lock_acquire('$lock');" . present($lock, $at); }
sub block { my ($code) = @_; return "DO \$\$ BEGIN $code END \$\$"; }

# Checks the reports of a finished attempt. $state is the SQLSTATE that they must name, or '' for no report.
sub reports_are
{
	my ($name, $printed, $state) = @_;
	my $shown = job($node, $name, 'state, failures, last_error') . "\n" . runs($node, $name, 'outcome, error');
	if ($state eq '')
	{
		unlike($printed, qr/ERROR|may be missing/, "$name: no warning");
		return is($shown, "idle|0|\ndone|", "$name: no report");
	}
	my $text = qr/work may be missing, because the command has caught $state: /;
	like($printed, qr/WARNING: .*job "$name" .*$text.*\nHINT: .*RAISE/, "$name: the call warns");
	return like($shown, qr/\Aidle\|0\|a: $text.*\ndone\|$text.*\z/, "$name: last_error and the history report it");
}

my $refused = caught('INSERT INTO ledger.entry VALUES (1);');
my $down = caught(holding('x', 'down'));
my $unheld = caught(present('x', 'ledger'));
my $many = 'FOR n IN 1..1001 LOOP ' . caught(q{PERFORM zk_fence_present('ledger.zk_fence_remote', 'n/' || n);});
foreach my $case (
	[ unreachable => $down, '08001' ],
	[ committed => "$down COMMIT; PERFORM 1; ROLLBACK;", '08001' ],
	[ stale => caught(holding('stale', 'ledger')), 'ZK002' ],
	[ refused => $refused, 'ZK004' ],
	[ refused_last => holding('x', 'ledger') . $refused, 'ZK004' ],
	[ closed_target => caught('SET LOCAL ROLE outsider;' . holding('x', 'ledger')), '42501' ],
	[ null_target => caught(q{PERFORM zk_fence_present(NULL, 'x');}), '22004' ],
	[ long_message => caught(q{RAISE SQLSTATE 'ZK004' USING MESSAGE = repeat(chr(8364), 999);}), 'ZK004' ],
	[ other_target => $down . holding('x', 'second'), '08001' ],
	[ other_resource => $unheld . holding('y', 'ledger'), '55000' ],
	[ first_of_two => $unheld . $down . holding('x', 'ledger'), '08001' ],
	[ too_many => "$many END LOOP;" . holding('n/1', 'ledger'), '55000(?=: lock "n/1")' ],
	[ recovered => $unheld . $unheld . holding('x', 'ledger'), '' ],
	[ self_test => $refused . holding('x', 'ledger'), '' ],
	[ no_function => caught(q{SET LOCAL search_path = '';} . present('x', 'ledger')), '' ],
	[ own_errors => caught('PERFORM 1/0;') . caught('PERFORM FROM missing;'), '' ])
{
	my ($name, $code, $state) = @$case;
	$session->query('DELETE FROM log;' . schedule_hourly($name));
	reports_are($name, $session->query(run_due($name, block($code))), $state);
	cmp_ok(sql($node, 'SELECT count(*) FROM log'), '>', 0, "$name: the handler's row is committed");
}

$session->query(schedule_hourly('once', q{mode => 'no retry'}));
reports_are('once', $session->query(run_due('once', block($down))), '08001');

my $ignored = block('INSERT INTO ledger.entry VALUES (1); EXCEPTION WHEN OTHERS THEN');
$session->query(schedule_hourly('target', q{mode => 'target'}));
reports_are('target', $session->query(run_due('target', $ignored, q{'ledger.zk_fence_remote'})), 'ZK004');

$session->query(schedule_hourly('client') . q{; SELECT zk_job_begin('client');} . block($down));
reports_are('client', $session->query(q{SELECT zk_job_end('client')}), '08001');

$session->query(schedule_hourly($_)) foreach qw(inner outer raised);
my $inner = run_due('inner', block($refused)) =~ s/command/inner/gr;
reports_are('inner', $session->query(run_due('outer', $inner)), 'ZK004');
is(runs($node, 'outer', 'outcome, error'), 'done|', 'the enclosing job has no report');

like($session->query(run_due('raised', block(holding('x', 'down')))), qr/ERROR:  08001/, 'an uncaught error fails');
$session->query(block($down));
unlike($session->query(run_due('raised', 'SELECT')), qr/may be missing/, 'errors before an attempt do not count');
is(runs($node, 'raised', q{outcome, error LIKE '%missing%'}), "done|\nfailed|f", 'nor does the history show them');

$session->quit;
$_->stop foreach $node, $ledger;
done_testing();
