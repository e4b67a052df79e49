# Chaos: two PostgreSQL servers, three nodes of the coordinator, a random workload, the random
# faults of ZkFaults, and a checker over what happened.
#
#	test/chaos [MINUTES] [SEED]
#
# Every transaction writes a row with the token of the lock that it holds; PostgreSQL keeps
# the time of each commit. Afterwards, from both databases and from what the clients were
# answered: no commit under a token after a higher token of the same lock was granted
# in a mode that excludes it; tokens rise in the order of the grants; every statement ended;
# no node is left. One of the locks is taken in all modes, and downgraded; the others
# exclusively; clients that take several at once, and a row after them, do it in one order, so no
# statement may fail with 40P01. Of two jobs, one gives each tick to one claimant at most; the other leaves none out, and gives
# none out again that was acknowledged as done.
#
# The seed decides what is tried and when, not how the machine schedules it: a seed that
# found something is likely, not sure, to find it again. CHAOS_MINUTES, CHAOS_SEED.
#
# Tier: long.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time sleep);
use PostgreSQL::Test::Utils qw(slurp_file);
use ZkFaults;
use ZkTest;

my $minutes = $ENV{CHAOS_MINUTES} // 3;
my $seed = $ENV{CHAOS_SEED} // 1;
my @locks = map { "chaos/lock $_" } 'a' .. 'd';
my $shared = $locks[-1];
my @extra = map { "chaos/lock $_" } qw(a1 a2 b1 c1 e);    # taken only together with others
my @jobs = ('chaos/once', 'chaos/retry');
my $first_tick = int time;
my (%claimed, %finished);    # job => tick => how often; when that was known
use constant CLIENTS => 7;    # of each server

srand $seed;
note "seed $seed, $minutes minutes";

# With an odd seed the faults of links are those of the first server only: the second one takes
# over what the first one loses. And a ZooKeeper node that is cut off from the others answers its clients
# for longer than a lease.
my $one_sided = $seed % 2;
my ($zk, $conf) = start_chaos_coordinator($one_sided);
my @servers = map {
	zk_server($_, $zk, $one_sided && $_ eq 'b' ? (hosts => $zk->direct_hosts) : (), conf => $conf . <<'END')
track_commit_timestamp = on
deadlock_timeout = 100ms
END
} 'a', 'b';
$_->safe_psql('postgres', <<'END') foreach @servers;
CREATE TABLE work (lock text, token bigint, client text, mode text);
CREATE TABLE busy AS SELECT 0 AS n;
CREATE PROCEDURE wait_for(INOUT what text, INOUT lock text, INOUT mode text, timeout interval, INOUT token bigint DEFAULT NULL, INOUT at numeric DEFAULT NULL)
LANGUAGE plpgsql AS $$
BEGIN
	CALL zk_lock_wait(lock, mode, timeout, token);
	at := extract(epoch FROM clock_timestamp());
END $$;
END

my (@grants, %count, @violations);
my $violations = 0;

sub violation
{
	my ($text) = @_;
	$violations++;
	push @violations, $text if @violations < 20;
	return;
}

# ---------------------------------------------------------------------
# The workload: each client is a little program of statements, one at a time

sub new_client
{
	my ($server, $number) = @_;
	return { server => $server, name => $server->name . $number, todo => [], session => undef, free_at => 0 };
}

# Connect without waiting for a server that is just restarting.
sub connect_client
{
	my ($client) = @_;
	my $session = eval { ZkTest::Session->new($client->{server}, name => $client->{name}) };
	$client->{free_at} = time + 0.3 unless $session;
	$client->{session} = $session;
	return;
}

# A tick of a job: of the second that it is, or the next one that is due.
sub tick_program
{
	my $linger = sprintf 'SELECT pg_sleep(%.3f)', rand(pick(0.02, 0.3, 1.5));
	my $now = int time;
	return ("SELECT 'claimed', 'chaos/once', $now, zk_tick_claim('chaos/once', to_timestamp($now))", $linger, q{SELECT zk_tick_done('chaos/once')})
	  if chance(50);
	return ("SELECT 'claimed', 'chaos/retry', extract(epoch FROM t)::bigint, zk_tick_claim('chaos/retry', t, true) "
		  . "FROM (SELECT coalesce(zk_tick_last('chaos/retry') + interval '1 s', to_timestamp($first_tick)) AS t OFFSET 0) AS next",
		$linger, q{SELECT 'finished', 'chaos/retry', TICK, zk_tick_done('chaos/retry')});
}

# The next piece of work, as statements; "TOKEN", "MODE" and "TICK" stand for what was granted.
sub program
{
	my ($client) = @_;
	return tick_program() if chance(12);
	my $lock = pick(@locks);
	my $timeout = pick('50 ms', '300 ms', '2 s', '5 s');
	my $insert = "INSERT INTO work VALUES ('$lock', TOKEN, '$client->{name}', 'MODE')";
	my $mode = $lock eq $shared ? pick('exclusive', 'read', 'read', 'read', 'write') : 'exclusive';
	my $linger = sprintf 'SELECT pg_sleep(%.3f)', rand(pick(0.02, 0.3, 1.5, 8));
	# evaluated after the grant, from left to right
	my $acquire = sub {
		my ($function, $as) = @_;
		$as //= $mode;
		my $arguments = "'$lock', '$as'" . ($function =~ /try/ ? '' : ", timeout => '$timeout'");
		return "SELECT 'granted', '$lock', '$as', $function($arguments), extract(epoch FROM clock_timestamp())";
	};
	my @settings = (
		'SET statement_timeout = ' . (chance(15) ? pick(5, 50, 400) : 0),
		"SET zklock.idle_loss = '" . pick('terminate', 'doom') . q{'});
	my $end = chance(85) ? 'COMMIT' : 'ROLLBACK';

	return (@settings, $acquire->('zk_lock_acquire', 'write'), $insert, $acquire->('zk_lock_acquire', 'read'),
		"SELECT zk_lock_release('$lock', 'write')", $insert, $linger, $insert, "SELECT zk_lock_release('$lock')")
	  if $lock eq $shared && chance(30);

	return (@settings, "CALL wait_for('granted', '$lock', '$mode', '$timeout')", $insert, $linger, $insert, "SELECT zk_lock_release('$lock')")
	  if chance(10);

	# Two to seven at once, some of them in a batch of tries. The row of $lock is the last, and so its token is "TOKEN".
	if ($lock ne $shared && chance(40))
	{
		my @others = (pick(grep { $_ ne $lock && $_ ne $shared } @locks, @extra));
		push @others, grep { $_ ne $others[0] && chance(60) } @extra if chance(80);
		my $names = 'ARRAY[' . join(', ', map { "'$_'" } @others, $lock) . ']';
		my $call = chance(80) ? "zk_xact_locks_acquire($names, timeout => '$timeout')" : "zk_xact_locks_try_acquire($names)";
		my $both = "SELECT 'granted', name, 'exclusive', token, extract(epoch FROM clock_timestamp()) "
		  . "FROM unnest($names, $call) AS granted (name, token)";
		my $insert_other = 'INSERT INTO work VALUES '
		  . join ', ', map { "('$_', zk_fencing_token('$_'), '$client->{name}', 'exclusive')" } @others;
		# or one who holds several locks waits for a row, as those do who hold others
		my @row = chance(50) ? ($linger) : (q{SET LOCAL lock_timeout = '5 s'}, 'UPDATE busy SET n = n + 1', 'SELECT pg_sleep(random() * 0.3)');
		return (@settings, 'BEGIN', $both, $insert, $insert_other, @row, $insert, $insert_other, $end);
	}

	my @body =
	    chance(40) ? ($acquire->('zk_xact_lock_acquire'), $insert, $linger, $insert)
	  : chance(30) ? ('SAVEPOINT s', $acquire->('zk_xact_lock_acquire'), $insert, $linger,
		chance(50) ? ('ROLLBACK TO s', $acquire->('zk_xact_lock_acquire'), $insert) : 'RELEASE s')
	  : chance(40) ? ($acquire->('zk_xact_lock_try_acquire'), $insert, $linger)
	  : ($acquire->('zk_lock_acquire'), $insert, $linger, "SELECT zk_lock_release('$lock')");
	return (@settings, 'BEGIN', @body, $end) if chance(70);
	return (
		@settings,
		$acquire->(pick('zk_lock_acquire', 'zk_lock_try_acquire')),
		$insert, $linger, $insert,
		"SELECT zk_lock_release('$lock')");
}

# A client that has nothing to do takes a lock and says nothing for long.
sub hold_vigil
{
	my ($client) = @_;
	my $lock = pick(@locks);
	return if !$client->{session} || defined $client->{sql} || @{ $client->{todo} };
	$client->{todo} = [
		'SET statement_timeout = 0', 'BEGIN',
		"SELECT 'granted', '$lock', 'exclusive', zk_xact_lock_try_acquire('$lock'), extract(epoch FROM clock_timestamp())",
		"INSERT INTO work VALUES ('$lock', TOKEN, '$client->{name}', 'MODE')", 'SELECT pg_sleep(8)',
		"INSERT INTO work VALUES ('$lock', TOKEN, '$client->{name}', 'MODE')", 'COMMIT' ];
	return;
}

# Give up the rest of the program, and everything it holds.
sub abandon
{
	my ($client) = @_;
	$client->{todo} = [ 'ROLLBACK', 'SET statement_timeout = 0', 'SELECT zk_lock_release_all()' ];
	$client->{token} = undef;
	return;
}

sub hear
{
	my ($client, $answer) = @_;
	my $sql = $client->{sql};

	$count{statements}++;
	if ($client->{session}{ended})
	{
		$count{'connections lost'}++;
		$client->{session}->kill_client;
		$client->{session} = undef;
		$client->{todo} = [];
		$client->{free_at} = time + 0.2;
		return;
	}
	if ($answer =~ /ERROR:  (\w{5}): (.*)/)
	{
		$count{"error $1"}++;
		# no limit should be near, but the ensemble may give a number twice (ZOOKEEPER-1549)
		diag "$client->{name}: $sql\n$answer" if $1 eq '54000';
		# all take their locks in one order
		violation("$client->{name}: $sql: $1 $2") if $1 eq 'XX000' || $1 eq '42601' || $1 eq '40P01';
		abandon($client) unless $sql eq 'ROLLBACK' || $sql =~ /release_all/;
	}
	elsif ($answer =~ /^granted\|/m)
	{
		while ($answer =~ /^granted\|(.*)\|(\w+)\|(\d*)\|([\d.]+)$/mg)
		{
			my ($lock, $mode, $token, $at) = ($1, $2, $3, $4);
			return abandon($client) if $token eq '';
			$count{downgrades}++ if $mode eq 'read' && $token == ($client->{token} // 0);
			($client->{token}, $client->{mode}) = ($token, $mode);
			push @grants, [ $lock, $token, $at, $client->{name}, $mode ];
		}
		$count{'several at once'}++ if $sql =~ /locks_(?:try_)?acquire/;
		$count{'three or more at once'}++ if $answer =~ /(?:^granted\|.*\n?){3}/m;
		$count{'waits by CALL'}++ if $sql =~ /^CALL/;
	}
	elsif ($answer =~ /^claimed\|(.*)\|(\d+)\|(\d*)$/m)
	{
		my ($job, $tick, $token) = ($1, $2, $3);
		return abandon($client) if $token eq '';
		$client->{tick} = $tick;
		$claimed{$job}{$tick}++;
		$count{"ticks of $job"}++;
		violation("$job: tick $tick is given out for the second time") if $job eq 'chaos/once' && $claimed{$job}{$tick} > 1;
		violation("$job: tick $tick is given out after it was done") if $client->{sent} > ($finished{$job}{$tick} // 'inf');
	}
	elsif ($answer =~ /^finished\|(.*)\|(\d+)\|t$/m)
	{
		$finished{$1}{$2} = time;
	}
	return;
}

sub drive
{
	my ($client, $may_start) = @_;

	return if time < $client->{free_at};
	if (!$client->{session})
	{
		connect_client($client) if $may_start;
		return;
	}
	if (defined $client->{sql})
	{
		my $answer = $client->{session}->wait(0);
		if (!defined $answer)
		{
			violation("$client->{name}: no answer for 40 s: $client->{sql}"), $client->{sent} += 1e6
			  if time - $client->{sent} > 40;
			return;
		}
		hear($client, $answer);
		$client->{sql} = undef;
		return unless $client->{session};
	}
	if (!@{ $client->{todo} })
	{
		return unless $may_start;
		$client->{todo} = [ program($client) ];
	}
	my $sql = shift @{ $client->{todo} };
	my $token = $client->{token} // 0;
	my $mode = $client->{mode} // '';
	$sql =~ s/TOKEN/$token/;
	$sql =~ s/MODE/$mode/;
	$sql =~ s/TICK/$client->{tick}/ if defined $client->{tick};
	$client->{sql} = $sql;
	$client->{sent} = time;
	$client->{session}->send($sql);
	return;
}

# ---------------------------------------------------------------------

my @clients;
foreach my $server (@servers)
{
	push @clients, map { new_client($server, $_) } 1 .. CLIENTS;
}

my $end = time + 60 * $minutes;
begin_faults(seed => $seed, servers => \@servers, clients => \@clients, count => \%count, vigil => \&hold_vigil);

while (time < $end)
{
	drive($_, $_->{server} != $servers[0] || !in_quiet_period()) foreach @clients;
	advance_faults();
	sleep 0.003;
}

# Peace. Everything that was asked for ends, and then nothing is left.
end_faults();
my $settled = poll_until(
	sub {
		drive($_, 0) foreach @clients;
		return !grep { $_->{session} && (defined $_->{sql} || @{ $_->{todo} }) } @clients;
	}, 60);
ok(defined $settled, 'every statement ended')
  or diag join "\n", map { "$_->{name}: $_->{sql}" } grep { defined $_->{sql} } @clients;
foreach my $client (grep { $_->{session} } @clients) { $client->{session}->quit }

$zk->wait_for_quorum;
make_room() if on_etcd();
foreach my $server (@servers)
{
	$server->poll_query_until('postgres', 'SELECT true');
	wait_for_lease($server);
}
my $clean = poll_until(sub { !grep { contenders($zk, $_) } @locks, @extra, @jobs });
ok(defined $clean, 'no node is left') or diag join "\n", map { my $l = $_; map { "$l/$_" } contenders($zk, $l) } @locks, @extra, @jobs;
my $last_tick = $servers[1]->safe_psql('postgres', q{SELECT extract(epoch FROM zk_tick_last('chaos/retry'))::bigint});
is(join(' ', grep { !$claimed{'chaos/retry'}{$_} } $first_tick .. $last_tick), '', 'no tick is over that nobody was given');

# What happened, in order.
my @commits;
foreach my $server (@servers)
{
	push @commits, map { [ split /\|/ ] } split /\n/, $server->safe_psql('postgres',
		'SELECT lock, token, extract(epoch FROM pg_xact_commit_timestamp(xmin)), client, mode FROM work');
}
my %grants_of;
push @{ $grants_of{ $_->[0] } }, $_ foreach @grants;

foreach my $lock (sort keys %grants_of)
{
	my @by_time = sort { $a->[2] <=> $b->[2] } @{ $grants_of{$lock} };
	my (%highest, $before);    # so far, of all and of those that are not shared
	foreach my $after (@by_time)
	{
		my ($token, $client, $mode) = @{$after}[ 1, 3, 4 ];
		# the same token again is the same backend that takes what it holds
		$before = $highest{ $mode eq 'read' ? 'alone' : 'all' };
		violation(sprintf '%s: token %d granted at %.6f to %s for %s, after %d at %.6f to %s for %s', $lock,
			@{$after}[ 1 .. 4 ], @{$before}[ 1 .. 4 ])
		  if $before && ($token < $before->[1] || ($token == $before->[1] && $client ne $before->[3]));
		foreach my $of ('all', $mode eq 'read' ? () : 'alone')
		{
			$highest{$of} = $after if !$highest{$of} || $token > $highest{$of}[1];
		}
	}
	foreach my $commit (grep { $_->[0] eq $lock } @commits)
	{
		my ($next) = grep { $_->[1] > $commit->[1] && ($_->[4] ne 'read' || $commit->[4] ne 'read') } @by_time;
		violation(sprintf '%s: %s committed token %d at %.6f, but %s was granted token %d at %.6f', $lock,
			$commit->[3], $commit->[1], $commit->[2], $next->[3], $next->[1], $next->[2])
		  if $next && $commit->[2] > $next->[2];
		violation("$lock: a row without a grant: token $commit->[1]")
		  if $commit->[1] != 0 && !grep { $_->[1] == $commit->[1] } @by_time;
	}
}
is($violations, 0, 'never two holders, no stale commit, tokens rise in the order of the grants');
diag join "\n", "seed $seed", @violations if $violations;
diag 'the nodes of ZooKeeper report different data, so they may have lost writes: see "Versions" in doc/zookeeper.md'
  if $violations && grep { slurp_file($zk->_log_file($_)) =~ /Digests are not matching/ } $zk->all;

cmp_ok(scalar @grants, '>', 20 * $minutes, scalar(@grants) . ' grants, ' . scalar(@commits) . ' rows committed');
cmp_ok($count{'three or more at once'} // 0, '>', 0, 'calls for three or more locks succeeded');
is($count{'error 40P01'} // 0, 0, 'no ordered caller is reported as deadlocked');
# Whoever is told so hears ZK001, if he is not idle and his connection ended.
my $lapses = () = map { slurp_file($_->logfile) =~ /lease lapsed, [1-9]\d* held/g } @servers;
cmp_ok($lapses, '>', 0, "$lapses times a lease lapsed while locks were held")
  if $minutes >= 5;    # a shorter run may have been lucky
is(join(', ', grep { !$count{"fault: $_"} } fault_names()), '', 'every kind of fault has struck') if $minutes >= 10;
# The members say themselves how long their disks took.
if (on_etcd())
{
	my @slow = map { slurp_file($zk->_log_file($_)) =~ /slow fdatasync.*?"took":"([\d.]+)s"/g } $zk->all;
	cmp_ok(scalar @slow, '>', 0, 'disks stood still, in seconds: ' . join ', ', @slow) if $count{'fault: disk of a node frozen'};
}
@count{'grants', 'rows committed'} = (scalar @grants, scalar @commits);
note join ', ', map { "$_: $count{$_}" } sort keys %count;

$_->stop foreach @servers;
done_testing();
