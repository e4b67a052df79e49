# ZkWire - PostgreSQL's protocol by hand, for what no client library sends: an Execute
# with a row limit, messages without a Sync behind them, a function call past SQL.
#
#	my $wire = ZkWire->new($node);
#	$wire->parse('s', 'INSERT INTO t VALUES ($1)');
#	$wire->bind('', 's', 'x');
#	$wire->execute('', 0);
#	my $answer = $wire->sync;
#
# The senders only put into a buffer. sync, flush, query and call send it, wait, and return
# { error => SQLSTATE or undef, message, rows => [ first columns ], notices => [ SQLSTATE ],
# suspended => 0|1, status => I|T|E, ended => 1 when the connection is, lines => [ rows as "psql -At"
# prints them ], reports => { E => text of errors, N => text of notices },
# parameters => the number of ParameterStatus messages }.
#
# With tcp => 1, new() connects to 127.0.0.1.
#
# query_directly() serves sql() of ZkTest. The tests run many thousand single statements, and starting
# psql costs more processor time than the server needs for them.
#
# Copyright (c) 2026, zklock developers

package ZkWire;

use strict;
use warnings;

use Carp;
use Exporter 'import';
use IO::Select;
use IO::Socket::INET;
use IO::Socket::UNIX;
use List::Util qw(any);
use Time::HiRes qw(time sleep);

our @EXPORT_OK = qw(query_directly with_lost_connection);

# psql's exit status if it could not connect, or has lost its connection.
use constant PSQL_BAD_CONNECTION => 2;

# Return the output of a connection that has ended, with an error line added. The server's last message
# says FATAL, if there is one at all. A check that looks for ERROR would take either case for success.
sub with_lost_connection
{
	my ($output) = @_;
	return ($output =~ s/(?<=[^\n])\z/\n/r) . 'ERROR:  08006: the connection has ended';
}

# new($node, %options): database, name (application_name), and timeout (for an answer; 0 is none).
# Dies if the server refuses the connection or asks for a password.
sub new
{
	my ($class, $node, %opt) = @_;
	my $socket = ($opt{tcp} ? IO::Socket::INET->new('127.0.0.1:' . $node->port) : IO::Socket::UNIX->new(Peer => $node->host . '/.s.PGSQL.' . $node->port))
	  or croak "cannot connect: $!";
	my $self = bless { socket => $socket, out => '', in => '', timeout => $opt{timeout} // 60 }, $class;
	my @startup = (user => scalar getpwuid($>), database => $opt{database} // 'postgres', application_name => $opt{name} // 'zkwire');
	$self->put('', pack('N', 3 << 16) . join '', map { "$_\0" } @startup, '');
	my $answer = $self->answer('Z');
	croak $answer->{message} // 'the server closed the connection' if $answer->{ended};
	return $self;
}

sub put
{
	my ($self, $type, $body) = @_;
	$self->{out} .= $type . pack('N', 4 + length $body) . $body;
	return;
}

sub parse { my ($self, $name, $sql) = @_; return $self->put('P', "$name\0$sql\0" . pack 'n', 0); }

sub bind
{
	my ($self, $portal, $statement, @values) = @_;
	return $self->put('B', "$portal\0$statement\0" . pack('nn', 0, scalar @values)
		  . join('', map { pack('N', length $_) . $_ } @values) . pack 'n', 0);
}

sub execute { my ($self, $portal, $rows) = @_; return $self->put('E', "$portal\0" . pack 'N', $rows); }

sub sync { my ($self) = @_; $self->put('S', ''); return $self->answer('Z'); }

# Until as many answers to Execute are here as were asked for, or an error.
sub flush
{
	my ($self, $executes) = @_;
	$self->put('H', '');
	return $self->answer('[CsI]', $executes // 1);
}

sub query { my ($self, $sql) = @_; $self->put('Q', "$sql\0"); return $self->answer('Z'); }

# Call the function with this oid, arguments and result as text.
sub call
{
	my ($self, $oid, @values) = @_;
	$self->put('F', pack('Nnn', $oid, 0, scalar @values)
		  . join('', map { pack('N', length $_) . $_ } @values) . pack 'n', 0);
	return $self->answer('Z');
}

# One statement by parse, bind and execute.
sub extended
{
	my ($self, $sql, @values) = @_;
	$self->parse('', $sql);
	return $self->prepared('', @values);
}

sub prepared
{
	my ($self, $statement, @values) = @_;
	$self->bind('', $statement, @values);
	$self->execute('', 0);
	return $self->sync;
}

# Send the buffer, and do not wait for the answer.
sub transmit
{
	my ($self) = @_;
	local $SIG{PIPE} = 'IGNORE';
	syswrite $self->{socket}, $self->{out} if length $self->{out};
	$self->{out} = '';
	return;
}

# Has the server sent something, or closed the connection, within $timeout seconds?
sub has_input
{
	my ($self, $timeout) = @_;
	return length $self->{in} || scalar(() = IO::Select->new($self->{socket})->can_read($timeout));
}

# Decode values that each follow their length.
sub values_of
{
	my ($bytes) = @_;
	my @values;
	while (length $bytes)
	{
		my $length = unpack 'l>', substr $bytes, 0, 4, '';
		push @values, $length < 0 ? undef : substr $bytes, 0, $length, '';
	}
	return @values;
}

sub answer
{
	my ($self, $last, $count) = @_;
	my %answer = (rows => [], notices => [], lines => [], suspended => 0);
	my $until = time + $self->{timeout};
	my $pattern = qr/^$last$/;

	$self->transmit;
	my $select = IO::Select->new($self->{socket});
	$count //= 1;
	while (1)
	{
		while (length $self->{in} >= 5)
		{
			my ($type, $length) = unpack 'aN', $self->{in};
			last if length $self->{in} < 1 + $length;
			my $body = substr $self->{in}, 5, $length - 4;
			substr($self->{in}, 0, 1 + $length) = '';

			croak 'the server asks for a password' if $type eq 'R' && unpack 'N', $body;
			if ($type eq 'D' || $type eq 'V')
			{
				my @values = values_of($type eq 'D' ? substr($body, 2) : $body);
				push @{ $answer{rows} }, $values[0];
				push @{ $answer{lines} }, join '|', map { $_ // '' } @values if @values;
			}
			elsif ($type eq 'E' || $type eq 'N')
			{
				my %field = map { (substr($_, 0, 1) => substr $_, 1) } split /\0/, $body;
				my %label = (M => $field{S}, D => 'DETAIL', H => 'HINT', W => 'CONTEXT');
				$answer{reports}{$type} .= "$label{$_}:  $field{$_}\n" foreach grep { defined $field{$_} } qw(M D H W);
				if ($type eq 'N') { push @{ $answer{notices} }, $field{C}; }
				else { @answer{qw(error message)} = @field{qw(C M)}; }
			}
			elsif ($type eq 'S') { $answer{parameters}++; }
			elsif ($type eq 's') { $answer{suspended} = 1; }
			$answer{status} = $body if $type eq 'Z';
			return \%answer if $type =~ $pattern && --$count == 0;
			# without a Sync nothing follows an error
			return \%answer if $type eq 'E' && $last ne 'Z';
		}
		croak 'no answer' if $self->{timeout} && !$select->can_read($until - time);
		next if sysread($self->{socket}, $self->{in}, 65536, length $self->{in}) // $!{EINTR};
		$answer{ended} = 1;
		return \%answer;
	}
}

sub close { my ($self) = @_; close $self->{socket}; return; }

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

# Run a statement in a new connection. Return what safe_psql would, and die if it fails. Return undef
# if nothing was sent, and the caller must use psql. Notices go to the test's log.
sub query_directly
{
	my ($node, $database, $statement) = @_;
	return if needs_psql($statement);
	sleep PAUSE;
	my $wire = do { local $@; eval { ZkWire->new($node, database => $database, name => $ENV{PGAPPNAME} // 'psql', timeout => 0) } } // return;
	my $answer = $wire->query($statement);
	$wire->put('X', '');
	$wire->transmit;
	print "# $answer->{reports}{N}" if $answer->{reports}{N};
	croak 'error running SQL: ' . ($answer->{reports}{E} // "the server closed the connection\n") . "in '$statement'" if $answer->{error} || $answer->{ended};
	return join "\n", @{ $answer->{lines} };
}

1;
