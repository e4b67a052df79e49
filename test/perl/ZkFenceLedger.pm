# ZkFenceLedger - checks the promises of fencing against the statements that have succeeded in one database.
#
# For each resource, no token commits after a higher one, and no tick after the same or a later one, unless a reset
# lies between. An *event* is [ KIND, RESOURCE, VALUE ]:
#
#	present		a call has presented this token
#	write		a row with this token was written; without a value, it has used the presented token
#	tick		this tick was taken; ticks are numbers
#	reset		the mark was set to this token
#	tick_reset	the last tick was set to this one, or to 0
#
# Copyright (c) 2026, zklock developers

package ZkFenceLedger;

use strict;
use warnings;

use List::Util qw(first);

sub new
{
	my ($class) = @_;
	return bless { committed => [], open => {} }, $class;
}

# The open transaction of a client has its events, and for each savepoint the number of events before it.
sub transaction_of { my ($self, $who) = @_; return $self->{open}{$who} //= { events => [], savepoints => [] }; }

# Returns the token that the client's transaction has presented, or 0.
sub presented
{
	my ($self, $who, $resource) = @_;
	my $event = first { $_->[1] eq $resource && $_->[0] =~ /^(?:present|reset)$/ }
	  reverse @{ $self->transaction_of($who)->{events} };
	return $event && $event->[0] eq 'present' ? $event->[2] : 0;
}

sub add
{
	my ($self, $who, @events) = @_;
	foreach my $event (@events)
	{
		my ($kind, $resource, $value) = @$event;
		push @{ $self->transaction_of($who)->{events} }, [ $kind, $resource, $value // $self->presented($who, $resource) ];
	}
	return;
}

# control($who, $command, $level): notes a savepoint, its release or rollback, or the end of the transaction. The
# outermost savepoint has the level 1.
sub control
{
	my ($self, $who, $command, $level) = @_;
	my ($events, $savepoints) = @{ $self->transaction_of($who) }{qw(events savepoints)};
	push @$savepoints, scalar @$events if $command eq 'savepoint';
	splice @$savepoints, $level - 1 if $command eq 'release';
	if ($command eq 'rollback to')
	{
		splice @$events, $savepoints->[ $level - 1 ];
		splice @$savepoints, $level;
	}
	push @{ $self->{committed} }, @$events if $command eq 'commit';
	delete $self->{open}{$who} if $command eq 'commit' || $command eq 'rollback';
	return;
}

# Returns a description of the promise that is broken if the client commits now, or nothing.
sub broken_promise
{
	my ($self, $who) = @_;
	my (%mark, %tick);
	foreach my $event (@{ $self->{committed} }, @{ $self->transaction_of($who)->{events} })
	{
		my ($kind, $resource, $value) = @$event;
		my $newest = $kind =~ /^tick/ ? \$tick{$resource} : \$mark{$resource};
		$$newest //= 0;
		return "a write to $resource has no token" if $kind eq 'write' && $value == 0;
		return "token $value of $resource follows $$newest" if $kind =~ /^(?:present|write)$/ && $value < $$newest;
		return "tick $value of $resource follows $$newest" if $kind eq 'tick' && $value <= $$newest;
		$$newest = $value;
	}
	return;
}

1;
