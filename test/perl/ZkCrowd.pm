# ZkCrowd - runs programs of ZkCrowdPrograms on many connections, and reports to a ZkCrowdLedger.
#
# One loop serves all connections and timers, so the ledger sees the events in one order.
#
# Copyright (c) 2026, zklock developers

package ZkCrowd;

use strict;
use warnings;

use IO::Select;
use List::Util qw(any max min);
use PostgreSQL::Test::Utils ();
use Time::HiRes qw(time);
use ZkWire;

sub new
{
	my ($class, $ledger) = @_;
	return bless { ledger => $ledger, clients => [], timers => [], outcomes => {}, unsure_ticks => {} }, $class;
}

# Connect to a server, and return the client. Its field "pid" is the backend's.
sub add_client
{
	my ($self, $node) = @_;
	my $wire = ZkWire->new($node);
	my $pid = $wire->query('SELECT pg_backend_pid()')->{rows}[0];
	my $client = { wire => $wire, pid => $pid, name => $node->name . "/$pid", programs => [] };
	push @{ $self->{clients} }, $client;
	return $client;
}

# Call a function from the loop, after that many seconds.
sub after
{
	my ($self, $seconds, $function) = @_;
	my $timers = $self->{timers};
	@$timers = sort { $a->[0] <=> $b->[0] } @$timers, [ time + $seconds, $function ];
	return;
}

# Let an idle client run these programs, one after the other.
sub start
{
	my ($self, $client, @programs) = @_;
	$client->{programs} = \@programs;
	return $self->send_step($client);
}

sub send_step
{
	my ($self, $client) = @_;
	my $programs = $client->{programs};
	shift @$programs unless @{ $programs->[0] };
	return unless @$programs;

	my $step = $client->{step} = shift @{ $programs->[0] };
	$self->{ledger}->released($client->{name}, $step->{releases}) if $step->{releases};
	$client->{wire}->put('Q', "$step->{sql}\0");
	$client->{wire}->transmit;
	return unless defined $step->{cancel};
	return $self->after($step->{cancel}, sub { kill 'INT', $client->{pid} if ($client->{step} // 0) == $step });
}

sub note_grants
{
	my ($self, $client, $step, @tokens) = @_;
	my $ledger = $self->{ledger};
	foreach my $name (@{ $step->{names} })
	{
		$ledger->granted(client => $client->{name}, name => $name, token => shift(@tokens) // 0, %$step{qw(mode permits)});
		$ledger->claimed($name, $step->{tick}) if $step->{tick};
	}
	$self->{outcomes}{ $step->{kind} }++ if $step->{kind};
	return;
}

# Skip to the end of the program. A claim with an error may have been recorded.
sub note_failure
{
	my ($self, $client, $step, $failure, $answer) = @_;
	if (!$step->{tolerates} || $failure !~ $step->{tolerates})
	{
		my $reports = join '', values %{ $answer->{reports} };
		$self->{ledger}->add_fault("$client->{name}: $step->{sql}: $failure $reports");
	}
	$self->{unsure_ticks}{ $step->{names}[0] }{ $step->{tick} } = 1 if $step->{tick} && $answer->{error};
	$self->{outcomes}{$failure}++;

	my $steps = $client->{programs}[0];
	splice @$steps, 0, -1;
	unshift @$steps, { sql => 'ROLLBACK' } if ($answer->{status} // 'I') ne 'I';
	return;
}

sub take_answer
{
	my ($self, $client, $answer) = @_;
	my $step = delete $client->{step};
	my $value = $answer->{rows}[0];
	my $failure = $answer->{error};
	$failure //= 'disconnected' if $answer->{ended};
	$failure //= 'lost' if any { $_ eq 'ZK001' } @{ $answer->{notices} };
	$failure //= 'null' if $step->{names} && !defined $value;
	$failure //= 'false' if ($value // '') eq 'f';

	$self->note_failure($client, $step, $failure, $answer) if $failure;
	$self->note_grants($client, $step, $value =~ /\d+/g) if !$failure && $step->{names};
	return $self->after($failure ? 0 : $step->{pause} // 0, sub { $self->send_step($client) });
}

# A NOTICE can come long before the result, so the loop waits for ReadyForQuery.
sub read_from
{
	my ($self, $client) = @_;
	my $wire = $client->{wire};
	my $length = sysread $wire->{socket}, $wire->{in}, 65536, length $wire->{in};
	return if $length && $wire->{in} !~ /Z\x00\x00\x00\x05[ITE]\z/;
	return $self->take_answer($client, $wire->answer('Z'));
}

# Run until all programs and timers have ended, or the ledger has a fault.
sub run
{
	my ($self) = @_;
	my ($ledger, $timers) = @$self{qw(ledger timers)};
	my $deadline = time + $PostgreSQL::Test::Utils::timeout_default;
	while (!$ledger->faults)
	{
		shift(@$timers)->[1]->() while @$timers && $timers->[0][0] <= time;
		my @waiting = grep { $_->{step} } @{ $self->{clients} };
		last unless @waiting || @$timers;

		my $select = IO::Select->new(map { [ $_->{wire}{socket}, $_ ] } @waiting);
		my $seconds = @$timers ? max(0, min(1, $timers->[0][0] - time)) : 1;
		Time::HiRes::sleep($seconds) unless @waiting;
		$self->read_from($_->[1]) foreach $select->can_read($seconds);
		next if time < $deadline;
		$ledger->add_fault("$_->{name}: $_->{step}{sql}: no answer") foreach grep { $_->{step} } @waiting;
	}
	return;
}

# Return how often a kind of program was granted something, or a step has failed with that SQLSTATE or "null".
sub count
{
	my ($self, $outcome) = @_;
	return $self->{outcomes}{$outcome} // 0;
}

sub may_have_claimed
{
	my ($self, $job, $tick) = @_;
	return $self->{ledger}->is_claimed($job, $tick) || $self->{unsure_ticks}{$job}{$tick};
}

1;
