# ZkBatchLogs - read from the servers' logs what a batch has done in a race of ZkBatchRaces.
#
# The log also has the work that was rolled back. The trigger of a race logs its own runs. A *sampler* is a session
# that logs the age of each transaction that has locked or written a row.
#
# Copyright (c) 2026, zklock developers

package ZkBatchLogs;

use strict;
use warnings;

use Exporter 'import';
use List::Util qw(max sum0);
use PostgreSQL::Test::Utils qw(slurp_file);
use ZkTest;

our @EXPORT_OK = qw(log_settings start_sampler log_offsets read_logs);

# Returns the lines for postgresql.conf.
sub log_settings
{
	return "log_line_prefix = '%m [%p] %u '\nlog_error_verbosity = terse\nlog_min_error_statement = panic\n";
}

# Returns the session of a new sampler. It looks ten times a second, until the server stops.
sub start_sampler
{
	my ($server) = @_;
	my $session = ZkTest::Session->new($server);
	$session->send(<<'END');
DO $$
DECLARE
	holder record;
BEGIN
	LOOP
		FOR holder IN SELECT usename, datname, extract(epoch FROM clock_timestamp() - xact_start) AS seconds
			FROM pg_stat_activity
			WHERE backend_xid IS NOT NULL AND usename <> session_user
		LOOP
			RAISE LOG '% has held rows in % for % s', holder.usename, holder.datname, holder.seconds;
		END LOOP;
		COMMIT;
		PERFORM pg_sleep(0.1);
	END LOOP;
END $$
END
	return $session;
}

# Returns the present ends of the logs of these servers.
sub log_offsets { my (@servers) = @_; return { map { ($_->logfile => -s $_->logfile) } @servers }; }

# read_logs($offsets, $role, $database): takes the batch's role, and the database of its source. Returns:
#
#	logged		the number of the role's errors since these offsets
#	runs		the most runs of the trigger for one row
#	slow_runs	the number of runs that have failed, or have outlasted the short wait
#	held		the most seconds for which a transaction has held rows of the source; 0 without a sampler
sub read_logs
{
	my ($offsets, $role, $database) = @_;
	my $log = join "\n", map { slurp_file($_, $offsets->{$_}) } sort keys %$offsets;
	my @lines = $log =~ /^[^\n\[]*\[\d+\] $role (.*)/mg;
	my %runs;
	$runs{$_}++ foreach map { /^LOG:  the trigger runs for row (\d+)/ } @lines;
	my $quick_runs = grep { /^LOG:  the trigger was quick/ } @lines;
	return (
		logged => scalar(grep { /^ERROR: / } @lines),
		runs => max(0, values %runs),
		slow_runs => sum0(values %runs) - $quick_runs,
		held => max(0, $log =~ /LOG:  $role has held rows in $database for ([\d.]+) s/g));
}

1;
