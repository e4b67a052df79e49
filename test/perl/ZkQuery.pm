# ZkQuery - run one statement in a new connection without starting psql.
#
# The tests run many thousand single statements, and starting psql costs more processor time than the
# server needs for them. query_directly() uses the simple query protocol, as psql does, and returns what
# safe_psql would. It declines wherever psql could do something else. Tests call it through sql() of ZkTest.
#
# Copyright (c) 2026, zklock developers

package ZkQuery;

use strict;
use warnings;

use Carp;
use Exporter 'import';
use IO::Socket::UNIX;
use List::Util qw(any);
use Time::HiRes qw(sleep);

our @EXPORT_OK = qw(query_directly);

# The seconds that psql takes to start. The pause keeps a loop of queries from using a whole processor.
use constant PAUSE => 0.01;

# The variables with the prefix PG that are passed on, overridden, or unknown to libpq.
my $harmless_variable = qr/^PG(?:APPNAME|DATABASE|HOST|PORT|CONFIG|_\w+)$/;

# Return whether psql would do more than send the text: split it, run its own commands, replace a
# variable, copy data, or take options from the environment.
sub needs_psql
{
	my ($statement) = @_;
	return $statement =~ /;\s*\S|\\|(?<!:):['"{]?[A-Z]/ || $statement =~ /\b(?:COPY|LISTEN)\b/i || utf8::is_utf8($statement)
	  || any { /^PG/ && $_ !~ $harmless_variable } keys %ENV;
}

# Send a message. The startup message has the type ''.
sub put
{
	my ($socket, $type, $body) = @_;
	print {$socket} $type . pack('N', 4 + length $body) . $body;
	return;
}

# Return the type and the body of the next message, or nothing if the server has closed the connection.
sub get
{
	my ($socket) = @_;
	(read($socket, my $head, 5) // 0) == 5 or return;
	my ($type, $length) = unpack 'aN', $head;
	(read($socket, my $body, $length - 4) // 0) == $length - 4 or return;
	return ($type, $body);
}

# Return a connection, or nothing if the server refuses it or asks for a password.
sub open_connection
{
	my ($node, $database) = @_;
	my $socket = IO::Socket::UNIX->new(Peer => $node->host . '/.s.PGSQL.' . $node->port) or return;
	my @options = (user => scalar getpwuid($>), database => $database, application_name => $ENV{PGAPPNAME} // 'psql');
	put($socket, '', pack('N', 3 << 16) . join('', map { "$_\0" } @options, ''));
	while (my ($type, $body) = get($socket))
	{
		return $socket if $type eq 'Z';
		last if $type eq 'E' || ($type eq 'R' && unpack('N', $body) != 0);
	}
	return;
}

# Return a DataRow as "psql -At" prints it.
sub row_text
{
	my ($body) = @_;
	my ($at, @values) = (2);
	foreach (1 .. unpack 'n', $body)
	{
		my $length = unpack 'l>', substr $body, $at, 4;
		$length = 0 if $length < 0;
		push @values, substr $body, $at + 4, $length;
		$at += 4 + $length;
	}
	return @values ? join('|', @values) : ();
}

# Return an error or a notice as text.
sub report_text
{
	my ($body) = @_;
	my %field = map { unpack 'aa*', $_ } split /\0/, $body;
	my %label = (D => 'DETAIL', H => 'HINT', W => 'CONTEXT');
	return join '', "$field{S}:  $field{M}\n", map { "$label{$_}:  $field{$_}\n" } grep { defined $field{$_} } qw(D H W);
}

# Return the rows of a statement, and die if it fails. Return undef if nothing was sent, and the caller
# must use psql. Notices go to the test's log.
sub query_directly
{
	my ($node, $database, $statement) = @_;
	return if needs_psql($statement);
	local $SIG{PIPE} = 'IGNORE';
	sleep PAUSE;
	my $socket = open_connection($node, $database) // return;
	my ($error, $is_complete, @rows);
	put($socket, 'Q', "$statement\0");
	while (!$is_complete && (my ($type, $body) = get($socket)))
	{
		push @rows, row_text($body) if $type eq 'D';
		print '# ', report_text($body) if $type eq 'N';
		$error //= report_text($body) if $type eq 'E';
		$is_complete = $type eq 'Z';
	}
	put($socket, 'X', '');
	close $socket;
	croak 'error running SQL: ' . ($error // "the server closed the connection\n") . "in '$statement'" if $error || !$is_complete;
	return join "\n", @rows;
}

1;
