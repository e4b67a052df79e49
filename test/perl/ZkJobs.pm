# ZkJobs - a target database for the tests of zk_job_run and zk_fence_present.
#
# Copyright (c) 2026, zklock developers

package ZkJobs;

use strict;
use warnings;

use Exporter 'import';
use POSIX qw(strftime);

use PostgreSQL::Test::Cluster;
use Test::More ();
use ZkTarget qw(start_plain_server install_target);
use ZkTest;

our @EXPORT_OK = qw(start_ledger link_ledger hourly call_job stopped_call wait_for_waiter);

# start_ledger($sql, $conf): a server that has the extension but does not preload it.
# With ZKLOCK_PLAIN_TARGET=1, an ordinary role runs sql/zklock-target.sql there instead.
sub start_ledger
{
	my ($sql, $conf) = @_;
	if ($ENV{ZKLOCK_PLAIN_TARGET})
	{
		my $plain = start_plain_server('ledger', $conf);
		Test::More::note('the target is PostgreSQL ' . $plain->pg_version . ': ' . (install_target($plain) =~ /(zklock-target .*)/)[0]);
		sql($plain, $sql);
		return $plain;
	}
	my $ledger = PostgreSQL::Test::Cluster->new('ledger');
	$ledger->init;
	$ledger->append_conf('postgresql.conf', "max_connections = 60\n" . ($conf // ''));
	$ledger->start;
	sql($ledger, "CREATE EXTENSION zklock; $sql");
	return $ledger;
}

# link_ledger($node, $ledger, $name): imports the ledger's tables through a foreign server into a
# schema. Both are called $name, or "ledger".
sub link_ledger
{
	my ($node, $ledger, $name) = @_;
	my ($host, $port) = ($ledger->host, $ledger->port);
	$name //= 'ledger';
	sql($node, <<"END");
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS postgres_fdw;
CREATE SERVER $name FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '$host', port '$port', dbname 'postgres');
CREATE USER MAPPING FOR CURRENT_USER SERVER $name;
CREATE SCHEMA $name;
IMPORT FOREIGN SCHEMA public FROM SERVER $name INTO $name;
END
	return;
}

# The arguments of an hourly schedule. Its ticks 0, 1 and 2 are due, and tick 3 comes 30 minutes after the test began.
sub hourly { return strftime(q{'1 hour', '%F %T', 'UTC'}, gmtime($^T - 150 * 60)); }

# call_job($name, $command, @named_arguments): the CALL of a job with that schedule.
sub call_job
{
	my ($name, $command, @more) = @_;
	return 'CALL zk_job_run(' . join(', ', "'$name'", "\$command\$$command\$command\$", hourly(), @more) . ')';
}

# A call that has completed a tick reports a later error as a WARNING. Returns the pattern of its code and text.
sub stopped_call { return qr/\w+: job "[^"]*" has completed tick [^,]*, but cannot continue/; }

# Waits until $count backends of the server, or one, wait for a lock of PostgreSQL.
sub wait_for_waiter
{
	my ($node, $count) = @_;
	return $node->poll_query_until('postgres', 'SELECT count(*) = ' . ($count // 1) . ' FROM pg_locks WHERE NOT granted');
}

1;
