# growth - the backend's CPU time for ten times the work
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use BenchMeasure;
use BenchPage;
use BenchRuns;
use BenchServer;

# The most names that one ZooKeeper session can hold, in round figures.
use constant MOST_LOCKS => 8000;

my $array = q{SELECT cardinality(zk_locks_acquire(ARRAY(SELECT 'g/' || i FROM generate_series(1, N) i), timeout => '10 min'))};
my $each = 'FROM generate_series(1, N) i';

# Each row has a description, the larger value of N, the measured statement, and one that precedes it.
my @loads = (
	[ 'an array of names', MOST_LOCKS, $array ],
	[ 'locks acquired in one subtransaction each', MOST_LOCKS,
		q{DO $$ BEGIN FOR i IN 1 .. N LOOP BEGIN PERFORM zk_xact_lock_acquire('g/' || i); EXCEPTION WHEN division_by_zero THEN END; END LOOP; END $$} ],
	[ 'tokens of held locks', MOST_LOCKS, "SELECT count(zk_fencing_token('g/' || i)) $each", $array ],
	[ 'locks released by name', MOST_LOCKS, "SELECT count(zk_lock_release('g/' || i)) $each", $array ],
	[ 'fenced resources', 100_000, "SELECT count(zk_fence_check('g/' || i, 1)) $each" ]);

# Return the milliseconds of CPU time that a new backend takes for a transaction with this load.
sub load_cpu
{
	my ($server, $load, $n) = @_;
	my ($measured, $before) = map { s/\bN\b/$n/gr } $load->[2], $load->[3] // 'SELECT 1';
	my $now = q{SELECT split_part(pg_read_file('/proc/self/schedstat'), ' ', 1)};
	my $session = $server->session;
	$session->query("TRUNCATE zk_fence; SELECT zk_xact_lock_acquire('warm'); $before");

	my $start = $session->query($now);
	$session->query($measured);
	my $ms = ($session->query($now) - $start) / 1e6;
	$session->close;
	$server->wait_until('SELECT locks_used = 0 FROM zk_session');
	return { ms => $ms };
}

sub section_growth
{
	my $server = BenchServer->new('a', coordinator => ensemble($coordinators[0], 1),
		conf => "zklock.max_locks = 10000\nmax_locks_per_transaction = 4096\njit = off");
	foreach my $load (@loads)
	{
		my ($what, $n) = @$load;
		stage('growth', $what);
		my $r = take_turns($runs,
			large => sub { return load_cpu($server, $load, $n) },
			small => sub { return load_cpu($server, $load, $n / 10) });
		figure(sprintf('%s in one transaction: CPU time of the backend for %s compared with %s', $what, number($n), number($n / 10)),
			sprintf('%.1f ms, a tenth %.1f ms', $r->{large}{ms}, $r->{small}{ms}), [ ratios($r, 'large', 'small', 'ms') ]);
	}
	$server->stop;
	return;
}

1;
