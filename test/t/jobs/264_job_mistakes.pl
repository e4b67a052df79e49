# Schedules and resets that are valid, but are not what the caller meant.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => q{timezone = 'America/New_York'});
my $session = ZkTest::Session->new($node);
my $jobs = 0;

sub call { my ($schedule) = @_; return "CALL zk_job_run('job/" . ++$jobs . "', 'SELECT 1', $schedule)"; }
sub run { my ($schedule) = @_; return $session->query(call($schedule)); }

my $moving = qr/ERROR:  22023: first_at must not be the current time/;
like(run("'1 day', $_, 'Asia/Tokyo'"), $moving, "first_at => $_")
  foreach 'now()::timestamp', q{'now'}, 'localtimestamp', 'localtimestamp(0)', 'clock_timestamp()::timestamp', 'statement_timestamp()::timestamp(0)',
  q{now() AT TIME ZONE 'UTC'}, q{now() AT TIME ZONE 'Asia/Kolkata'}, q{date_trunc('second', localtimestamp)};
like($session->query("DO \$\$ DECLARE o text; t timestamptz; start timestamp := $_; BEGIN " . call(q{'1 day', start, 'Asia/Tokyo', outcome => o, tick => t}) . '; END $$'),
	$moving, "a variable with $_")
  foreach 'now()', q{now() AT TIME ZONE 'Asia/Tokyo'}, q{statement_timestamp() AT TIME ZONE 'UTC'};
like(run("'1 day', $_, 'Asia/Tokyo'"), qr/\Adone/, "first_at => $_ is accepted")
  foreach q{'2020-01-01 02:00:00.123456'}, q{date_trunc('day', now() AT TIME ZONE 'Asia/Tokyo')}, 'current_date - 1';

like(run($_), qr/ERROR:  22023: every must be an interval, not the cron expression/, "a cron expression: $_")
  foreach q{'*/5 * * * *', '2020-01-01', 'UTC'}, q{interval '30 * * * *', '2020-01-01', 'UTC'},
  q{time_zone => 'UTC', first_at => '2020-01-01', every => $$*/5 * * * *$$::interval};
like($session->query('/* comment */ ' . call(q{'*/5 * * * *', '2020-01-01', 'UTC'})), qr/ERROR:  22023/, 'after a comment');
like($session->query('DO $$ DECLARE o text; t timestamptz; BEGIN ' . call(q{'*/5 * * * *', '2020-01-01', 'UTC', outcome => o, tick => t}) . '; END $$'),
	qr/ERROR:  22023/, 'in PL/pgSQL');
sql($node, <<'END');
CREATE FUNCTION zone_after(command text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN EXECUTE command; RETURN 'UTC'; EXCEPTION WHEN undefined_object THEN RETURN 'UTC'; END $$
END
like(run("'*/5 * * * *', '2020-01-01', zone_after('$_')"), qr/ERROR:  22023: every must be/, "after an argument that runs $_")
  foreach 'RESET work_mem', 'RESET missing';
like(run("$_, '2020-01-01', 'UTC'"), qr/\Adone/, "every => $_ is accepted") foreach q{/* * */ '5 min'}, q{5 * interval '1 min'}, q{'@ 1 day'};

like(run("'1 day', $_"), qr/WARNING:  01000: the time zone in first_at .* is ignored.*^done/ms, "a contradicting zone: $_")
  foreach q{'2020-01-01T02:00:00Z', 'Asia/Tokyo'}, q{'2020-07-01 02:00+01', 'Europe/Berlin'}, q{timestamp '2020-01-01 02:00 America/New_York', 'UTC'},
  q{time_zone => 'UTC', first_at => '2020-01-01 02:00 CET'};
like(run("'1 day', $_"), qr/\Adone/, "no contradiction: $_")
  foreach q{'2020-01-01T02:00:00Z', 'UTC'}, q{'2020-07-01 02:00+02', 'Europe/Berlin'}, q{'2020-03-29 02:30', 'Europe/Berlin'},
  q{'2020-10-25 02:30', 'Europe/Berlin'}, q{'yesterday', 'Pacific/Kiritimati'}, q{timestamptz '2020-01-01 02:00Z' AT TIME ZONE 'Asia/Tokyo', 'Asia/Tokyo'};
is($session->query('SHOW timezone'), 'America/New_York', "the session's zone is unchanged");

foreach my $reset (qw(zk_tick_reset zk_fence_once_reset))
{
	is($session->query("SELECT $reset('reset')"), '', "$reset: removing no record is silent");
	like($session->query("SELECT $reset('reset', '2020-01-01Z')"), qr/NOTICE: .* which had none\nHINT: .*misspelled.*$reset/, "$reset reports a new record");
	is($session->query("SELECT $reset('reset', '2020-01-02 00:01Z')"), '', "$reset: changing a record is silent");
}
like($session->query(q{CALL zk_job_run('reset', 'SELECT 1', '1 day', '2020-01-01', 'UTC')}), qr/ERROR:  55000: .*HINT: .*first_at.*time zone data.*zk_tick_reset/s,
	'the hint for a tick outside the schedule names each cause');

$session->quit;
$node->stop;
done_testing();
