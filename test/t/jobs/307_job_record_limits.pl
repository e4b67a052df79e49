# zk_job_run creates job records while there are fewer than 9,000, and zk_job_schedule up to 10,000.
#
# Tier: long.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(call_job);
use ZkSchedules qw(job_server job answer);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);

sub schedule
{
	my ($from, $to) = @_;
	return answer($node, "SELECT count(zk_job_schedule('many/' || i, '\@daily')) FROM generate_series($from, $to) i");
}

is(schedule(1, 8999), 8999, 'many jobs are stored');
like(answer($node, call_job($_, 'SELECT')), qr/^done/, "zk_job_run runs the job $_") foreach qw(with without);
is(job($node, 'with', 'last_caller'), 'a', 'the first gets record 9,000');
is(job($node, 'without', 'name'), '', 'the second gets none');
is(schedule(9001, 10_000), 1000, 'an operator can store 1,000 more');
like(schedule(10_001, 10_001), qr/ERROR:  53400: too many jobs/, 'and no further one');
is(sql($node, q{SELECT zk_job_pause('many/1'), count(*) FROM zk_jobs}), 't|10000', 'all are listed, and can be changed');

$node->stop;
done_testing();
