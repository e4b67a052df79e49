# ZkCrowdPrograms - the random programs of a crowd's clients.
#
# A program is a list of steps. A step has these fields, of which only the first is required:
#
#	sql			the statement, which returns one token for each name, or null
#	names		the locks that it acquires in "mode"; "permits" is the size of a semaphore
#	tick		the tick that it claims of the job with that name
#	releases	the mode that it releases, or "all"
#	tolerates	a pattern for the SQLSTATEs that it may fail with, and for "null"
#	cancel		the seconds after which the statement is canceled
#	pause		the seconds before the next step
#
# After a step has failed, the client goes on with the last one, which releases everything. A program waits
# for names only in their order, so there are no deadlocks.
#
# Copyright (c) 2026, zklock developers

package ZkCrowdPrograms;

use strict;
use warnings;

use Exporter 'import';
use List::Util qw(shuffle);

our @EXPORT_OK = qw(program program_kinds pick);

# A try, a claim and a short timeout fail with ZK003 while the coordinator does not answer.
my $BUSY = qr/null|ZK003/;

sub pick
{
	my @choices = @_;
	return $choices[ rand @choices ];
}

# Return a step that calls FAMILY_acquire. "How" is wait, try, timeout or cancel.
sub request
{
	my ($family, $arguments, $how, %step) = @_;
	my $function = $how eq 'try' ? "${family}_try_acquire" : "${family}_acquire";
	$arguments .= sprintf ", timeout => '%d ms'", 1 + rand 150 if $how eq 'timeout';
	$step{cancel} = rand 0.15 if $how eq 'cancel';
	$step{tolerates} = { try => $BUSY, timeout => qr/55P03|ZK003/, cancel => qr/57014/ }->{$how};
	return { sql => "SELECT $function($arguments)", pause => pick(0, 0.005, 0.01, 0.03), %step };
}

sub one_lock
{
	my ($name, $mode, $how, $family) = @_;
	return request($family // 'zk_lock', "'$name', '$mode'", $how, names => [$name], mode => $mode);
}

sub single
{
	my ($name, $mode, $how) = @_;
	return one_lock($name, $mode, $how);
}

sub in_transaction
{
	my ($name, $mode, $how) = @_;
	return ({ sql => 'BEGIN' }, one_lock($name, $mode, $how, 'zk_xact_lock'), { sql => 'COMMIT', releases => 'all' });
}

# The client takes a lock twice, and must still have it after one release.
sub nested
{
	my ($name, $mode, $how) = @_;
	my $release = { sql => "SELECT zk_lock_release('$name')", pause => 0.02 };
	return (one_lock($name, $mode, $how), one_lock($name, $mode, 'wait'), $release);
}

sub downgrade
{
	my ($name, undef, $how) = @_;
	my $first = pick(qw(write write read));
	my $release = { sql => "SELECT zk_lock_release('$name', '$first')", releases => $first, pause => 0.03 };
	return (one_lock($name, 'write', $how), one_lock($name, 'read', 'wait'), $release);
}

# The client can hold one of the names before the call, which is a downgrade for a reader.
sub several
{
	my ($name, $mode, $how, $round) = @_;
	my @names = shuffle($name, grep { $_ ne $name && rand() < 0.7 } @{ $round->{names} });
	my $list = join ',', @names;
	my $call = request('zk_locks', "'{$list}', '$mode'", $how, names => \@names, mode => $mode);
	return $call if rand() < 0.7;

	my ($held) = $how eq 'try' ? $name : sort @names;
	return (one_lock($held, $mode eq 'read' ? pick(qw(read write)) : $mode, 'wait'), $call);
}

sub semaphore
{
	my (undef, undef, $how, $round) = @_;
	my $permits = pick(1, 3);
	my $name = "$round->{names}[0]-of-$permits";
	my %step = (names => [$name], mode => 'permit', permits => $permits, pause => 0.015 * $permits);
	return request('zk_semaphore', "'$name', $permits", $how, %step);
}

sub claim
{
	my (undef, undef, undef, $round) = @_;
	my ($job, $tick) = (pick(@{ $round->{jobs} }), $round->{number});
	my %claim = (names => [$job], mode => 'exclusive', tick => $tick, tolerates => $BUSY);
	return ({ sql => "SELECT zk_tick_claim('$job', to_timestamp($tick))", %claim },
		{ sql => "SELECT zk_tick_done('$job')", releases => 'all', tolerates => qr/ZK003/ });
}

my %kinds = (
	single => \&single,
	transaction => \&in_transaction,
	nested => \&nested,
	downgrade => \&downgrade,
	several => \&several,
	semaphore => \&semaphore,
	claim => \&claim);

sub program_kinds
{
	my @kinds = sort keys %kinds;
	return @kinds;
}

# Return a program for a round, which has a number, and lists of kinds, names, modes, hows and jobs.
sub program
{
	my ($round) = @_;
	my ($kind, @arguments) = map { pick(@{ $round->{$_} }) } qw(kinds names modes hows);
	my @steps = $kinds{$kind}->(@arguments, $round);
	$_->{kind} = $kind foreach @steps;
	return [ @steps, { sql => 'SELECT zk_lock_release_all()', releases => 'all' } ];
}

1;
