# Two commands of zklock-run do not overlap, whatever happens to the first one's lock or wrapper.
#
# Each command has a child that ignores SIGTERM and holds a file lock. A successor that finds the
# file locked reports an overlap. The scenes use different locks and run concurrently.

use strict;
use warnings;

use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use ZkProcess qw(write_file);
use ZkProxy;
use ZkRun;
use ZkTest;

my $zk = coordinator(tick => 500, proxy => 1)->start;
my $cut_off = zk_server('cut_off', $zk, conf => 'zklock.session_timeout = 6s');
my $node = zk_server('a', $zk, hosts => $zk->direct_hosts(1), conf => "listen_addresses = '127.0.0.1'");
my %port = map { $_ => PostgreSQL::Test::Cluster::get_free_port() } qw(pg slow stale);
my $network = ZkProxy->new("$zk->{dir}/postgres", map { "$_=127.0.0.1:$port{$_}=127.0.0.1:" . $node->port . '=raw' } keys %port);

my $directory = PostgreSQL::Test::Utils::tempdir;
write_file("$directory/work.pl", <<'END');
use Fcntl qw(:flock);
my ($file, $seconds) = @ARGV;
$| = 1;
my $watchdog = getppid;
if (fork) { wait; exit; }
$SIG{TERM} = sub { print "SIGTERM\n" };
open my $fh, '>', $file or die;
print flock($fh, LOCK_EX | LOCK_NB) ? 'alone' : 'overlap', " token $ENV{ZKLOCK_TOKEN} watchdog $watchdog pid $$\n";
sleep 1 for 1 .. $seconds;
END

sub work
{
	my ($server, $name, $seconds, @options) = @_;
	return ZkRun->start($server, '--grace=5s', @options, $name, '--', $^X, "$directory/work.pl", "$directory/$name", $seconds);
}

sub terminate_backend
{
	my ($name) = @_;
	return sql($node, "SELECT pg_terminate_backend(pid) FROM zk_locks WHERE name = '$name' AND state = 'held'");
}

# fault gets the lock's name and the first run. status and message are those of the first run.
my %scenes = (
	terminated_backend => { fault => \&terminate_backend, message => qr/is lost: / },
	broken_lock => { fault => sub { sql($node, "SELECT zk_lock_break('$_[0]')") }, message => qr/is lost: / },
	partition_from_postgres => {
		options => [ '-d', "host=127.0.0.1 port=$port{pg}" ],
		fault => sub { $network->command('pg', 'freeze') } },
	# The server releases the lock at once, and the wrapper is not told.
	partition_and_terminated_backend => {
		options => [ '-d', "host=127.0.0.1 port=$port{pg}" ],
		fault => sub { $network->command('pg', 'freeze'); terminate_backend($_[0]) } },
	# A reply confirms only the time of its request. So the confirmation gets older than half a grace period
	# before the next reply arrives, although each takes less.
	late_replies => {
		options => [ '-d', "host=127.0.0.1 port=$port{slow}" ],
		fault => sub { $network->command('slow', 'delay_answers', 1400) } },
	partition_from_coordinator => { server => $cut_off, fault => sub { $zk->proxy(1, 'freeze') }, message => qr/is lost: / },
	killed_wrapper => { fault => sub { kill 'KILL', $_[1]->pid }, status => 'signal 9', message => qr/acquired/ },
	killed_wrapper_group => { fault => sub { kill '-KILL', $_[1]->pid }, status => 'signal 9', message => qr/acquired/ },
	stopped_wrapper => { fault => sub { kill 'STOP', $_[1]->pid } },
	stopped_wrapper_and_terminated_backend => { fault => sub { kill '-STOP', $_[1]->pid; terminate_backend($_[0]) } },
	killed_watchdog => {
		fault => sub { kill 'KILL', $_[1]->await(stdout => qr/watchdog (\d+)/) },
		message => qr/the watchdog has died/,
		no_sigterm => 1 });

# The last check of this run's grace period is too old when its reply arrives.
my $stale = work($node, 'stale', 0, '--grace=10s', '-d', "host=127.0.0.1 port=$port{stale}");
$stale->await(stderr => qr/acquired/);
$network->command('stale', 'delay_answers', 5100);

my %first = map { $_ => work($scenes{$_}{server} // $node, $_, 200, @{ $scenes{$_}{options} // [] }) } keys %scenes;
# The control breaks the rule of one grace period, so the check must find an overlap.
my $control = work($node, 'control', 200, '--grace=15s');
my $undisturbed = work($node, 'undisturbed', 15);
$_->await(stdout => qr/^alone/) foreach values %first, $undisturbed;

my %second = map { $_ => work($node, $_, 0) } keys %scenes, 'undisturbed';
$_->await(stderr => qr/waiting for lock/) foreach values %second;
is(scalar(grep { $_->stdout =~ /SIGTERM/ } values %first), 0, 'all commands run before the faults');
$scenes{$_}{fault}->($_, $first{$_}) foreach sort keys %scenes;

my $impatient = work($node, 'control', 0, '--grace=3s');
$control->await(stdout => qr/^alone/);
$impatient->await(stderr => qr/waiting for lock/);
terminate_backend('control');

ok(defined poll_until(sub { $first{late_replies}->stdout =~ /SIGTERM/ }), 'late replies end a command');
foreach my $name (sort keys %scenes)
{
	my ($first, $second, $scene) = ($first{$name}, $second{$name}, $scenes{$name});
	is($second->status, 0, "$name: the successor runs") or diag $second->stderr;
	like($second->stdout, qr/^alone/, "$name: no overlap");
	cmp_ok($second->await(stdout => qr/token (\d+)/), '>', $first->await(stdout => qr/token (\d+)/), "$name: the token rises");
	like(process_state($first->await(stdout => qr/pid (\d+)/)), qr/^Z?$/, "$name: the first command is gone");
	like($first->stdout, qr/^SIGTERM$/m, "$name: it got SIGTERM before SIGKILL") unless $scene->{no_sigterm};
	kill 'CONT', $first->pid;
	is($first->status, $scene->{status} // 70, "$name: status of the first run");
	like($first->stderr, $scene->{message} // qr/could not be confirmed; the command was terminated/, "$name: its message");
}

is($stale->status . $stale->stdout, 70, 'a late reply starts no command');
like($stale->stderr, qr/the command was not started/, 'a late reply: the message');
is($impatient->status . ' ' . $control->status, '0 70', 'control: statuses');
like($impatient->stdout, qr/^overlap/, 'control: different grace periods overlap');
is($undisturbed->status, 0, 'a command can run for several grace periods');
is($second{undisturbed}->status, 0, 'its successor runs');
like($second{undisturbed}->stdout, qr/^alone/, 'after it');
is(nodes_left($zk, $PostgreSQL::Test::Utils::timeout_default), 0, 'no lock stays');

$zk->proxy(1, 'pass');
$network->stop;
$_->stop foreach $node, $cut_off;
done_testing();
