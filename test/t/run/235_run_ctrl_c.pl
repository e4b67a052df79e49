# Ctrl-C stops a script that calls zklock-run, as it would if the script ran the command itself.
#
# Either coordinator will do.

use strict;
use warnings;

use IO::Pty;
use POSIX ();
use Test::More;
use ZkRun;
use ZkTest;

my $zk = coordinator()->start;
my $node = zk_server('a', $zk);

# Starts a bash script on a new terminal. Its first line runs the Perl code under the lock $name.
sub script
{
	my ($name, $code) = @_;
	my $pty = IO::Pty->new;
	my $terminal = $pty->ttyname;
	my $run = ZkRun->start($node, {
		prepare => sub {
			POSIX::dup2(POSIX::open($terminal, POSIX::O_RDWR), 0);
			exec 'bash', '-c', 'zklock-run -g 4s "$@"; echo "next line after $?"', 'script', $name, '--', $^X, '-le', "\$| = 1; $code";
		} });
	syswrite $pty, "a line\n";
	return { run => $run, pty => $pty };
}

my $wait = 'print "ready"; sleep 90';
my $trap = '$SIG{INT} = sub { exit 130 }';
my $continues = '0: next line after 130';
my @cases = (
	[ 'Ctrl-C', 'signal 2: ', script('plain', $wait) ],
	[ 'Ctrl-C while the command has the terminal', 'signal 2: ', script('reads', "<STDIN>; $wait") ],
	[ 'a command that handles Ctrl-C', $continues, script('traps', "$trap; $wait") ],
	[ 'the same with the terminal', $continues, script('both', "$trap; <STDIN>; $wait") ]);
my $killed = script('killed', "<STDIN>; $wait");
my $own = script('own', 'kill INT => $$; sleep 90');

sub result
{
	my ($script) = @_;
	return $script->{run}->status . ': ' . join '', $script->{run}->stdout =~ /^(next line.*)/m;
}

foreach my $case (@cases)
{
	my ($what, $expected, $script) = @$case;
	$script->{run}->await(stdout => qr/ready/);
	syswrite $script->{pty}, "\cC";
	is(result($script), $expected, $what);
}

$killed->{run}->await(stdout => qr/ready/);
my $shell = $killed->{run}->pid;
kill 'INT', split ' ', PostgreSQL::Test::Utils::slurp_file("/proc/$shell/task/$shell/children");
is(result($killed), $continues, 'SIGINT to zklock-run alone does not reach the script');
is(result($own), $continues, 'nor does SIGINT to a command without the terminal');
is(nodes_left($zk, $PostgreSQL::Test::Utils::timeout_default), 0, 'no lock stays');

$node->stop;
done_testing();
