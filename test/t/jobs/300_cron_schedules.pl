# zk_schedule_ticks: known ticks of cron expressions and intervals, clock changes, and invalid input.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Cluster;
use Test::More;
use ZkSchedules qw(answer);
use ZkTest;

my $node = PostgreSQL::Test::Cluster->new('a');
$node->init;
$node->append_conf('postgresql.conf', 'timezone = UTC');
$node->start;
sql($node, 'CREATE EXTENSION zklock');
my $session = ZkTest::Session->new($node);

# The lines at the end have a schedule, a zone, an instant and the next three ticks, in UTC.
foreach my $line (split /\n/, known_ticks())
{
	my ($schedule, $zone, $after, $ticks) = split /\|/, $line;
	is($session->query(qq{SELECT string_agg(regexp_replace(to_char(t, 'YYYY-MM-DD"T"HH24:MI:SS'), ':00\$', ''), ' ')
		FROM zk_schedule_ticks('$schedule', '$zone', '$after', 3) t}), $ticks, "$schedule in $zone after $after");
}

my @refused = (
	'0 22-2 * * *', '0 0 * * fri-mon', '0 0 ? * 2', '? 0 1 * *', '0 0 * * 5L', '0 0 15W * *',
	'0 0 * * $', '0 0 * * mon#0', '0 0 1 * mon#1', '0 0 * * mon#1,fri', '0 0 2 * * * 2027', '0 2 * *',
	'60 * * * *', '0 24 * * *', '0 0 32 * *', '0 0 1 13 *', '*/0 * * * *', '*/90 * * * *',
	'0, * * * *', '0;30 * * * *', '0 0 31 4,6 *', '@reboot', '0 seconds', '30',
	'1 day 1 hour', '1.5 hours',
	'', '0 0 * * 1/2', '0 0 1,L * *', '0 0 30 2 *', '9000 months', '0' x 121 . ' * * * *');
like($session->query("SELECT zk_schedule_ticks('$_', 'UTC', now(), 1)"), qr/ERROR:  22023: /, "'$_' is refused") foreach @refused;
like($session->query(q{SELECT zk_schedule_ticks('@every 5m', 'UTC', now(), 1)}), qr/HINT:  Write it as in '5 minutes'/, 'a refusal shows the right form');
is($session->query(q{SELECT array(SELECT zk_schedule_ticks('0/20 */24 L June ?', 'GMT', now(), 9)) = array(SELECT zk_schedule_ticks('0,20,40 0 30 6 *', 'UTC', now(), 9))}),
	't', 'the spellings of other schedulers');

like(answer($node, "SELECT zk_schedule_ticks($_->[0])"), $_->[1], $_->[0])
  foreach [ q{'0 0 * 13 *', 'UTC', now(), 1}, qr/22023: invalid month in schedule "0 0 \* 13 \*"\nDETAIL:  A value must be a number from 1 to 12/ ],
  [ q{'* 2 25-31 3 */7', 'Europe/Berlin', now(), 1}, qr/22023: .* has no tick within 50 years/ ],
  [ q{'@daily', 'CET', now(), 1}, qr/22023: invalid time zone/ ], [ q{'@daily', 'UTC', 'infinity', 1}, qr/22023/ ],
  [ q{'@daily', 'UTC', now(), -1}, qr/22023/ ], [ q{NULL, 'UTC', now(), 1}, qr/22004/ ], [ q{'@daily', 'UTC', now(), NULL}, qr/22004/ ],
  [ q{'@daily', 'UTC', now(), 0}, qr/\A\z/ ], [ q{'@daily', 'UTC', '9999-12-30', 5}, qr/\A9999-12-31 00:00:00\+00\z/ ],
  [ q{'0 5 1 11 *', 'Europe/Berlin', '9999-11-01 03:30+00', 5}, qr/\A9999-11-01 04:00:00\+00\z/ ],
  [ q{'@daily', 'UTC', '294276-01-01', 5}, qr/\A\z/ ], [ q{'@daily', 'UTC', '4713-01-01 BC', 1}, qr/\A0001-01-01 00:00:00\+00\z/ ];

# Pasted text works like clean text, or the error names the character.
sub first_tick { my ($schedule, $zone) = @_; return "SELECT zk_schedule_ticks(E'$schedule', E'$zone', '2026-01-01', 1)"; }
$node->safe_psql('postgres', "CREATE DATABASE $_ ENCODING $_ LOCALE 'C' TEMPLATE template0") foreach qw(utf8 latin1);
$node->safe_psql($_, 'CREATE EXTENSION zklock') foreach qw(utf8 latin1);
foreach my $case ((map { [ 'utf8', $_ ] } qw(\u00a0 \u202f \u2007 \u2028 \r\n \t)), [ 'latin1', '\u00a0' ])
{
	my ($database, $blank) = @$case;
	is($node->safe_psql($database, join ';', first_tick(join($blank, '', qw(0 2 * * *), ''), "${blank}Europe/Berlin$blank"), first_tick("1${blank}day", "UTC$blank")),
		"2026-01-01 01:00:00+00\n2026-01-02 00:00:00+00", "$database: $blank is a space in a schedule, and around a zone");
}
foreach my $code (qw(200B FEFF 00AD 2013 001B))
{
	like(($node->psql('utf8', first_tick("0 2\\u$code * * *", 'UTC')))[2], qr/invalid schedule .*Character 4 is U\+$code/s, "a schedule with U+$code");
	like(($node->psql('utf8', first_tick('@daily', "\\u${code}UTC")))[2], qr/invalid time zone .*Character 1 is U\+$code/s, "a zone with U+$code");
}

# PostgreSQL computes both rules for clock changes in its own way.
foreach my $zone (qw(Europe/Berlin Europe/Dublin America/Santiago Australia/Lord_Howe Pacific/Apia Africa/Casablanca Antarctica/Troll))
{
	is($session->query(<<"END"), 't|t', "two years in $zone agree with AT TIME ZONE");
SELECT ARRAY(SELECT t FROM zk_schedule_ticks('15,45 0-3,23 * * *', '$zone', '2011-01-05', 7000) t) =
	ARRAY(SELECT DISTINCT w AT TIME ZONE '$zone' FROM generate_series(timestamp '2011-01-01 00:15', '2013-02-01', '30 min') w
		WHERE extract(hour FROM w) IN (0, 1, 2, 3, 23) AND w AT TIME ZONE '$zone' > '2011-01-05' ORDER BY 1 LIMIT 7000),
	ARRAY(SELECT t FROM zk_schedule_ticks('*/30 0-3,23 * * *', '$zone', '2011-01-05', 7000) t) =
	ARRAY(SELECT t FROM generate_series(timestamptz '2011-01-05 00:30', '2013-02-01', '30 min') t
		WHERE extract(hour FROM t AT TIME ZONE '$zone') IN (0, 1, 2, 3, 23) ORDER BY 1 LIMIT 7000)
END
}

$session->quit;
$node->stop;
done_testing();

sub known_ticks
{
	return <<'END';
* * * * *|UTC|2026-01-01T00:00|2026-01-01T00:01 2026-01-01T00:02 2026-01-01T00:03
0 2 * * *|UTC|2026-01-01T01:59:59|2026-01-01T02:00 2026-01-02T02:00 2026-01-03T02:00
0 2 * * mon-fri|Europe/Berlin|2026-01-01T00:00|2026-01-01T01:00 2026-01-02T01:00 2026-01-05T01:00
0 * * * *|Asia/Kathmandu|2026-01-01T00:00|2026-01-01T00:15 2026-01-01T01:15 2026-01-01T02:15
*/15 * * * *|UTC|2026-01-01T00:00|2026-01-01T00:15 2026-01-01T00:30 2026-01-01T00:45
5-59/15 * * * *|UTC|2026-01-01T00:00|2026-01-01T00:05 2026-01-01T00:20 2026-01-01T00:35
0 1,9-10 * * *|UTC|2026-01-01T00:00|2026-01-01T01:00 2026-01-01T09:00 2026-01-01T10:00
05 08 * * *|UTC|2026-01-01T00:00|2026-01-01T08:05 2026-01-02T08:05 2026-01-03T08:05
 0   2  * * * |UTC|2026-01-01T00:00|2026-01-01T02:00 2026-01-02T02:00 2026-01-03T02:00
0 0 1 */5 *|UTC|2026-01-01T00:00|2026-06-01T00:00 2026-11-01T00:00 2027-01-01T00:00
0 0 * * mon-fri/2|UTC|2026-01-01T00:00|2026-01-02T00:00 2026-01-05T00:00 2026-01-07T00:00
0 0 31 * *|UTC|2026-01-01T00:00|2026-01-31T00:00 2026-03-31T00:00 2026-05-31T00:00
0 0 29 2 *|UTC|2026-01-01T00:00|2028-02-29T00:00 2032-02-29T00:00 2036-02-29T00:00
0 0 13 * fri|UTC|2026-01-08T00:00|2026-01-09T00:00 2026-01-13T00:00 2026-01-16T00:00
0 0 1-7 * mon|UTC|2026-01-06T00:00|2026-01-07T00:00 2026-01-12T00:00 2026-01-19T00:00
0 0 1-31/2 * mon|UTC|2026-01-01T00:00|2026-01-03T00:00 2026-01-05T00:00 2026-01-07T00:00
0 0 1 * */2|UTC|2026-01-01T00:00|2026-02-01T00:00 2026-03-01T00:00 2026-08-01T00:00
0 0 15 * 0-6|UTC|2026-01-01T00:00|2026-01-02T00:00 2026-01-03T00:00 2026-01-04T00:00
0 0 2,*/10 * mon|UTC|2026-01-01T00:00|2026-01-02T00:00 2026-01-05T00:00 2026-01-11T00:00
0 0 * * 0|UTC|2026-01-01T00:00|2026-01-04T00:00 2026-01-11T00:00 2026-01-18T00:00
0 0 * * 7|UTC|2026-01-01T00:00|2026-01-04T00:00 2026-01-11T00:00 2026-01-18T00:00
0 0 * * 0,7|UTC|2026-01-01T00:00|2026-01-04T00:00 2026-01-11T00:00 2026-01-18T00:00
0 0 * * */3|UTC|2026-01-01T00:00|2026-01-03T00:00 2026-01-04T00:00 2026-01-07T00:00
0 0 * * sat-sun|UTC|2026-01-01T00:00|2026-01-03T00:00 2026-01-04T00:00 2026-01-10T00:00
0 0 * * 5-0|UTC|2026-01-01T00:00|2026-01-02T00:00 2026-01-03T00:00 2026-01-04T00:00
0 0 $ 2 *|UTC|2027-01-01T00:00|2027-02-28T00:00 2028-02-29T00:00 2029-02-28T00:00
0 0 $ * mon|UTC|2026-01-25T00:00|2026-01-26T00:00 2026-01-31T00:00 2026-02-02T00:00
30 23 $ * *|Europe/Berlin|2024-03-01T00:00|2024-03-31T21:30 2024-04-30T21:30 2024-05-31T21:30
0 0 * * mon#1|UTC|2026-01-01T00:00|2026-01-05T00:00 2026-02-02T00:00 2026-03-02T00:00
0 0 * * fri#5|UTC|2026-01-01T00:00|2026-01-30T00:00 2026-05-29T00:00 2026-07-31T00:00
0 0 * * 7#2|UTC|2026-01-01T00:00|2026-01-11T00:00 2026-02-08T00:00 2026-03-08T00:00
@yearly|UTC|2026-01-01T00:00|2027-01-01T00:00 2028-01-01T00:00 2029-01-01T00:00
@annually|UTC|2026-01-01T00:00|2027-01-01T00:00 2028-01-01T00:00 2029-01-01T00:00
@weekly|UTC|2026-01-01T00:00|2026-01-04T00:00 2026-01-11T00:00 2026-01-18T00:00
@daily|UTC|2026-01-01T00:00|2026-01-02T00:00 2026-01-03T00:00 2026-01-04T00:00
@hourly|UTC|2026-01-01T00:00|2026-01-01T01:00 2026-01-01T02:00 2026-01-01T03:00
30 2 * * *|Europe/Berlin|2026-03-27T12:00|2026-03-28T01:30 2026-03-29T01:30 2026-03-30T00:30
0 2 * * *|Europe/Berlin|2026-03-27T12:00|2026-03-28T01:00 2026-03-29T01:00 2026-03-30T00:00
0 3 * * *|Europe/Berlin|2026-10-23T12:00|2026-10-24T01:00 2026-10-25T02:00 2026-10-26T02:00
30 2 * * *|Europe/Berlin|2026-10-25T00:45|2026-10-25T01:30 2026-10-26T01:30 2026-10-27T01:30
30 2,3 * * *|Europe/Berlin|2026-03-29T00:00|2026-03-29T01:30 2026-03-30T00:30 2026-03-30T01:30
0 0-23 * * *|Europe/Berlin|2026-10-24T22:30|2026-10-24T23:00 2026-10-25T01:00 2026-10-25T02:00
30 2 * * *|America/New_York|2026-03-07T00:00|2026-03-07T07:30 2026-03-08T07:30 2026-03-09T06:30
@daily|America/Santiago|2026-09-04T12:00|2026-09-05T04:00 2026-09-06T04:00 2026-09-07T03:00
30 23 * * sat|America/Nuuk|2026-03-20T00:00|2026-03-22T01:30 2026-03-29T01:30 2026-04-05T00:30
45 1 * * *|Australia/Lord_Howe|2026-04-03T00:00|2026-04-03T14:45 2026-04-04T15:15 2026-04-05T15:15
0 12 * * *|Pacific/Apia|2011-12-29T00:00|2011-12-29T22:00 2011-12-30T22:00 2011-12-31T22:00
30 * * * *|Europe/Berlin|2026-10-25T00:00|2026-10-25T00:30 2026-10-25T01:30 2026-10-25T02:30
@hourly|Europe/Berlin|2026-10-24T23:30|2026-10-25T00:00 2026-10-25T01:00 2026-10-25T02:00
0 */2 * * *|Europe/Berlin|2026-10-24T23:00|2026-10-25T00:00 2026-10-25T01:00 2026-10-25T03:00
*/30 2 * * *|Europe/Berlin|2026-03-28T12:00|2026-03-30T00:00 2026-03-30T00:30 2026-03-31T00:00
30 seconds|UTC|2026-01-01T00:00|2026-01-01T00:00:30 2026-01-01T00:01 2026-01-01T00:01:30
1 second|UTC|2026-01-01T00:00|2026-01-01T00:00:01 2026-01-01T00:00:02 2026-01-01T00:00:03
90 minutes|UTC|2026-01-01T00:00|2026-01-01T01:30 2026-01-01T03:00 2026-01-01T04:30
24 hours|Europe/Berlin|2026-03-27T12:00|2026-03-27T23:00 2026-03-28T23:00 2026-03-29T23:00
2 weeks|UTC|2026-01-01T00:00|2026-01-10T00:00 2026-01-24T00:00 2026-02-07T00:00
3 months|Europe/Berlin|2026-01-01T00:00|2026-03-31T22:00 2026-06-30T22:00 2026-09-30T22:00
END
}
