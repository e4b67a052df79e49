# ZkRun - a zklock-run in the background, with its output in files.
#
#	my $run = ZkRun->start($node, 'name', '--', 'true');
#	is($run->status, 0);
#
# Copyright (c) 2026, zklock developers

package ZkRun;

use strict;
use warnings;

use Carp;
use POSIX qw(WNOHANG);
use PostgreSQL::Test::Utils ();
use ZkProcess qw(poll read_file);
use ZkTest ();

my ($directory, $library);
my $count = 0;

# start($node, [\%options,] @arguments): libpq's environment names the server. The process leads its
# own group. Options: stdin (a file name), env (more variables), and prepare (code that runs before the exec).
sub start
{
	my ($class, $node, @arguments) = @_;
	my %options = ref $arguments[0] ? %{ shift @arguments } : ();
	$directory //= PostgreSQL::Test::Utils::tempdir('run');
	my $files = "$directory/" . ++$count;
	my $pid = fork // croak "fork: $!";
	if ($pid == 0)
	{
		local @ENV{qw(PGHOST PGPORT PGDATABASE)} = ($node->host, $node->port, 'postgres');
		local @SIG{qw(HUP INT QUIT PIPE TTIN TTOU TSTP)} = ('DEFAULT') x 7;
		delete $ENV{PGAPPNAME};
		local %ENV = (%ENV, %{ $options{env} // {} });
		POSIX::setsid();
		# PostgreSQL's test modules tie the standard handles, so replace the descriptors.
		POSIX::dup2(POSIX::open($options{stdin} // '/dev/null'), 0);
		POSIX::dup2(POSIX::creat("$files.$_", oct 600), $_) foreach 1, 2;
		$options{prepare}->() if $options{prepare};
		exec 'zklock-run', @arguments or POSIX::_exit(99);
	}
	return bless { pid => $pid, files => $files }, $class;
}

# imitate(%variables): the option env for test/faults/otherhost.c.
sub imitate
{
	my (%variables) = @_;
	$library //= ZkTest::shared_library('otherhost');
	return (env => { LD_PRELOAD => $library, ASAN_OPTIONS => 'verify_asan_link_order=0:detect_leaks=0', %variables });
}

sub pid { my ($self) = @_; return $self->{pid}; }
sub stdout { my ($self) = @_; return read_file("$self->{files}.1") // ''; }
sub stderr { my ($self) = @_; return read_file("$self->{files}.2") // ''; }

# await($stream, $pattern): wait until stdout or stderr matches, and return the first capture.
sub await
{
	my ($self, $stream, $pattern) = @_;
	poll(sub { $self->$stream =~ $pattern }, $PostgreSQL::Test::Utils::timeout_default) or croak "no $pattern on $stream; stderr: " . $self->stderr;
	return ($self->$stream =~ $pattern)[0];
}

# Wait for the end. Returns the exit status, or "signal N".
sub status
{
	my ($self) = @_;
	return $self->{status} if defined $self->{status};
	poll(sub { waitpid($self->{pid}, WNOHANG) > 0 }, $PostgreSQL::Test::Utils::timeout_default) or croak 'zklock-run does not end: ' . $self->stderr;
	return $self->{status} = $? & 127 ? 'signal ' . ($? & 127) : $? >> 8;
}

sub DESTROY
{
	my ($self) = @_;
	return if defined $self->{status};
	local ($?, $!) = (0, 0);
	kill 'KILL', $self->{pid};
	waitpid $self->{pid}, 0;
	return;
}

1;
