# ZkBackendInvariant - no row commits after a lock that its writer relies on was available to others.
#
# This check knows none of the rules of ZkBackendModel, so it also notices a hole that the manual and the
# server share. It sees only what a client sees, and counts holds as a program does:
#
# - An acquire that returns a token adds a hold, and a release removes one, whatever it returns.
# - A transaction-level hold ends with its transaction, or with a rollback of its savepoint or block.
# - ZK001 for a lock, or false from zk_lock_is_held, ends all holds of that lock. A call that acquires
#   it again also ends the lost holds of its other locks.
#
# A row relies on the holds that are counted when it is written. It is exposed if others could have had
# one of those locks at any time from its write to the end of its transaction. It must then not commit.
#
# Copyright (c) 2026, zklock developers

package ZkBackendInvariant;

use strict;
use warnings;

use List::Util qw(first);

use ZkBackendSql qw(SEMAPHORE parts_of);

# holds has name, mode, and for a transaction-level hold the depth of its savepoint or block. scopes has the
# open savepoints and blocks. pending has the holds on which each row of the open transaction relies.
sub new
{
	my ($class) = @_;
	return bless { holds => [], scopes => [], pending => {}, exposed => {}, available => {} }, $class;
}

sub forget
{
	my ($self, $condition) = @_;
	@{ $self->{holds} } = grep { !$condition->($_) } @{ $self->{holds} };
	return;
}

# End the scopes from this depth on. Their transaction-level holds pass to the parent, or end too.
sub close_scopes
{
	my ($self, $depth, $keep) = @_;
	splice @{ $self->{scopes} }, $depth - 1;
	$self->forget(sub { ($_[0]{depth} // 0) >= $depth }) unless $keep;
	$_->{depth} = $depth - 1 foreach grep { ($_->{depth} // 0) >= $depth } @{ $self->{holds} };
	return;
}

sub count_report
{
	my ($self, $name) = @_;
	$self->{reported}{$name} = 1 if grep { $_->{name} eq $name } @{ $self->{holds} };
	$self->forget(sub { $_[0]{name} eq $name });
	return;
}

sub count_call
{
	my ($self, $step, $result) = @_;
	my ($kind, $name) = @$step{qw(kind name)};
	if ($kind eq 'acquire' && $result ne '')
	{
		my %names = map { ($_ => 1) } @{ $step->{names} };
		my $recovers = grep { delete $self->{reported}{$_} } keys %names;
		$self->forget(sub { $names{ $_[0]{name} } && $self->is_available($_[0]) }) if $recovers;
		my $depth = $step->{level} eq 'transaction' ? @{ $self->{scopes} } : undef;
		push @{ $self->{holds} }, map { { name => $_, mode => $step->{mode}, depth => $depth } } @{ $step->{names} };
	}
	elsif ($kind eq 'release')
	{
		my @holds = grep { $_->{name} eq $name && !defined $_->{depth} } reverse @{ $self->{holds} };
		my $hold = first { $_->{mode} eq ($step->{mode} // $_->{mode}) } @holds;
		$self->forget(sub { $_[0] == $hold }) if $hold;
	}
	$self->forget(sub { !defined $_[0]{depth} }) if $kind eq 'release_all' || $kind eq 'discard';
	$self->count_report($name) if $kind eq 'is_held' && $result eq 'f';
	return;
}

sub count_result
{
	my ($self, $step, $result) = @_;
	my ($kind, $scopes) = ($step->{kind}, $self->{scopes});
	if ($kind eq 'write')
	{
		$self->{pending}{ $step->{number} } = [ @{ $self->{holds} } ];
		$self->count_call($step->{call}, $result) if $step->{call};
	}
	elsif ($kind eq 'savepoint' || $result eq 'entered') { push @$scopes, $step->{savepoint} // ''; }
	elsif ($kind eq 'block') { $self->close_scopes(scalar @$scopes, $result eq 'left'); }
	elsif ($kind eq 'release_savepoint' || $kind eq 'rollback_to')
	{
		my $depth = first { $scopes->[ $_ - 1 ] eq $step->{savepoint} } reverse 1 .. @$scopes;
		$self->close_scopes($depth, $kind eq 'release_savepoint');
		push @$scopes, $step->{savepoint} if $kind eq 'rollback_to';
	}
	else { $self->count_call($step, $result); }
	return;
}

# Could a client other than the backend have a lock that conflicts with this hold?
sub is_available
{
	my ($self, $hold) = @_;
	my $available = $self->{available}{ $hold->{name} };
	return $available eq 'all' if $hold->{name} eq SEMAPHORE;
	return $available eq 'write' || $available eq 'read' && $hold->{mode} ne 'read';
}

sub expose_rows
{
	my ($self) = @_;
	foreach my $row (keys %{ $self->{pending} })
	{
		my $hold = first { $_->{probed} && $self->is_available($_) } @{ $self->{pending}{$row} };
		$self->{exposed}{$row} //= $hold->{name} if $hold;
	}
	return;
}

# Count the events of a step, which are those of ZkBackendModel. $status is the transaction status after it.
sub count_step
{
	my ($self, $step, $status, @events) = @_;
	my %part = map { ($_->{number} => $_) } parts_of($step);
	foreach my $event (@events)
	{
		if (my ($number, $result) = $event =~ /^(\d+): (.*)/) { $self->count_result($part{$number}, $result); }
		elsif (my ($name) = $event =~ /^ERROR ZK001 (.*)/) { $self->count_report($name); }
		elsif ($event =~ /^FATAL/) { $self->{holds} = []; }
	}

	# The last probe still describes the holds that the step has found.
	$self->expose_rows;
	return if $status ne 'I';
	$self->forget(sub { defined $_[0]{depth} });
	@$self{qw(scopes pending)} = ([], {});
	return;
}

# Record what others have or can get between two steps: for each lock "write", "read" or "none", and
# for the semaphore "all" or "some".
sub count_probe
{
	my ($self, %available) = @_;
	$self->{available} = \%available;
	$_->{probed} = 1 foreach @{ $self->{holds} }, map { @$_ } values %{ $self->{pending} };
	$self->expose_rows;
	return;
}

# Return a sentence for each of these committed rows that is exposed.
sub violations
{
	my ($self, @rows) = @_;
	my $exposed = $self->{exposed};
	return map { "row $_ has committed, although others could have $exposed->{$_}" } grep { $exposed->{$_} } @rows;
}

1;
