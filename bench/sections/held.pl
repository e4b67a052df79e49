# held - 8,000 locks held: heartbeats, latency, memory
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use Time::HiRes qw(time sleep);
use BenchMeasure;
use BenchPage;
use BenchRuns;
use BenchServer;

use constant HELD => 8000;

sub section_held
{
	measure_held(ensemble($_, 1)) foreach $full ? @coordinators : $coordinators[0];
	note('8,000 locks: the two servers, with and without the locks, share one coordinator and are measured alternately. Shared '
			. 'memory is allocated at startup for all of `zklock.max_locks`. The worker\'s memory is the growth of RssAnon.');
	return;
}

sub measure_held
{
	my ($coordinator) = @_;
	my $product = $coordinator->product;
	my $conf = 'zklock.max_locks = 10000';
	my ($loaded, $empty) = map { BenchServer->new($_, coordinator => $coordinator, conf => $conf) } qw(full empty);
	# so that what the worker allocates once is not counted
	$loaded->pgbench(script => cycle("'h/l' || :client_id"), clients => 64, seconds => 1);
	my $worker = $loaded->worker;
	my $memory = sub { return (BenchServer::slurp("/proc/$worker/status") =~ /^RssAnon:\s+(\d+) kB/m)[0] };
	my $before = $memory->();

	stage('held', $product);
	progress('acquiring');
	my @holders = map { $loaded->session } 1 .. 16;
	my $each = HELD / @holders;
	foreach my $i (0 .. $#holders)
	{
		$holders[$i]->send(sprintf q{SELECT count(zk_lock_acquire('h/l' || i)) FROM generate_series(%d, %d) i},
			$i * $each + 1, ($i + 1) * $each);
	}
	$_->answer foreach @holders;
	die 'some are missing' unless $loaded->query(q{SELECT count(*) FROM zk_locks WHERE state = 'held'}) == HELD;
	sleep 2;
	my $per_lock = ($memory->() - $before) * 1024 / HELD;

	# each heartbeat of both servers, as they come
	my %seen;
	my $listen = sub {
		my ($for) = @_;
		my $until = time + $for;
		my %beats = (full => [], empty => []);
		while (time < $until || grep { !@$_ } values %beats)
		{
			foreach my $server ($loaded, $empty)
			{
				my ($at, $took) = split /\|/, $server->query('SELECT heartbeats, extract(epoch FROM heartbeat_round_trip) * 1e6 FROM zk_session');
				push @{ $beats{ $server->{name} } }, $took if ($seen{ $server->{name} } //= $at) != $at;
				$seen{ $server->{name} } = $at;
			}
			sleep 0.1;
		}
		return { map { $_ => median(@{ $beats{$_} }) } keys %beats };
	};
	my $r = take_turns($runs,
		full => sub { return $loaded->pgbench(script => cycle("'s/lock'"), seconds => $_[0]) },
		empty => sub { return $empty->pgbench(script => cycle("'s/lock'"), seconds => $_[0]) },
		$full ? (listen => sub { return $listen->(2 * $_[0]) }) : ());
	my @latencies = ratios($r, 'full', 'empty', 'median');
	figure("8,000 locks held, $product: round trip of a heartbeat compared with none held",
		us($r->{listen}{full}) . ', none held ' . us($r->{listen}{empty}), [ map { $_->{full} / $_->{empty} } @{ $r->{listen}{all} } ])
	  if $full;
	figure('the same: acquire and release of another lock',
		us($r->{full}{median}) . ', none held ' . us($r->{empty}{median}), \@latencies);
	tell_users('Overhead and scaling', "A free lock while the server holds 8,000 others, on $product", us($r->{full}{median}), 'none held', \@latencies)
	  if $product eq ensemble($coordinators[0], 1)->product;
	$_->close foreach @holders;
	$_->stop foreach $loaded, $empty;
	return unless $full;

	my %size;
	foreach my $max_locks (16, 16384)
	{
		my $server = BenchServer->new('memory', coordinator => $coordinator, conf => "zklock.max_locks = $max_locks");
		$size{$max_locks} = $server->query(q{SELECT sum(allocated_size) FROM pg_shmem_allocations WHERE name LIKE 'zklock%'});
		$server->stop;
	}
	my $shared = ($size{16384} - $size{16}) / (16384 - 16);
	figure("memory per lock, $product: shared, and in the worker of one that is held",
		sprintf('%.0f + %.0f bytes', $shared, $per_lock), [ ($shared + $per_lock) / 1024 ], 'KiB');
	return;
}

1;
