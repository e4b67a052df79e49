# ZkRelay - stands between clients and one PostgreSQL server, and stops at a query that the test chooses.
#
#	my $relay = ZkRelay->new($node->port);
#	$session->send(...);
#	my $held = $relay->forward(sub { $session->answered }, sub { $_[0] =~ /COMMIT/ });
#	$relay->cut($held);
#
# The relay has no process of its own, so data moves only during forward(). Its clients must use the simple
# query protocol without TLS, as dblink can.
#
# Copyright (c) 2026, zklock developers

package ZkRelay;

use strict;
use warnings;

use Carp;
use IO::Select;
use IO::Socket::INET;
use PostgreSQL::Test::Utils ();
use Socket qw(IPPROTO_TCP TCP_NODELAY);
use Time::HiRes qw(time);

# ZkRelay->new($port): a relay to the server at that port of 127.0.0.1.
sub new
{
	my ($class, $port) = @_;
	my $listener = IO::Socket::INET->new(LocalAddr => '127.0.0.1', Listen => 10) or croak "cannot listen: $!";
	return bless { listener => $listener, target => $port, connections => [] }, $class;
}

sub port { my ($self) = @_; return $self->{listener}->sockport; }

sub _accept
{
	my ($self) = @_;
	my $client = $self->{listener}->accept or return;
	my $server = IO::Socket::INET->new("127.0.0.1:$self->{target}") or croak "cannot connect: $!";
	$_->setsockopt(IPPROTO_TCP, TCP_NODELAY, 1) foreach $client, $server;
	push @{ $self->{connections} }, { client => $client, server => $server };
	return;
}

# A failed write needs no handling, because the next read finds the end of that connection.
sub _write
{
	my ($socket, $data) = @_;
	local $SIG{PIPE} = 'IGNORE';
	print $socket $data;
	return;
}

# Passes on what one end of a connection has sent. Returns true if it holds a query instead. A client sends
# its next query only after an answer, so the first data after an answer begins a message.
sub _pass
{
	my ($self, $connection, $end, $stops_at) = @_;
	my $data;
	return $self->cut($connection) if !sysread $connection->{$end}, $data, 1 << 20;
	my $is_query = $end eq 'client' && $connection->{is_answered} && $data =~ /\AQ/;
	$connection->{is_answered} = $end eq 'server';
	if ($is_query && $stops_at && $stops_at->(substr $data, 5))
	{
		$connection->{held} = $data;
		return 1;
	}
	_write($connection->{ $end eq 'client' ? 'server' : 'client' }, $data);
	return;
}

# $relay->forward($is_done, $stops_at): forwards until $is_done returns true. The optional $stops_at gets the
# beginning of each query. If it returns true, the result is that query's connection. Neither end of a held
# connection then hears anything, not even that the other one has closed.
sub forward
{
	my ($self, $is_done, $stops_at) = @_;
	my $limit = time + $PostgreSQL::Test::Utils::timeout_default;
	while (time < $limit)
	{
		my @open = grep { !defined $_->{held} } @{ $self->{connections} };
		my @sockets = ($self->{listener}, map { @$_{qw(client server)} } @open);
		my %is_ready = map { ($_ => 1) } IO::Select->new(@sockets)->can_read(0.01);
		return if !%is_ready && $is_done->();
		$self->_accept if $is_ready{ $self->{listener} };
		foreach my $connection (@open)
		{
			my ($end) = grep { $is_ready{ $connection->{$_} } } qw(client server) or next;
			return $connection if $self->_pass($connection, $end, $stops_at);
		}
	}
	croak 'timed out while forwarding';
}

# $relay->release($connection): lets the held query go on.
sub release
{
	my ($self, $connection) = @_;
	_write($connection->{server}, delete $connection->{held});
	return;
}

# $relay->cut($connection): closes both ends. A held query is lost.
sub cut
{
	my ($self, $connection) = @_;
	close $_ foreach @$connection{qw(client server)};
	$self->{connections} = [ grep { $_ != $connection } @{ $self->{connections} } ];
	return;
}

# $relay->lose_answer($connection): the server runs the held query, and the client never learns its result.
# The query must be short enough to have arrived whole, or the server gets only its beginning.
sub lose_answer
{
	my ($self, $connection) = @_;
	$self->release($connection);
	$connection->{server}->shutdown(1);
	my $answer;
	1 while sysread $connection->{server}, $answer, 1 << 20;
	return $self->cut($connection);
}

1;
