# BenchJobs - jobs that have nothing due
#
# Copyright (c) 2026, zklock developers

package BenchJobs;

use strict;
use warnings;

use Exporter qw(import);

our @EXPORT_OK = qw(schedule_idle_jobs idle_call);

# Store $count jobs whose first tick is a year away, and create their procedure.
sub schedule_idle_jobs
{
	my ($server, $count) = @_;
	$server->query(<<"END");
CREATE PROCEDURE bill(tick timestamptz) LANGUAGE sql AS 'SELECT 1';
SELECT count(zk_job_schedule('idle/' || i, '0 2 * * *', 'Europe/Berlin', first_at => date_trunc('day', now()) + interval '1 year'))
FROM generate_series(1, $count) i
END
	return;
}

# The scheduler's call for one of them, as a script for pgbench.
sub idle_call { return "CALL zk_job_run_due('idle/1', 'CALL bill(\$1)');\n"; }

1;
