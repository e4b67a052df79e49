# The order of events that coordinator.h promises, kept by its implementations while connections break, servers stop answering and sessions end. test/unit/test_conformance.c
# shows that the test finds what is out of order.

use strict;
use warnings;

use Fcntl qw(LOCK_EX);
use IPC::Run qw(start);
use Test::More;
use Time::HiRes qw(time);
use PostgreSQL::Test::Utils;
use ZkTest;

my $seconds = $ENV{CONFORM_SECONDS} || 40;
my $seed = $ENV{CONFORM_SEED} || int(rand(1_000_000)) + 1;
my $zk = coordinator(nodes => 3, proxy => 1, tick => 500)->start;

# Under test/run, the runs on both coordinators share one program.
my $directory = PostgreSQL::Test::Utils::tempdir('conform');
my $program = ($ENV{ZKLOCK_WORK} ? 'tmp_check' : $directory) . '/conform';
my @sources = (map({ "test/conformance/$_.c" } qw(conform drive order)), files_below('src/tls', qr/\.c$/),
	grep({ !m{/(?:kerberos|no_openssl)\.c$} } files_below('src/zookeeper', qr/\.c$/)), files_below('src/etcd', qr/\.c$/),
	map({ "src/common/$_.c" } qw(contender events hosts lockname nodedata readfile resolve slew)));
open my $turn, '>', "$program.lock" or die "$program.lock: $!";
flock $turn, LOCK_EX or die "flock: $!";
is(-x $program ? 0 : system('cc', '-std=gnu23', '-g', '-O0', '-fsanitize=address,undefined', '-fno-sanitize-recover=all',
		'-D_GNU_SOURCE', '-DTHREADED', '-DWITH_ETCD', '-Isrc', '-Itest/conformance', '-o', $program, @sources,
		'-lzookeeper_mt', qw(-lprotobuf-c -lnghttp2 -lssl -lcrypto -lpthread)), 0, 'the implementation is built without PostgreSQL');
close $turn;

# Faults in turn, each followed by a time of rest: what is seen must not only be trouble.
my @faults = (
	[ 'connections are cut', sub { $zk->proxy(undef, 'cut') }, sub { }, 1 ],
	[ 'nothing gets through', sub { $zk->proxy(undef, 'freeze') }, sub { $zk->proxy(undef, 'pass') }, 1 ],
	[ 'nothing gets through for longer than the session timeout', sub { $zk->proxy(undef, 'freeze') },
		sub { $zk->proxy(undef, 'pass') }, 7 ]);

# zookeeper_close() can queue the open requests for a thread that has already ended, and never frees
# them. Only the library's own allocations are ignored: the context is the caller of malloc() alone.
append_to_file("$directory/leaks.supp", "leak:libzookeeper_mt.so\n");
local $ENV{LSAN_OPTIONS} = "suppressions=$directory/leaks.supp:malloc_context_size=2";

# Runs the program under those faults, checks the order of the events, and returns its output.
sub run_with
{
	my ($run_seed) = @_;
	diag("seed $run_seed");
	my ($out, $err) = ('', '');
	my @command = ($program, on_etcd() ? 'etcd' : 'zookeeper', $zk->hosts, '/zklock', $run_seed, $seconds);
	my $run = start(\@command, '<', \undef, '>', \$out, '2>', \$err);
	my $until = time + $seconds;
	my $round = 0;
	while (time < $until - 10)
	{
		my ($name, $begin, $end, $lasts) = @{ $faults[ $round++ % @faults ] };
		sleep 2;
		note $name;
		$begin->();
		sleep $lasts;
		$end->();
	}
	# The end comes without a connection: then much is let go, and asked, that has to wait for one.
	note 'nothing gets through at the end';
	poll_until(sub { time > $until - 2 }, $seconds);
	$zk->proxy(undef, 'freeze');
	poll_until(sub { time > $until + 1 }, 10);
	$zk->proxy(undef, 'pass');
	$run->finish;
	note $err;
	is($run->full_result(0), 0, "seed $run_seed: all events come in order") or diag $out, $err;
	return $out;
}

# A run can lack a kind of event by chance. A loss needs a held lock at the start of the long fault, for example.
my @kinds = qw(began acknowledged granted busy lost answered gone written changed);
my $counts = '';
sub has_occurred { my ($kind) = @_; return scalar $counts =~ /\b$kind [1-9]/; }
foreach my $run_seed ($seed .. $seed + 9)
{
	$counts .= run_with($run_seed);
	last if !grep { !has_occurred($_) } @kinds;
}
ok(has_occurred($_), "$_: there were some") or diag $counts foreach @kinds;
done_testing();
