# BenchMeasure - how bench/measure.pl measures: things that take turns, on coordinators that are
# warm, and the clients that zklock is measured beside.
#
# Copyright (c) 2026, zklock developers

package BenchMeasure;

use strict;
use warnings;

use Exporter 'import';
use IO::Handle;
use IPC::Open2;
use List::Util qw(max);
use Time::HiRes qw(time);
use JSON::PP ();
use BenchCost;
use BenchRuns;
use BenchServer;
use EtcdCluster;
use ZkEnsemble;
use ZkSecureEnsemble;
use ZkSecurity;

our @EXPORT = qw($seconds $runs @coordinators $most_nodes $full $work
  stage progress take_turns start_ensemble ensemble stop_ensembles curator bare go_etcd cycle zklock);

# What bench/run asks for: how long one measurement takes, how many there are of each kind, and on
# which coordinators: zookeeper, etcd; and whether they have three nodes at most, or one.
our ($seconds, $runs, @coordinators, $most_nodes);
# Is everything measured, or only what the users' page shows?
our $full;
our $work = $ENV{ZKLOCK_WORK};

my $started = time;
my %ensemble;
# Seconds that a peer runs before it is measured.
my $warm_up = 0.2;

# What is measured now, for messages about progress.
my $stage = '';
sub stage { $stage = join ', ', @_; return; }
sub progress { printf STDERR "[%3ds] %s: %s\n", time - $started + ($ENV{ZKLOCK_ELAPSED} // 0), $stage, $_[0]; return; }

# take_turns($runs, name => $code, ...): call each once in each run, each time in another
# order, with the number of seconds that it shall measure; each returns a hash of numbers. The
# result has for each name the medians, and below "all" the list of hashes. A round for one
# second comes before, uncounted: it makes directories and warms the servers up.
sub take_turns
{
	my ($count, @kinds) = @_;
	my (@names, %code, %all);
	while (my ($name, $code) = splice @kinds, 0, 2)
	{
		push @names, $name;
		$code{$name} = $code;
	}
	progress('warm-up');
	$code{$_}->(1) foreach @names;
	foreach my $run (1 .. $count)
	{
		progress("run $run of $count");
		push @{ $all{$_} }, $code{$_}->($seconds) foreach @names;
		push @names, shift @names;
	}
	return { map { $_ => { %{ medians(@{ $all{$_} }) }, all => $all{$_} } } @names };
}

# start_ensemble($kind, $nodes, $name, $megabytes): zookeeper, zookeepers (with TLS) or etcd, with so many
# nodes. As in production, so with fsync; ZooKeeper with the full JIT and a tickTime of 2 s. $megabytes is
# ZooKeeper's heap or etcd's quota; without it they are no worry. Further arguments are flags for Java.
sub start_ensemble
{
	my ($kind, $nodes, $name, $megabytes, @java) = @_;
	my @common = (nodes => $nodes, name => $name, fsync => 1);
	progress("starting $kind, nodes: $nodes");
	return EtcdCluster->new(@common, quota => ($megabytes // 0) * 2**20, args => ['--enable-pprof'])->start if $kind eq 'etcd';
	push @common, java => [ '-Xmx' . ($megabytes // 512) . 'm', '-XX:TieredStopAtLevel=4', '-Dzookeeper.preAllocSize=65536', @java ];
	return ZkSecureEnsemble->new(@common, security => ZkSecurity->new, tls => 1)->start if $kind eq 'zookeepers';
	return ZkEnsemble->new(@common)->start;
}

# ensemble($kind, $nodes): such a one, the same for all who ask. ZooKeeper is used for a while, or the
# first to be measured would pay for the JIT. That warms up Curator's JVM as well.
sub ensemble
{
	my ($kind, $nodes, @java) = @_;
	my $name = "$kind$nodes-" . (@java ? 'tuned-' : '');
	return $ensemble{$name} if $ensemble{$name};
	my $coordinator = start_ensemble($kind, $nodes, $name, undef, @java);
	curator($coordinator, $_, 16, 2 * max($seconds, 3)) foreach $kind eq 'etcd' ? () : qw(own one);
	return $ensemble{$name} = $coordinator;
}

# stop_ensembles($one): that one, or all. Who asks for it later gets a new one.
sub stop_ensembles
{
	my ($one) = @_;
	$_->stop foreach delete @ensemble{ grep { !$one || $ensemble{$_} == $one } keys %ensemble };
	return;
}

# Before somebody is measured on it. etcd keeps a history of all keys, and is slower with it; so
# nobody finds what another one left.
sub clear
{
	my ($coordinator) = @_;
	# refused where nothing was written since the last time
	$coordinator->v3('kv/compaction', { revision => $coordinator->revision, physical => JSON::PP::true }, timeout => 60)
	  if $coordinator->product eq 'etcd';
	return;
}

# A peer's "cycles per second, median, p99".
sub peer
{
	my ($coordinator, @command) = @_;
	clear($coordinator);
	my $pid = open(my $out, '-|') // die "fork: $!";
	if ($pid == 0)
	{
		open STDIN, '<', '/dev/null';
		open STDERR, '>', "$work/tmp/peer.log";
		exec @command or POSIX::_exit(127);
	}
	my @output = read_peer($coordinator, $out);
	close $out;
	die "@command failed:\n" . BenchServer::slurp("$work/tmp/peer.log") if $? != 0;
	return peer_result(@output);
}

# Read up to a peer's result. Returns that line, and the share of a processor that the coordinator
# used between the peer's two lines "mark", if it prints them.
sub read_peer
{
	my ($coordinator, $from_peer) = @_;
	my ($line, @times, @cpu);
	while (($line = <$from_peer> // '') eq "mark\n")
	{
		push @times, time;
		push @cpu, spent_by_coordinator($coordinator)->{cpu};
	}
	return ($line, @cpu == 2 ? ($cpu[1] - $cpu[0]) / ($times[1] - $times[0]) : undef);
}

sub peer_result
{
	my ($line, $coordinator_load) = @_;
	my @f = $line =~ /^([\d.]+) ([\d.]+) ([\d.]+)$/m or die "unexpected output of a peer: $line";
	# on a busy machine a second may be over before a cycle is
	return { rate => 0 } unless $f[0] > 0;
	return { rate => $f[0], median => $f[1], p99 => $f[2], defined $coordinator_load ? (cpu_coordinator => 1e6 * $coordinator_load / $f[0]) : () };
}

# Curator, the bare C client; and Go's Mutex or etcd's lock service. $which: own (a lock for
# each client) or one (the same for all); for Curator and Go's Mutex also new, handover, short and hundred.
#
# One JVM serves all of Curator's measurements, so that short runs measure compiled code. Another one
# serves those with TLS.
my %curators;

sub curator
{
	my ($zk, $which, $clients, $for) = @_;
	my @tls = $zk->{tls} ? $zk->security->java_tls_options : ();
	my $jvm = $curators{"@tls"} //= [];
	open2($jvm->[0], $jvm->[1], 'java', '-Xmx512m', @tls, '-cp', "$ENV{ZKLOCK_BENCH_CLASSPATH}:" . ZkEnsemble::TLS_JARS, 'CuratorBench') unless @$jvm;
	my ($from_curator, $to_curator) = @$jvm;
	$to_curator->printflush(join(' ', $zk->hosts =~ s{^zookeepers://}{}r, $which, $clients, $for, $warm_up) . "\n");
	return peer_result(read_peer($zk, $from_curator));
}

sub bare { my ($zk, $which, $clients, $for) = @_; return peer($zk, "$work/peers/bare", $zk->hosts, $for, 0.2); }

sub go_etcd
{
	my ($kind, $etcd, $which, $clients, $for) = @_;
	return peer($etcd, "$work/peers/etcd_bench", $etcd->hosts =~ s{^etcd://}{}r, $kind, $which, $clients, $for, $warm_up);
}

sub cycle { my ($name) = @_; return "SELECT zk_lock_acquire($name);\nSELECT zk_lock_release($name);\n"; }

# zklock's cycle: two statements, prepared. $which as above.
sub zklock
{
	my ($server, $which, $clients, $for) = @_;
	clear($server->coordinator);
	my $script = cycle($which eq 'own' ? "'own/l' || :client_id" : "'one/lock'");
	return with_costs($server, script => $script, clients => $clients, seconds => $for);
}

1;
