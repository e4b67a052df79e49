# Many connections of two servers ask for a few names, in random programs. Holders never conflict, tokens rise,
# each tick is claimed once, every request ends, and nothing stays in the coordinator.
#
# A trial has several rounds for each mix of programs, with other faults in each. No fault may cost a lock.
# CROWD_SEEDS is a seed or a range, such as 1-30. A seed fixes the programs and the faults, but not the timing.

use strict;
use warnings;

use List::Util qw(shuffle);
use Test::More;
use ZkCrowd;
use ZkCrowdLedger;
use ZkCrowdPrograms qw(program program_kinds pick);
use ZkTest;

use constant CLIENTS => 20;
use constant BURSTS => 4;

# The worker checks each queue every 15 s.
use constant LONG_WAIT => 17;

my ($first_seed, $last_seed) = ($ENV{CROWD_SEEDS} // 1) =~ /^(\d+)(?:-(\d+))?$/ or die 'invalid CROWD_SEEDS';

# Only the first server goes through the proxy, so the second one works on while a connection is cut.
my $zk = coordinator(tick => 2000, proxy => 1)->start;
my $conf = "zklock.session_timeout = 30s\nlog_statement = none";
my @nodes = (zk_server('a', $zk, conf => $conf), zk_server('b', $zk, conf => $conf, hosts => $zk->direct_hosts(1)));

my $ledger = ZkCrowdLedger->new;
my $crowd = ZkCrowd->new($ledger);
my @servers = map { { node => $_ } } @nodes;
foreach my $server (@servers)
{
	$server->{clients} = [ map { $crowd->add_client($server->{node}) } 1 .. CLIENTS ];
	$server->{blocker} = $crowd->add_client($server->{node});
}

my %defaults = (width => 4, modes => [qw(exclusive write read read)], hows => [qw(wait wait wait try timeout cancel)]);
my %mixes = (
	'one long queue' => { kinds => ['single'], width => 1, modes => ['exclusive'], hows => [qw(wait wait wait cancel)] },
	'exclusive locks' => { kinds => [qw(single transaction nested)], modes => ['exclusive'] },
	'readers and writers' => { kinds => ['single'], width => 3, hows => ['wait'] },
	'downgrades' => { kinds => [qw(single downgrade)], width => 3 },
	'tries' => { kinds => [qw(single single downgrade semaphore)], width => 3, hows => ['try'], repeats => 6 },
	'several locks' => { kinds => [qw(single several)], width => 6 },
	'new names' => { kinds => [qw(single transaction)], width => 60, repeats => 3, is_new => 1 },
	'semaphores' => { kinds => ['semaphore'] },
	'ticks' => { kinds => ['claim'], width => 6 },
	'everything' => { kinds => [ program_kinds() ] });

# The proxy's names of the requests that create, delete and read.
my @operations = on_etcd() ? qw(create create delete read) : (15, 14, 19, 2, 12);

my %stopped;
END { kill 'CONT', keys %stopped; }

sub stop_for
{
	my ($seconds, $pid) = @_;
	kill 'STOP', $pid;
	$stopped{$pid} = 1;
	return $crowd->after($seconds, sub { kill 'CONT', $pid; delete $stopped{$pid} });
}

# The requests of a burst gather while the worker is stopped. Some backends then notice their answers late.
sub plan_bursts
{
	my ($round, $server) = @_;
	my @clients = shuffle @{ $server->{clients} };
	foreach my $burst (0 .. BURSTS - 1)
	{
		my $start = 0.06 * $burst + rand 0.02;
		$crowd->after($start, sub { stop_for(0.03, $server->{worker}) });
		foreach my $client (splice @clients, 0, CLIENTS / BURSTS)
		{
			my @programs = map { program($round) } 1 .. $round->{repeats} // pick(1, 2);
			$crowd->after($start, sub { $crowd->start($client, @programs) });
			$crowd->after($start + 0.02, sub { stop_for(0.25, $client->{pid}) }) if rand() < 0.25;
		}
	}
	return;
}

# Hold all names of the round for that long, so that the others queue.
sub block_for
{
	my ($round, $seconds, $mode) = @_;
	my $blocker = pick(@servers)->{blocker};
	$mode //= pick(@{ $round->{modes} });
	my $list = join ',', @{ $round->{names} };
	my $acquire = { sql => "SELECT zk_locks_acquire('{$list}', '$mode')", names => $round->{names}, mode => $mode };
	my $release = { sql => 'SELECT zk_lock_release_all()', releases => 'all' };
	$crowd->start($blocker, [$acquire]);
	$crowd->run;
	return $crowd->after($seconds, sub { $crowd->start($blocker, [$release]) });
}

sub cut_connection
{
	my @command = (pick(qw(lose_reply lose_reply lose_request)), pick(@operations));
	return $crowd->after(rand 0.2, sub { $zk->proxy(1, @command) });
}

# The new workers take over the requests of the old ones, while readers hold and writers wait.
sub restart_workers
{
	my ($round) = @_;
	block_for($round, 2, 'read');
	$_->{ended_worker} = $_->{worker} foreach @servers;
	return $crowd->after(0.25 + rand 0.1, sub { kill 'TERM', map { $_->{worker} } @servers });
}

my %faults = (
	'no fault' => sub { },
	'a short wait' => sub { block_for(shift, 0.4) },
	'a long wait' => sub { block_for(shift, LONG_WAIT, 'write') },
	'a cut connection' => \&cut_connection,
	'a new worker' => \&restart_workers);

sub find_worker
{
	my ($server) = @_;
	my $ended = $server->{ended_worker} // 0;
	poll_until(sub { ($server->{worker} = worker_of($server->{node}) || $ended) != $ended }) // die 'no worker';
	return;
}

# A tick that the coordinator has recorded must have been given to a client, and the reverse.
sub check_ticks
{
	my ($round) = @_;
	my $tick = $round->{number};
	foreach my $job (@{ $round->{jobs} })
	{
		my $answer;
		my $query = "SELECT zk_tick_last('$job') = to_timestamp($tick)";
		poll_until(sub { defined($answer = eval { sql($nodes[1], $query) }) }) // die $@;
		my $is_right = $answer eq 't' ? $crowd->may_have_claimed($job, $tick) : !$ledger->is_claimed($job, $tick);
		$ledger->add_fault("$job: the record of tick $tick contradicts the answers") unless $is_right;
	}
	return;
}

my $rounds = 0;

sub run_round
{
	my ($mix, $fault) = @_;
	my $round = { %defaults, %{ $mixes{$mix} }, number => ++$rounds };

	# A name is new or in use. Some are a prefix or the parent of another one.
	my @suffixes = ('n', 'n1', 'n/1', map { "x$_" } 1 .. 60)[ 0 .. $round->{width} - 1 ];
	$round->{names} = [ map { 'crowd/' . ($round->{is_new} ? $rounds : pick('old', 'old', $rounds)) . $_ } @suffixes ];
	$round->{jobs} = [ map { ("job/old$_", "job/$rounds$_") } @suffixes ];

	find_worker($_) foreach @servers;
	$zk->proxy(1, 'delay', pick(0, 1, 4));
	$faults{$fault}->($round);
	plan_bursts($round, $_) foreach @servers;
	$crowd->run;
	$zk->proxy(1, 'pass');
	check_ticks($round) if !$ledger->faults && grep { $_ eq 'claim' } @{ $round->{kinds} };
	return;
}

sub contenders_left
{
	my $contender = on_etcd() ? qr{//} : qr{/_c_};
	return grep { $_ =~ $contender } $zk->lsr(ROOT, timeout => $PostgreSQL::Test::Utils::timeout_default);
}

# Return whether the trial has passed.
sub run_trial
{
	my ($seed) = @_;
	srand $seed;
	my @plan = map { ([ $_, 'no fault' ], [ $_, 'a short wait' ], [ $_, 'a cut connection' ]) } sort keys %mixes;
	push @plan, map { [ $_, 'a new worker' ] } 'downgrades', 'semaphores', 'everything';
	push @plan, [ 'readers and writers', 'a long wait' ];

	# The harness draws random numbers too, so each round has its own seed.
	foreach my $entry (map { [ @$_, int rand 2**31 ] } shuffle @plan)
	{
		my ($mix, $fault, $round_seed) = @$entry;
		srand $round_seed;
		run_round($mix, $fault);
		is(join("\n", $ledger->faults), '', "seed $seed: the crowd keeps the rules: $mix, $fault") or return 0;
	}
	poll_until(sub { !contenders_left() });
	return is(join(' ', contenders_left()), '', "seed $seed: nothing stays in the coordinator");
}

foreach my $seed ($first_seed .. $last_seed // $first_seed)
{
	next if run_trial($seed);
	diag("to repeat it: CROWD_SEEDS=$seed test/run --coordinator \L$coordinator\E 450");
	done_testing();
	exit;
}

cmp_ok($crowd->count($_), '>', 0, "the trial has reached the outcome \"$_\"") foreach program_kinds(), qw(null 55P03 57014);
like($zk->proxy(1, 'status'), qr/fired=[1-9]/, 'it has cut a connection');
answer_becomes($_, 'SELECT count(*) FROM zk_locks', 0, 'no request stays in ' . $_->name) foreach @nodes;
$_->stop foreach @nodes;
done_testing();
