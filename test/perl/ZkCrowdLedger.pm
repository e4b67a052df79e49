# ZkCrowdLedger - records what the clients of a crowd hold, and finds what must not happen.
#
# The caller reports a grant after it has read the answer, and a release before it sends the statement. So a
# client holds a lock for longer than the ledger says, and each conflict in the ledger is a real one.
#
# Copyright (c) 2026, zklock developers

package ZkCrowdLedger;

use strict;
use warnings;

use List::Util qw(max);

sub new
{
	my ($class) = @_;
	return bless { holds => [], newest => {}, claims => {}, faults => [] }, $class;
}

sub add_fault
{
	my ($self, $text) = @_;
	push @{ $self->{faults} }, $text;
	return;
}

sub faults
{
	my ($self) = @_;
	return @{ $self->{faults} };
}

sub conflicts
{
	my ($mode, $other) = @_;
	return $mode ne 'read' || $other ne 'read';
}

# A token must exceed that of each earlier holder in a conflicting mode.
sub check_token
{
	my ($self, $hold) = @_;
	my ($name, $mode, $token) = @$hold{qw(name mode token)};
	my $newest = $self->{newest}{$name} //= {};
	my $floor = max(0, map { $newest->{$_} } grep { conflicts($mode, $_) } keys %$newest);
	$self->add_fault("$name: token $token in mode $mode follows $floor") if $token <= $floor;
	$newest->{$mode} = max($token, $newest->{$mode} // 0);
	return;
}

# A hold has a client, a name, a mode and a token. That of a semaphore also has the number of permits.
sub granted
{
	my ($self, %hold) = @_;
	my @holds = grep { $_->{name} eq $hold{name} } @{ $self->{holds} };
	my @own = grep { $_->{client} eq $hold{client} } @holds;
	my @rivals = grep { $_->{client} ne $hold{client} && conflicts($hold{mode}, $_->{mode}) } @holds;
	if (@rivals >= ($hold{permits} // 1))
	{
		my @holders = map { "$_->{client} ($_->{mode}, token $_->{token})" } @rivals, \%hold;
		$self->add_fault("$hold{name}: held by " . join ' and ', @holders);
	}
	if (@own && $own[0]{token} != $hold{token})
	{
		$self->add_fault("$hold{name}: the token of $hold{client} changes from $own[0]{token} to $hold{token}");
	}
	$self->check_token(\%hold) unless @own || $hold{permits};
	push @{ $self->{holds} }, \%hold;
	return;
}

# The client releases its holds in that mode, or "all".
sub released
{
	my ($self, $client, $mode) = @_;
	my $holds = $self->{holds};
	@$holds = grep { $_->{client} ne $client || ($mode ne 'all' && $_->{mode} ne $mode) } @$holds;
	return;
}

sub claimed
{
	my ($self, $job, $tick) = @_;
	$self->add_fault("$job: tick $tick is claimed twice") if $self->{claims}{$job}{$tick}++;
	return;
}

sub is_claimed
{
	my ($self, $job, $tick) = @_;
	return $self->{claims}{$job}{$tick};
}

1;
