# capacity - how much one ensemble carries, and what breaks first
#
# Makes a page of its own, doc/capacity.md. What this machine cannot show is extrapolated from the
# CPU time, the memory or the bytes that one more costs the node that has most to do.
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use HTTP::Tiny;
use List::Util qw(max sum);
use Time::HiRes qw(time sleep);
use BenchCost;
use BenchMeasure;
use BenchPage;
use BenchServer;
use ZkCli;

use constant {
	SERVERS => 32,
	LOADED => 4,    # of them, with
	CLIENTS => 16,    # each
	HELD => 8000,
	QUEUE => 20_000,
	SMALL => 32,    # megabytes of heap or of quota, of the ensemble that is broken
	PATIENCE => 240,    # seconds within which it has to be
	CRAWL => 5,    # so many seconds in a row at a tenth of the best rate count as broken
};

my %rows;

sub section_capacity
{
	my @products = map { measure_capacity(ensemble($_, $most_nodes, '-Dznode.container.maxPerMinute=60000')) } @coordinators;
	measure_breaking($_) foreach @coordinators;
	my $row = sub { my ($what, $field) = @_; return "| $what | " . join(' | ', map { $rows{$_}{$field} // '' } @products) . ' |'; };
	my $estimate = sub {
		my ($what, $field, $format, @measured) = @_;
		return "| $what | " . join(' | ', map { defined $_->{$field} ? sprintf("%s ($format)", @$_{ $field, @measured }) : '' } @rows{@products}) . ' |';
	};
	write_capacity(\@products,
		$estimate->('One processor, with idle servers', 'servers', 'each uses %s of processor time per second', 'server'),
		(map { $estimate->("One processor, with $_->[1]", "$_->[0] cycles", '%s each, at %s', "$_->[0] cycle", "$_->[0] rate") }
			[ batched => sprintf 'cycles from %d connections on each of %d servers', CLIENTS, LOADED ],
			[ single => sprintf 'cycles from one connection on each of %d servers, with pauses', SERVERS ],
			[ new => 'such cycles on new names' ]),
		$estimate->('2 GB of database, with cycles that are kept for an hour', 'new compacted', '%s each', 'new history'),
		$estimate->('1 GB of heap', 'held', '%s each', 'memory'),
		$estimate->('Cycles on new names until 1 GB of heap or quota is full', 'lasts', '%s with ' . SMALL . ' MB', 'broke'),
		$row->('What happens when it is full', 'error'),
		$row->('State of an existing lock, one session timeout after it is full', 'kept'),
		$row->("Removal of unused names' directories, in the best second", 'removed'),
		$row->(sprintf('Time to join a queue of %s', number(QUEUE)), 'place'));
	return;
}

# The CPU time that each node has spent.
sub spent_by_nodes
{
	my ($coordinator) = @_;
	return map { spent(glob '/proc/' . $coordinator->pid($_) . '/task/*')->{cpu} } $coordinator->all;
}

# What the busiest node spends while $code runs, in seconds.
sub busiest
{
	my ($coordinator, $code) = @_;
	my @before = spent_by_nodes($coordinator);
	$code->();
	my @after = spent_by_nodes($coordinator);
	return max(map { $after[$_] - $before[$_] } 0 .. $#after);
}

# Bytes that the first node needs, without garbage.
sub memory_of_node
{
	my ($coordinator) = @_;
	if ($coordinator->product eq 'etcd')
	{
		# two collections: what Go keeps in its pools outlives one
		my $profile;
		$profile = HTTP::Tiny->new(no_proxy => '127.0.0.1')->get($coordinator->url(1) . '/debug/pprof/heap?gc=1&debug=1') foreach 1, 2;
		return $profile->{content} =~ /^# HeapAlloc = (\d+)/m ? $1 : die 'etcd does not tell its heap';
	}
	my $pid = $coordinator->pid(1);
	system("jcmd $pid GC.run >/dev/null 2>&1") == 0 or die 'jcmd does not reach ZooKeeper';
	# of all generations, or of all regions
	return 1024 * sum(grep { defined } `jcmd $pid GC.heap_info` =~ /(?:generation|heap)\s+total \d+K, used (\d+)K/g);
}

sub thousands { my ($n) = @_; my $unit = 10**(length(int $n) - 2); return number($unit * int($n / $unit)); }

# What a cycle costs the busiest node, while so many clients of each of these servers run the script.
sub measure_cycles
{
	my ($coordinator, $load, $clients, $script, @servers) = @_;
	my $r = $rows{ $coordinator->product };
	# New names need the most space.
	my $has_history = $coordinator->product eq 'etcd' && $load eq 'new';
	my $run = sub {
		my ($for) = @_;
		my @running = map { $_->pgbench_start(script => $script, define => { server => $_->port }, clients => $clients, seconds => $for, log => 0) } @servers;
		return sum(map { $_->finish->{rate} } @running);
	};
	my $history = sub {
		# bbolt writes every 100 ms
		sleep 0.5;
		return $coordinator->status(1)->{dbSizeInUse} // 0;
	};

	progress("cycles: $load");
	$run->($seconds);
	my $before = $has_history ? $history->() : 0;
	my $rate;
	my $cpu = busiest($coordinator, sub { $rate = $run->(2 * $seconds) });
	my $cycles = $rate * 2 * $seconds;
	$r->{"$load rate"} = per_second($rate);
	$r->{"$load cycle"} = us(1e6 * $cpu / $cycles);
	$r->{"$load cycles"} = thousands($cycles / $cpu) . '/s';
	return unless $has_history;

	my $bytes = ($history->() - $before) / $cycles;
	$r->{"$load history"} = sprintf '%d bytes', $bytes;
	# Once in an hour etcd drops what is older than an hour: just before that it has the history of two.
	$r->{"$load compacted"} = thousands(2**31 / (2 * 3600) / max($bytes, 1)) . '/s';
	return;
}

# How many empty directories ZooKeeper removes in a second, once it has begun to.
sub removal_rate
{
	my ($zk) = @_;
	my $nodes = sub { return $zk->four_letter_word(1, 'srvr') =~ /^Node count: (\d+)/m ? $1 : die 'ZooKeeper does not tell its nodes' };
	my ($most, $until) = ($nodes->(), time + 120);
	# more than the last releases
	until ($nodes->() < $most - 2 * SERVERS)
	{
		die 'ZooKeeper removes no directories' if time > $until;
		sleep 0.1;
	}
	# The best second: the ensemble rests between its rounds.
	return max(map { my ($before, $start) = ($nodes->(), time); sleep 1; ($before - $nodes->()) / (time - $start) } 1 .. $seconds);
}

sub measure_capacity
{
	my ($coordinator) = @_;
	my $product = $coordinator->product;
	my $r = $rows{$product} = {};
	my $pause = 2 * $seconds;
	stage('capacity', $product);

	progress('nobody');
	my $alone = busiest($coordinator, sub { sleep $pause });
	progress(SERVERS . ' servers');
	my @servers = map {
		BenchServer->new("s$_", coordinator => $coordinator, connections => 40,
			conf => "shared_buffers = 1MB\nzklock.max_locks = " . ($_ == 1 ? HELD + 100 : 100))
	} 1 .. SERVERS;
	sleep 3;
	my $each = (busiest($coordinator, sub { sleep $pause }) - $alone) / $pause / SERVERS;
	# less than nothing is noise
	$r->{server} = us(1e6 * max($each, 1e-5));
	$r->{servers} = thousands(1 / max($each, 1e-5)) . ' servers';

	measure_cycles($coordinator, 'batched', CLIENTS, cycle(q{'c' || :server || '/l' || :client_id}), @servers[ 0 .. LOADED - 1 ]);
	# After such a pause a release has left on its own.
	my $rest = "\\sleep 5 ms\n";
	measure_cycles($coordinator, 'single', 1, cycle(q{'c' || :server || '/l0'}) . $rest, @servers);

	progress('locks');
	my $least = memory_of_node($coordinator);
	my @holders = map { $servers[0]->session } 1 .. 16;
	my $share = HELD / @holders;
	$holders[$_]->send(sprintf q{SELECT count(zk_lock_acquire('h/l' || i)) FROM generate_series(%d, %d) i}, $_ * $share + 1, ($_ + 1) * $share)
	  foreach 0 .. $#holders;
	$_->answer foreach @holders;
	my $memory = (memory_of_node($coordinator) - $least) / HELD;
	$r->{memory} = number($memory / 1024) . ' kB';
	$r->{held} = thousands(2**30 / $memory) . ' locks';
	$_->close foreach @holders;

	progress('a queue');
	fill_queue($coordinator, 'long/queue');
	my $waiter = $servers[0]->session;
	my $start = time;
	$waiter->send(q{DO $$ BEGIN PERFORM zk_lock_acquire('long/queue'); EXCEPTION WHEN query_canceled THEN END $$});
	$servers[0]->wait_until(sprintf(q{SELECT count(*) = 1 FROM zk_locks WHERE name = 'long/queue' AND ahead = %d}, QUEUE), 60, 0.001);
	$r->{place} = us(1e6 * (time - $start));
	$servers[0]->query(q{SELECT pg_cancel_backend(pid) FROM zk_locks WHERE name = 'long/queue'});
	$waiter->answer;

	# Last, since ZooKeeper is busy with what this leaves for minutes.
	measure_cycles($coordinator, 'new', 1, "\\set n random(1, 1000000000000)\n" . cycle(q{'new/' || :n}) . $rest, @servers);
	$r->{removed} = per_second(removal_rate($coordinator)) if $product eq 'ZooKeeper';
	$_->stop foreach @servers;
	stop_ensembles($coordinator);
	return $product;
}

# Cycles with new names, as fast as they go, until a small ensemble refuses them, or hardly answers.
sub measure_breaking
{
	my ($kind) = @_;
	stage('capacity', $kind, 'until it breaks');
	my $coordinator = start_ensemble($kind, 1, "small-$kind-", SMALL);
	my $r = $rows{ $coordinator->product };
	my $server = BenchServer->new('a', coordinator => $coordinator);
	my $holder = $server->session;
	$holder->query(q{SELECT zk_lock_acquire('kept')});
	my $script = "\\set n random(1, 1000000000000)\nSELECT zk_lock_acquire('new/' || :n, timeout => '10 s');\nSELECT zk_lock_release('new/' || :n);\n";
	my ($start, $done, $full, $error, @rates) = (time, 0);
	until ($error || time > $start + PATIENCE)
	{
		my $load = $server->pgbench(script => $script, clients => CLIENTS, seconds => 1, log => 0, may_fail => 1);
		$done += $load->{done};
		$error = $load->{error};
		push @rates, $load->{rate} // 0;
		# etcd does not look at its quota for the keys of locks. It does for the lease of a server that starts.
		$full //= $done if $kind eq 'etcd' && defined $coordinator->v3('lease/grant', { TTL => '10' })->{error};
		# A JVM whose heap is full may go on for minutes, and do little but collect garbage.
		last if @rates > CRAWL && max(@rates[ -1 * CRAWL .. -1 ]) < max(@rates) / 10;
	}
	my $broke = $error || time <= $start + PATIENCE;
	$full //= $done;
	$r->{broke} = ($broke ? '' : 'more than ') . number($full);
	if ($broke)
	{
		$r->{error} = !$error ? sprintf('throughput falls by %d %%', 100 * (1 - $rates[-1] / max(@rates)))
		  : $error =~ /refused lock/ ? 'new locks are refused' : $error =~ s/"new\/\d+"/"…"/r;
		$r->{lasts} = thousands($full * 1024 / SMALL) . ' cycles';
		sleep $server->query(q{SELECT setting::int / 1000 FROM pg_settings WHERE name = 'zklock.session_timeout'});
		$r->{kept} = $server->query(q{SELECT state FROM zk_locks WHERE name = 'kept'});
	}
	$holder->close;
	$server->stop;
	$coordinator->stop;
	return;
}

# So many others stand there.
sub fill_queue
{
	my ($coordinator, $name) = @_;
	my $directory = "/zklock/$name";
	if ($coordinator->product eq 'etcd')
	{
		foreach my $hundred (0 .. QUEUE / 100 - 1)
		{
			$coordinator->txn([], [ map { EtcdCli::put_op(sprintf('%s//stranger-%07d', $directory, 100 * $hundred + $_), '') } 0 .. 99 ]);
		}
		return;
	}
	$coordinator->create($directory, '', 'p');
	my ($code) = $coordinator->zkcli([ 'fill', "$directory/_c_00000000-0000-4000-8000-000000000000-lock-", QUEUE ], timeout => 600);
	die 'the queue cannot be filled' if $code != 0;
	return;
}

sub write_capacity
{
	my ($products, @rows) = @_;
	my %text = (
		ZooKeeper => <<'END',
**On ZooKeeper**, the first limit is [the rate of new names](zookeeper.md#load-and-limits). The table
has their removal with the setup's `znode.container.maxPerMinute`. If that is too slow, map your IDs
to a fixed set of names. With reused names, the
limit is the disk: every node writes twice for a lock that is requested alone, a slow fsync limits throughput before the processor does,
and the log grows until `autopurge` runs. One server is limited to 900 kB of paths, about 9,000 locks with names of 30 bytes. Clients that read a
lock's whole queue, such as Curator, reject responses above 1 MB, or about 17,000 contenders; zklock accepts them.
END
		etcd => <<'END',
**On etcd**, the first limit is [the database's quota](etcd.md#compaction-and-the-quota).
The table counts cycles until etcd refuses a
new session. With a retention of one hour,
the database holds up to two hours of history. A sustained rate above that in the table needs a shorter retention or a larger
quota, and longer names need more space. The next limit is the disk. A lock's queue is limited to about 100,000 contenders,
because zklock rejects responses above 64 MB.
END
	);
	write_page('capacity.md',
		"# Capacity\n\n",
		wrapped('The leader limits the throughput of a coordinator. The table shows how much load it can carry. A *cycle* is one '
			. 'acquisition and one release of a lock. A figure before parentheses is a linear extrapolation from the measurement in them.'),
		"\n", table('| | ' . join(' | ', @$products) . ' |', @rows), "\n",
		wrapped('Plan with the rows for one connection on each server. Many connections of one server cost less, because its worker '
			. 'sends their requests together. Keep half of the leader\'s processor idle: a busy node responds late, which shortens the '
			. 'servers\' leases. Give a node at least twice the heap that its locks use, to allow for garbage, and give etcd memory '
			. 'for its database too.'),
		"\n",
		(map { (wrapped(join ' ', split /\n/, $text{$_}), "\n") } @$products),
		wrapped('Each scheduled job keeps up to 2 kB of attempts in the coordinator, outside the limit of 10,000 records. On etcd, a tick '
			. 'adds about 4 kB until compaction, or half of that if `zklock.job_history` is off.'),
		"\n",
		wrapped('In mode `target`, each call reads the target, even if nothing is due. A scheduler such as pg_cron opens a new '
			. 'session for each call, so each one logs in there.'),
		"\n",
		wrapped(how_made(sprintf 'Each figure is from one measurement, and a rate is from a run of %d s, on %s.', 2 * $seconds,
				$most_nodes == 1 ? 'one node' : "$most_nodes nodes")));
	return;
}

1;
