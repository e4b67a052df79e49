# zklock-run as a command: arguments, exit statuses, input, signals, the terminal and waiting.
#
# Either coordinator will do.

use strict;
use warnings;

use IO::Pty;
use POSIX ();
use PostgreSQL::Test::Utils;
use Test::More;
use ZkProcess qw(write_file);
use ZkRun;
use ZkTest;

my $zk = coordinator(tick => 2000, proxy => 1)->start;
my $node = zk_server('a', $zk);
my $directory = PostgreSQL::Test::Utils::tempdir;

sub run { return ZkRun->start($node, @_); }

# The runs of one section have different names and run concurrently.
sub job
{
	my ($name, @command) = @_;
	return run(ref $command[0] ? shift @command : (), '--grace=4s', $name, '--', @command);
}

# Returns the code that starts a run with this limit of open files.
sub with_descriptors
{
	my ($count) = @_;
	return sub { exec 'sh', '-c', "ulimit -n $count; exec zklock-run -q -g 4s limit$count -- echo ran" };
}

sub ends
{
	my ($run, $status, $message, $what) = @_;
	is($run->status, $status, "$what: status $status") or diag $run->stderr;
	like($run->stderr, $message, "$what: message");
	return;
}

sub no_lock_stays
{
	my ($what) = @_;
	ok(defined poll_until(sub { sql($node, 'SELECT count(*) FROM zk_locks') == 0 }), "$what: no lock stays");
	return;
}

# Help, and the manual page, which also lists the options and statuses
my $help = run('--help');
is($help->status, 0, '--help');
chomp(my $mandir = `pg_config --mandir`);
my $manual = slurp_file("$mandir/man1/zklock-run.1") =~ s/\\-/-/gr;
my @documented = ($help->stdout =~ /^  (?:-\w, |    )+(--[\w-]+)/mg, $help->stdout =~ /^  (\d+) /mg);
is(scalar @documented, 22, '--help has the options and statuses');
is(join(' ', grep { index($manual, $_) < 0 } @documented), '', 'the installed manual page has them');
like(run('--version')->await(stdout => qr/(.*)\n/), qr/^zklock-run \d+\.\d+\.\d+$/, '--version');

# Bad input
write_file("$directory/text", "not a program\n");
sql($node, 'CREATE ROLE plain LOGIN; CREATE ROLE pooled LOGIN SUPERUSER; ALTER ROLE pooled SET zklock.backend_level = off');
foreach my $case (
	[ [], 64, qr/expected NAME -- COMMAND/ ],
	[ [qw(x)], 64, qr/expected NAME -- COMMAND/ ],
	[ [qw(x --)], 64, qr/expected NAME -- COMMAND/ ],
	[ [qw(-- echo true true)], 64, qr/expected NAME -- COMMAND/ ],
	[ [qw(x -n -- true)], 64, qr/after the options/ ],
	[ [qw(--unknown x -- true)], 64, qr/--unknown/ ],
	[ [qw(-n -nZn x -- true)], 64, qr/invalid option "-nZn"/ ],
	[ [qw(-n --grace)], 64, qr/option "--grace" needs a value/ ],
	[ [qw(--dbnme=postgres://u:secret@h x -- true)], 64, qr/\A(?!.*secret).*invalid option "--dbnme=\.\.\."/s ],
	[ [qw(x -dpostgres://u:secret@h -- true)], 64, qr/\A(?!.*secret).*"-dpostgres:\.\.\." must precede/s ],
	(map { [ [ $_, qw(--dbname=password=secret x -- true) ], 64, qr/\A(?!.*secret).*invalid value "--dbname=\.\.\."/s ] } qw(-w -E)),
	[ [qw(-n -w 1 x -- true)], 64, qr/cannot be used together/ ],
	(map { [ [ '-w', $_, qw(x -- true) ], 64, qr/invalid value "\Q$_\E" for --timeout/ ] } '', qw(-1 nan 1e3 0x10 5m 1.2.3 .)),
	[ [qw(-w 25d x -- true)], 64, qr/--timeout must be between/ ],
	(map { [ [ '--grace', $_, qw(x -- true) ], 64, qr/--grace must be between/ ] } qw(0 99ms 2h)),
	(map { [ [ $_, qw(-- true) ], 64, qr/could not acquire lock.*ERROR/s ] } '', 'a//b', 'x' x 256, "\xff"),
	[ [qw(x -- no-such-command)], 127, qr/could not execute "no-such-command": No such file/ ],
	[ [ qw(x --), '' ], 127, qr/could not execute ""/ ],
	[ [ qw(x --), 'echo a; echo b' ], 127, qr/could not execute/ ],
	[ [ qw(x --), "$directory/text" ], 126, qr/Permission denied/ ],
	[ [ qw(x --), $directory ], 126, qr/Is a directory/ ],
	[ [ '-d', "host=$directory", qw(x -- true) ], 69, qr/connection to server/ ],
	[ [ '-d', q{host='' port=1,2}, qw(x -- true) ], 69, qr/\A[^\n]*could not match 2 port numbers to 1 hosts\n\z/ ],
	[ [qw(-d template1 x -- true)], 69, qr/extension "zklock" is not installed in database "template1"/ ],
	[ [qw(-d user=pooled x -- true)], 69, qr/backend_level/ ],
	[ [qw(-d user=plain x -- true)], 77, qr/permission denied.*zk_grant/s ])
{
	my ($arguments, $status, $message) = @$case;
	ends(run(@$arguments), $status, $message, substr("arguments (@$arguments)" =~ s/[^ -~]/?/gr, 0, 60));
}
is(sql($node, q{SELECT count(*) FROM zk_lock_stats WHERE name = 'x' AND acquired > 0}), 0, 'none of these took the lock');

# What reaches the command, and what comes back
sql($node, q{CREATE DATABASE other ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0});
sql($node, q{CREATE SCHEMA "Lock s"; CREATE EXTENSION zklock SCHEMA "Lock s"}, 'other');
write_file("$directory/orphan", "#!/no/such/interpreter\n");
write_file("$directory/windows", "#!/bin/sh\r\necho\r\n");
write_file("$directory/denied", "#!$directory/text\n");
chmod 0755, map { "$directory/$_" } qw(orphan windows denied);
my ($program) = grep { -x } map { "$_/zklock-run" } split /:/, $ENV{PATH};
my $odd_name = "caf\xc3\xa9'; --";
my %run = (
	status => job('status', 'sh', '-c', 'echo out; echo err >&2; exit 42'),
	killed => job('killed', 'sh', '-c', 'kill -KILL $$'),
	input => job('input', { stdin => "$directory/text" }, 'cat'),
	closed => job('closed', { prepare => sub { POSIX::close($_) foreach 0, 2 } }, 'cat'),
	arguments => job('arguments', 'printf', '[%s]', '$HOME', 'a b', '', '--', '-n', '*'),
	sockets => job('sockets', 'ls', '-l', '/proc/self/fd/'),
	interpreter => job('interpreter', "$directory/orphan"),
	windows => do { local $ENV{PATH} = join ':', (grep { -x } split /:/, $ENV{PATH}), $directory; job('windows', 'windows') },
	denied => job('denied', "$directory/denied"),
	quiet => run(qw(-q -g 4s quiet -- true)),
	brief => job('brief', 'sh', '-c', '(sleep 0.05; echo late) & exit 3'),
	pathless => run({ prepare => sub { delete $ENV{PATH}; exec $program, qw(-g 4s pathless -- echo ran) } }),
	token => run('-d', 'other', '-g', '4000 ms', $odd_name, '--', 'sh', '-c', 'echo $ZKLOCK_TOKEN; exec sleep 90'),
	background => job('background', 'sh', '-c', "(until [ -e $directory/go ]; do sleep 0.1; done; echo late) & exit 3"));
ends($run{status}, 42, qr/acquired lock "status"; waiting 4 s for a previous holder.*\nerr\n\z/, 'exit');
is($run{status}->stdout, "out\n", 'standard output is the command\'s alone');
is($run{killed}->status, 128 + 9, 'a signal gives 128 plus its number');
is($run{$_}->status, 0, "$_: status 0") foreach qw(input closed arguments sockets);
is($run{input}->stdout, "not a program\n", 'standard input');
is($run{arguments}->stdout, '[$HOME][a b][][--][-n][*]', 'no shell reads the arguments');
unlike($run{sockets}->stdout, qr/signalfd|socket:.*socket:/s, 'the command inherits no descriptor of the wrapper');
ends($run{interpreter}, 127, qr/could not execute .* its interpreter/, 'an exec that fails under the lock');
ends($run{windows}, 127, qr/first line .* Windows line end/, 'a script on the PATH with Windows line ends');
ends($run{denied}, 126, qr/its interpreter .*: Permission denied/, 'an interpreter that is not executable');
ends($run{quiet}, 0, qr/\A\z/, '--quiet');
is($run{brief}->status . ' ' . $run{brief}->stdout, "3 late\n", 'a brief background process ends before the run');
is($run{pathless}->status . ' ' . $run{pathless}->stdout, "0 ran\n", 'without PATH, the default directories apply');

my $token = $run{token}->await(stdout => qr/^(\d+)\n/);
is(sql($node, q{SELECT token, application FROM zk_locks WHERE database = 'other'}), "$token|zklock-run",
	'ZKLOCK_TOKEN, with the extension in a schema of its own');
ends(run('-n', $odd_name, qw(-- true)), 75, qr/is taken/, 'the same name in a database with another encoding');
kill 'TERM', $run{token}->pid;
is($run{token}->status, 128 + 15, 'SIGTERM ends the command');

$run{background}->await(stderr => qr/waiting for the rest of process group/);
is(sql($node, q{SELECT state FROM zk_locks WHERE name = 'background'}), 'held', 'a background process keeps the lock held');
write_file("$directory/go", '');
is($run{background}->status . ' ' . $run{background}->stdout, "3 late\n", 'it finishes, and the status is the command\'s');
no_lock_stays('commands');

# Each limit lets a run get one step further. Where it ends depends on the descriptors that the run inherits.
my %limited = map { ($_ => run({ prepare => with_descriptors($_) })) } 4 .. 12;
my %outcomes = map { (join('|', $_->status, $_->stdout, $_->stderr =~ /(could not [a-z ]+): Too many/) => 1) }
  values %limited;
ok($outcomes{"71||could not $_"}, "without a descriptor to $_, the status is 71 and the command does not run")
  foreach 'start the thread for messages', 'create a signal descriptor', 'start the watchdog';
is(join(' ', grep { /^0\|/ } keys %outcomes), "0|ran\n", 'only a run with enough descriptors succeeds');
no_lock_stays('few descriptors');

# Signals and the terminal
my $reporter = '$| = 1; $SIG{$_} = sub { print "$_[0]\n"; exit 7 if $_[0] eq "TERM" } for @ARGV; print "ready\n"; sleep 1 for 1 .. 90';
my @signals = qw(HUP INT QUIT USR1 USR2 ALRM WINCH TERM);
my $signalled = job('signals', $^X, '-e', $reporter, @signals);
my $nohup = job('nohup', { prepare => sub { POSIX::sigaction(POSIX::SIGHUP, POSIX::SigAction->new('IGNORE')) } }, $^X, '-e', $reporter, @signals);
my $pty = IO::Pty->new;
my $terminal = $pty->ttyname;
# A session leader that opens a terminal makes it its controlling terminal.
my $interactive = job('terminal', { prepare => sub { POSIX::dup2(POSIX::open($terminal, POSIX::O_RDWR), 0) } },
	'sh', '-c', 'while read line; do echo "got $line"; done');
# Inside $(...), an interactive bash ignores the signals with which a terminal stops a process.
my $second_pty = IO::Pty->new;
my $as_substitution = sub {
	POSIX::dup2(POSIX::open($second_pty->ttyname, POSIX::O_RDWR), 0);
	POSIX::sigaction($_, POSIX::SigAction->new('IGNORE')) foreach POSIX::SIGTTIN, POSIX::SIGTTOU, POSIX::SIGTSTP;
};
my $prompt = job('prompt', { prepare => $as_substitution }, 'sh', '-c', 'stty -echo; read line; echo "got $line"');
syswrite $second_pty, "secret\n";
is($prompt->status . ' ' . $prompt->stdout, "0 got secret\n", 'a prompt works in a command substitution');
$_->await(stdout => qr/ready/) foreach $signalled, $nohup;
kill $_, $signalled->pid foreach qw(TSTP TTIN TTOU);
foreach my $signal (@signals)
{
	kill $signal, $signalled->pid;
	$signalled->await(stdout => qr/$signal/);
}
is($signalled->status, 7, 'the command decides what a signal does');
is($signalled->stdout, join('', map { "$_\n" } 'ready', @signals), 'each signal arrives once');
kill $_, $nohup->pid foreach qw(HUP TERM);
is($nohup->status . ' ' . $nohup->stdout, "7 ready\nTERM\n", 'an ignored signal stays ignored');
syswrite $pty, "one\n";
$interactive->await(stdout => qr/got one/);
syswrite $pty, "\cZtwo\n";
$interactive->await(stdout => qr/got two/);
syswrite $pty, "\cC";
is($interactive->status, 'signal 2', 'the command reads the terminal, goes on after Ctrl-Z, and ends with Ctrl-C');
no_lock_stays('signals');

# Waiting, as a role whose own timeouts are short
sql($node, q{CREATE ROLE hasty LOGIN SUPERUSER; ALTER ROLE hasty SET lock_timeout = '1ms'; ALTER ROLE hasty SET zklock.acquire_timeout = '1ms'});
my $holder = ZkTest::Session->new($node);
$holder->query(q{SELECT zk_lock_acquire('busy')});
my ($patient, $interrupted) = map { run(qw(-d user=hasty -g 4s busy -- echo ran)) } 1, 2;
$_->await(stderr => qr/waiting for lock "busy"/) foreach $patient, $interrupted;
ends(run(qw(-n busy -- true)), 75, qr/lock "busy" is taken/, '-n');
ends(run(qw(-w 0 busy -- true)), 75, qr/lock "busy" is taken/, '-w 0');
ends(run(qw(-q -n busy -- true)), 75, qr/\A\z/, '-q -n');
ends(run(qw(-w 1.5 busy -- true)), 75, qr/waiting for lock.*DETAIL:.*${\ $holder->backend}/s, '-w names the holder');
is(sql($node, q{SELECT count(*), count(backend_xmin) FROM pg_stat_activity WHERE usename = 'hasty'}), '2|0', 'waiters hold no snapshot');
kill 'INT', $interrupted->pid;
is($interrupted->status, 'signal 2', 'a signal ends the wait');
ok(defined nodes_become($zk, 'busy', 2), 'and its request');
$holder->quit;
is($patient->status . ' ' . $patient->stdout, "0 ran\n", 'the other waiter runs its command');

my $early = run(qw(-g 1min early -- echo ran));
$early->await(stderr => qr/acquired/);
sql($node, q{SELECT zk_lock_break('early')});
ends($early, 70, qr/was lost before the command started/, 'a loss in the grace period');
is($early->stdout, '', 'the command has not run');

# Behind a pooler, a backend can have another run's grant. Replaced functions imitate that; 602 has a real pooler.
sql($node, q{ALTER FUNCTION "Lock s".zk_fencing_token RENAME TO token;
	CREATE FUNCTION "Lock s".zk_fencing_token(text) RETURNS bigint RETURN "Lock s".token($1) + 1}, 'other');
ends(run(qw(-d other -g 4s shared -- true)), 70, qr/before the command started: .* not have this run's grant/, 'another token');
sql($node, q{ALTER FUNCTION "Lock s".zk_lock_is_held RENAME TO is_held;
	CREATE FUNCTION "Lock s".zk_lock_is_held(text) RETURNS boolean RETURN true}, 'other');
ends(run(qw(-d other), @$_, qw(shared -- true)), 69, qr/already holds lock/, "a backend that has the lock (@$_)") foreach ['-n'], ['--job'];

SKIP:
{
	my @container = qw(unshare --user --map-current-user --pid --fork --kill-child);
	skip 'this user cannot create a process namespace', 6 if system("@container true 2>/dev/null") != 0;
	my $init = run({ prepare => sub { exec @container, qw(zklock-run -g 1min init -- echo ran) } });
	$init->await(stderr => qr/acquired/);
	kill 'TERM', -$init->pid;
	is($init->status, 143, 'as process 1 of a container, SIGTERM ends the wait');
	is($init->stdout, '', 'the command has not run');

	# This process 1 starts a run. Then it prints the run's status, and whether it has inherited a process.
	my @parent = (@container, '--mount-proc', $^X, '-MPOSIX', '-e',
		'system @ARGV; print $? >> 8, waitpid(-1, WNOHANG) < 0 ? " alone" : " orphan"');
	my %ends = (
		'a run leaves no process' => [ 'true', '0 alone' ],
		'nor after the death of its watchdog' => [ 'sleep 600 & kill -KILL $PPID; wait', '70 alone' ],
		'nor if its watchdog is stopped before it exits' => [ 'true', '0 alone', ZkRun::imitate(STOP_AT_EXIT => 1) ],
		'a run ends although its watchdog never exits' =>
		  [ 'true', '0 orphan', ZkRun::imitate(STOP_AT_EXIT => 1_000_000) ]);
	my %parents;
	foreach my $what (keys %ends)
	{
		my ($script, undef, %options) = @{ $ends{$what} };
		my @arguments = ('-g', '4s', $what, '--', 'sh', '-c', $script);
		$parents{$what} = run({ %options, prepare => sub { exec @parent, 'zklock-run', @arguments } });
	}
	is($parents{$_}->status . ' ' . $parents{$_}->stdout, "0 $ends{$_}[1]", $_) foreach sort keys %ends;
}

$zk->proxy(1, 'freeze');
ends(run(qw(-n offline -- true)), 69, qr/could not acquire lock "offline"/, '-n without the coordinator');
my $delayed = job('offline', 'true');
$delayed->await(stderr => qr/waiting for/);
$zk->proxy(1, 'pass');
ends($delayed, 0, qr/waiting for the coordinator/, 'a wait for the coordinator');
no_lock_stays('waiting');

$node->stop;
done_testing();
