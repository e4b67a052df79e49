# ZkPooler - PgBouncer for the tests.
#
# Copyright (c) 2026, zklock developers

package ZkPooler;

use strict;
use warnings;

use Carp;
use Exporter 'import';
use ZkProcess qw(start_kept read_file);
use ZkTest qw(poll_until);

our @EXPORT_OK = qw(has_pgbouncer start_pgbouncer);

my ($program) = grep { -x } map { "$_/pgbouncer" } split(/:/, $ENV{PATH}), '/usr/sbin';
my @pids;

sub has_pgbouncer { return defined $program; }

# Start PgBouncer with pgbouncer.ini of this directory, and wait for its socket there. It runs until the test ends.
sub start_pgbouncer
{
	my ($directory, $port) = @_;
	push @pids, start_kept($directory, "$directory/out", $program, "$directory/pgbouncer.ini");
	poll_until(sub { -S "$directory/.s.PGSQL.$port" })
	  // croak 'pgbouncer does not start: ' . read_file("$directory/out");
	return;
}

END
{
	local $? = 0;
	kill 'KILL', @pids;
	waitpid $_, 0 foreach @pids;
}

1;
