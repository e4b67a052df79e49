# ZkSchedules - helpers for the tests of jobs with a stored schedule.
#
# Copyright (c) 2026, zklock developers

package ZkSchedules;

use strict;
use warnings;

use Exporter 'import';
use POSIX qw(strftime);

use PostgreSQL::Test::Utils ();
use Test::More ();
use ZkTest;
use ZkWire qw(with_lost_connection);

our @EXPORT_OK = qw(job_server tick schedule_hourly run_due job job_becomes answer record_path runs history_path);

# job_server($name, $zk, %options): a server that shows times in UTC, with a long session.
# Its procedure gate() waits while another connection holds advisory lock 1.
sub job_server
{
	my ($name, $zk, %options) = @_;
	my $node = zk_server($name, $zk, %options, conf => "timezone = UTC\nzklock.session_timeout = 40s\n" . ($options{conf} // ''));
	sql($node, 'CREATE PROCEDURE gate() LANGUAGE sql AS $$ SELECT pg_advisory_xact_lock_shared(1) $$');
	return $node;
}

# Tick $n of the hourly schedule. Ticks 0, 1 and 2 are due, and tick 3 comes 30 minutes after the test began.
sub tick { my ($n) = @_; return strftime('%F %T+00', gmtime($^T - 150 * 60 + $n * 3600)); }

# schedule_hourly($name, @named_arguments): the statement that stores that schedule.
sub schedule_hourly
{
	my ($name, @more) = @_;
	return 'SELECT zk_job_schedule(' . join(', ', "'$name'", "'1 hour'", "first_at => '" . tick(0) . "'", @more) . ')';
}

sub run_due
{
	my ($name, $command, @more) = @_;
	return 'CALL zk_job_run_due(' . join(', ', "'$name'", "\$command\$$command\$command\$", @more) . ')';
}

# The messages and then the result of a statement in a new connection.
sub answer
{
	my ($node, $statement) = @_;
	my ($status, $stdout, $stderr) = $node->psql('postgres', $statement, on_error_stop => 0, extra_params => [qw(-v VERBOSITY=verbose)]);
	$stderr = with_lost_connection($stderr) if $status == ZkWire::PSQL_BAD_CONNECTION;
	return join "\n", grep { $_ ne '' } $stderr, $stdout;
}

# job($node, $name, $columns): those columns of the job's row in zk_jobs.
sub job
{
	my ($node, $name, $columns) = @_;
	return sql($node, "SELECT $columns FROM zk_jobs WHERE name = '$name'");
}

sub job_becomes
{
	my ($node, $name, $columns, $expected) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	my $got;
	poll_until(sub { ($got = job($node, $name, $columns)) eq $expected }, $PostgreSQL::Test::Utils::timeout_default);
	return Test::More::is($got, $expected, "$name: $columns");
}

sub record_path { my ($name) = @_; return ROOT . "/.zklock/jobs/$name"; }

# runs($node, $name, $columns): those columns of zk_job_runs, the newest attempt first.
sub runs
{
	my ($node, $name, $columns) = @_;
	return sql($node, "SELECT $columns FROM zk_job_runs('$name')");
}

# history_path($kind, $name): the note of the kind "done" or "fail".
sub history_path { my ($kind, $name) = @_; return ROOT . "/.zklock-$kind/$name"; }

1;
