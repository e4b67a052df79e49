# After a loss, zklock-run ends every descendant of its command, or says that it could not.
#
# The work ignores SIGTERM and holds a file lock. A successor that finds the file locked reports an
# overlap. The scenes use different locks and run concurrently.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkProcess qw(write_file);
use ZkRun;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 40s');
my $directory = PostgreSQL::Test::Utils::tempdir;
write_file("$directory/work", "#!$^X\n" . <<'END');
use Fcntl qw(:flock);
$| = 1;
$0 = 'odd) S 1 1 name';
$SIG{$_} = sub { print "SIG$_[0]\n" } foreach qw(TERM INT);
open my $fh, '>', $ENV{LOCK_FILE} or die;
print flock($fh, LOCK_EX | LOCK_NB) ? 'alone' : 'overlap', " pid $$\n";
sleep 1 for 1 .. $ARGV[0];
END
chmod 0755, "$directory/work";

sub run
{
	my ($name, $script, %options) = @_;
	$options{env} = { %{ $options{env} // {} }, LOCK_FILE => "$directory/$name", PATH => "$directory:$ENV{PATH}" };
	return ZkRun->start($node, \%options, '--grace=6s', $name, '--', 'sh', '-c', $script);
}

sub break_lock { my ($name) = @_; return sql($node, "SELECT zk_lock_break('$name')"); }
sub pid_of { my ($run) = @_; return $run->await(stdout => qr/pid (\d+)/); }

my $terminated = qr/the command was terminated/;
my %scenes = (
	timeout => { script => 'timeout 300 work 200; true' },
	session => { script => 'setsid -w work 200; true' },
	orphan => { script => '(setsid work 200 &); sleep 200' },
	suspended => { script => 'setsid -w work 200; true', fault => sub { kill 'STOP', pid_of($_[1]); break_lock($_[0]) } },
	respawning => { script => q{setsid -w sh -c 'trap "" TERM; while :; do setsid -w work 200; done'; true} },
	killed_wrapper => { script => 'setsid -w work 200; true', fault => sub { kill 'KILL', $_[1]->pid }, status => 'signal 9', message => qr/acquired/ },
	killed_watchdog => {
		script => 'echo watchdog $PPID; setsid -w work 200; true',
		fault => sub { kill 'KILL', $_[1]->await(stdout => qr/watchdog (\d+)/) },
		message => qr/the watchdog has died; the command was killed/,
		no_sigterm => 1 },
	told_to_stop => { script => 'setsid -w work 200; true', fault => sub { kill 'TERM', $_[1]->pid }, status => 143, message => qr/acquired/ });
my $has_tini = grep { -x "$_/tini" } split /:/, $ENV{PATH};
$scenes{tini} = { script => 'tini -s -- work 200; true' } if $has_tini;

my %first = map { $_ => run($_, $scenes{$_}{script}) } keys %scenes;
my $signalled = run('signalled', 'exec work 200');
my $foreign = run('foreign', 'setsid -w work 200; true', ZkRun::imitate(OTHER_USER => 1));
my %daemon = map { $_ => run("daemon$_", "setsid work 200 & until [ -e $directory/go ]; do sleep 0.1; done; exit $_") } 0, 1;
pid_of($_) foreach values %first, values %daemon, $signalled, $foreign;
write_file("$directory/go", '');

my %second = map { $_ => run($_, 'work 0') } keys %scenes;
$_->await(stderr => qr/waiting for lock/) foreach values %second;
($scenes{$_}{fault} // \&break_lock)->($_, $first{$_}) foreach sort keys %scenes;
break_lock($_) foreach qw(foreign signalled);

$signalled->await(stdout => qr/SIGTERM/);
kill 'INT', $signalled->pid;
is($signalled->status, 70, 'a signal after the loss: status');
like($signalled->stdout, qr/^SIGINT$/m, 'it reaches the command');

foreach my $name (sort keys %scenes)
{
	my ($first, $second, $scene) = ($first{$name}, $second{$name}, $scenes{$name});
	is($second->status, 0, "$name: the successor runs") or diag $second->stderr;
	like($second->stdout, qr/^alone/, "$name: no overlap");
	like(process_state(pid_of($first)), qr/^Z?$/, "$name: the work is gone");
	like($first->stdout, qr/^SIGTERM$/m, "$name: it got SIGTERM before SIGKILL") unless $scene->{no_sigterm};
	is($first->status, $scene->{status} // 70, "$name: status of the first run");
	like($first->stderr, $scene->{message} // $terminated, "$name: its message");
}
SKIP: { skip 'no tini (package tini)', 1 unless $has_tini; }

my $pid = pid_of($foreign);
$foreign->await(stderr => qr/could not signal process \d+ of the command: /);
kill 'KILL', $pid;
is($foreign->status, 70, 'a process that cannot be signalled: status');
like($foreign->stderr, qr/could not be killed in time, and can run without lock "foreign"/, 'zklock-run says so');
unlike($foreign->stderr, $terminated, 'and does not claim that the command was terminated');

foreach my $status (sort keys %daemon)
{
	is($daemon{$status}->status, $status, "a command leaves a daemon and exits with $status");
	like(process_state(pid_of($daemon{$status})), qr/^[RS]$/, 'the daemon keeps running');
	unlike($daemon{$status}->stdout, qr/SIG/, 'and gets no signal');
	kill 'KILL', pid_of($daemon{$status});
}
is(nodes_left($zk, $PostgreSQL::Test::Utils::timeout_default), 0, 'no lock stays');

$node->stop;
done_testing();
