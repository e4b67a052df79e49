# The calendar agrees with croniter on 10,000 seeded random schedules.
#
# Either coordinator will do.

use strict;
use warnings;

use IPC::Run ();
use PostgreSQL::Test::Cluster;
use Test::More;
use ZkTest;

plan skip_all => 'needs the package python3-croniter'
  unless -x '/usr/bin/python3' && IPC::Run::run([ '/usr/bin/python3', '-c', 'import croniter' ], '>&', \my $unused);

my $count = 10_000;
IPC::Run::run([ qw(/usr/bin/python3 -B test/interop/cron_reference.py), $ENV{ZKLOCK_CRON_SEED} // 1, $count ], '>', \my $cases)
  or die 'cron_reference.py failed';

my $node = PostgreSQL::Test::Cluster->new('a');
$node->init;
$node->start;
sql($node, <<"END");
CREATE EXTENSION zklock;
CREATE TABLE reference (schedule text, zone text, after bigint, ticks bigint[]);
COPY reference FROM STDIN;
$cases\\.
END
is(sql($node, 'SELECT count(*) FROM reference'), $count, 'croniter has computed all schedules');
is(sql($node, <<'END'), '', 'the next five ticks of each are the same');
SELECT * FROM reference,
	LATERAL (SELECT ARRAY(SELECT extract(epoch FROM t)::bigint FROM zk_schedule_ticks(schedule, zone, to_timestamp(after), 5) t)) z (ours)
WHERE ours <> ticks LIMIT 40
END

$node->stop;
done_testing();
