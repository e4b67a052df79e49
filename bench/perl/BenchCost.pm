# BenchCost - what a cycle costs: CPU time of each process, sleeps, the disk.
#
# Copyright (c) 2026, zklock developers

package BenchCost;

use strict;
use warnings;

use Exporter 'import';
use IO::Handle;
use List::Util qw(max sum);
use Time::HiRes qw(time sleep);
use BenchRuns;
use BenchServer;

our @EXPORT = qw(spent spent_by_coordinator with_costs disk_latency);

my $work = $ENV{ZKLOCK_WORK};

# Who takes part in a cycle. The library is that part of the worker which is threads of the client
# library; there is none on etcd.
use constant ACTORS => qw(worker library backends coordinator pgbench);

# spent(@tasks): what these threads have spent so far. Seconds of CPU time; ticks outside and inside
# of the kernel, which are good for their ratio; and how often they went to sleep.
sub spent
{
	my %sum = (cpu => 0, user => 0, kernel => 0, sleeps => 0);
	foreach my $task (@_)
	{
		$sum{cpu} += (split ' ', BenchServer::slurp("$task/schedstat") || 0)[0] / 1e9;
		my ($user, $kernel) = BenchServer::slurp("$task/stat") =~ /^.*\) \S(?: \S+){10} (\d+) (\d+)/s;
		$sum{user} += $user // 0;
		$sum{kernel} += $kernel // 0;
		$sum{sleeps} += (BenchServer::slurp("$task/status") =~ /^voluntary_ctxt_switches:\s+(\d+)/m)[0] // 0;
	}
	return \%sum;
}

# What all nodes of a coordinator have spent so far.
sub spent_by_coordinator
{
	my ($coordinator) = @_;
	return spent(map { glob '/proc/' . $coordinator->pid($_) . '/task/*' } $coordinator->all);
}

# busy and total time of all processors
sub machine
{
	my (undef, @f) = split ' ', (split /\n/, BenchServer::slurp('/proc/stat'))[0];
	my $idle = $f[3] + $f[4];
	return (sum(@f[ 0 .. 7 ]) - $idle, sum(@f[ 0 .. 7 ]));
}

sub pgbench_backends
{
	my ($server) = @_;
	return split ' ', $server->query(q{SELECT string_agg(pid::text, ' ') FROM pg_stat_activity WHERE application_name = 'pgbench'});
}

# account(\@servers, \@backends, \@pgbenches): what each actor has spent so far. The servers have one
# coordinator.
sub account
{
	my ($servers, $backends, $pgbenches) = @_;
	my $coordinator = $servers->[0]->coordinator;
	my @workers = map { $_->worker } @$servers;
	my $main = sub { return map { "/proc/$_/task/$_" } @_ };
	my $threads = sub { return map { glob "/proc/$_/task/*" } @_ };
	my ($busy, $total) = machine();
	return {
		worker => spent($main->(@workers)),
		library => spent(grep { !m{/(\d+)/task/\1$} } $threads->(@workers)),
		backends => spent($main->(@$backends)),
		coordinator => spent_by_coordinator($coordinator),
		pgbench => spent($threads->(map { $_->{pid} } @$pgbenches)),
		requests => sum(map { $_->query('SELECT requests FROM zk_session') } @$servers),
		busy => $busy,
		total => $total,
		time => time,
	};
}

# costs_between($before, $after, $n): of two accounts with so many cycles between them, for each
# actor cpu_ACTOR, microseconds per cycle, kernel_ACTOR, the part of it in the kernel, and
# sleeps_ACTOR per cycle; the workers' requests; and how much of the machine was busy, by whomever.
sub costs_between
{
	my ($before, $after, $n) = @_;
	my %costs;
	foreach my $actor (ACTORS)
	{
		my %d = map { $_ => $after->{$actor}{$_} - $before->{$actor}{$_} } keys %{ $after->{$actor} };
		$costs{"cpu_$actor"} = 1e6 * $d{cpu} / $n;
		$costs{"sleeps_$actor"} = $d{sleeps} / $n;
		# of a few ticks the parts are chance
		$costs{"kernel_$actor"} = $d{kernel} / ($d{user} + $d{kernel}) if $d{user} + $d{kernel} >= 20;
	}
	$costs{cpu_server} = $costs{cpu_worker} + $costs{cpu_library};
	$costs{requests} = ($after->{requests} - $before->{requests}) / $n;
	$costs{busy} = ($after->{busy} - $before->{busy}) / max(1, $after->{total} - $before->{total});
	return %costs;
}

# with_costs($server, %options): pgbench with these options, and in the result the costs of a
# transaction. All from the middle of the run: the start and the end of so many backends cost more
# than their transactions.
sub with_costs
{
	my ($server, %opt) = @_;
	my $ends = time + $opt{seconds};
	my $pgbench = $server->pgbench_start(%opt);
	my @backends;
	for (my $until = time + 30; time < $until; sleep 0.02)
	{
		@backends = pgbench_backends($server);
		last if @backends == $opt{clients};
	}
	my $left = max(0, $ends - time);
	sleep 0.1 * $left;
	my $before = account([$server], \@backends, [$pgbench]);
	sleep 0.7 * $left;
	my $after = account([$server], \@backends, [$pgbench]);
	my $result = $pgbench->finish;
	# where the machine is so late that backends may have ended, there is nothing to say
	return $result if $after->{time} > $ends;
	my $n = max(1, scalar grep { $_ >= $before->{time} && $_ < $after->{time} } @{ $result->{ends} // [] });
	return { %$result, costs_between($before, $after, $n) };
}

# Milliseconds that a write of 4 kB to a file of ours takes until it is on disk: below it nothing
# durable can be.
sub disk_latency
{
	open my $file, '>', "$work/tmp/disk" or die "disk: $!";
	my @took;
	foreach (1 .. 200)
	{
		my $start = time;
		syswrite $file, 'x' x 4096;
		$file->sync;
		push @took, 1000 * (time - $start);
	}
	close $file;
	unlink "$work/tmp/disk";
	return median(@took);
}

1;
