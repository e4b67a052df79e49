# ZkExtendedSession - a connection with the interface of ZkTest::Session that uses only the
# extended query protocol.
#
#	my $session = ZkExtendedSession->new($node, name => 'job');
#	$session->query('BEGIN; [p:10] SELECT * FROM big');
#	$session->send('[p:0]');
#
# Statements separated by "; " are sent as one pipeline, with one Sync at its end. A statement uses
# the unnamed portal, unless it begins with [PORTAL:ROWS]. Then Execute requests that many rows from
# that portal; 0 means all. Without a statement after it, [PORTAL:ROWS] continues an open portal.
#
# An answer has the first column of each row, and an error in the form that psql prints.
#
# Copyright (c) 2026, zklock developers

package ZkExtendedSession;

use strict;
use warnings;

use PostgreSQL::Test::Utils ();
use Carp;

use ZkWire qw(with_lost_connection);

sub new
{
	my ($class, $node, %opt) = @_;
	my $self = bless { wire => ZkWire->new($node) }, $class;
	$self->{backend} = $self->query("SET application_name = '$opt{name}'; SELECT pg_backend_pid()");
	return $self;
}

sub backend { my ($self) = @_; return $self->{backend}; }

# The transaction status that came with the last answer: I, T or E.
sub status { my ($self) = @_; return $self->{status}; }

sub send    ## no critic (ProhibitBuiltinHomonyms)
{
	my ($self, $statements) = @_;
	my $wire = $self->{wire};
	foreach my $statement (split /; /, $statements)
	{
		my ($portal, $rows, $sql) = $statement =~ /^(?:\[(\w+):(\d+)\] ?)?(.*)$/s;
		$portal //= '';
		if ($sql ne '')
		{
			$wire->parse('', $sql);
			$wire->bind($portal, '');
		}
		$wire->execute($portal, $rows // 0);
	}
	$wire->put('S', '');
	$wire->transmit;
	delete $self->{answer};
	return;
}

# The server sends nothing before the Sync or an error, so the first byte announces the answer.
sub receive
{
	my ($self, $timeout) = @_;
	return 1 if defined $self->{answer};
	return 0 unless $self->{wire}->has_input($timeout);

	my $answer = $self->{wire}->answer('Z');
	my @lines = map { $_ // '' } @{ $answer->{rows} };
	push @lines, ($answer->{ended} ? 'FATAL' : 'ERROR') . ":  $answer->{error}: $answer->{message}" if $answer->{error};
	$self->{status} = $answer->{status};
	$self->{answer} = join "\n", @lines;
	$self->{answer} = with_lost_connection($self->{answer}) if $answer->{ended};
	return 1;
}

sub answered { my ($self) = @_; return $self->receive(0); }

sub wait    ## no critic (ProhibitBuiltinHomonyms)
{
	my ($self, $timeout) = @_;
	return $self->wait($PostgreSQL::Test::Utils::timeout_default) // croak 'no answer' unless defined $timeout;
	return $self->receive($timeout) ? $self->{answer} : undef;
}

sub query
{
	my ($self, $statements) = @_;
	$self->send($statements);
	return $self->wait($PostgreSQL::Test::Utils::timeout_default) // croak "no answer to: $statements";
}

sub kill_client
{
	my ($self) = @_;
	my $wire = delete $self->{wire} or return;
	$wire->close;
	$self->{answer} //= with_lost_connection('');
	return;
}

1;
