# Three nodes of the coordinator and their faults. What one node's death or silence costs is a
# reconnection and nothing else; what cuts the holder off costs it the lock, and it knows
# before anybody else has it.
#
# It runs alone: with T = 4 s the way out of a black hole has half a second to spare, and
# the promise is about a server that gets the processor. If the lease runs short nevertheless, the
# fault is repeated.
#
# ENSEMBLE_TRIALS (default 1) repeats each fault. ENSEMBLE_ONLY=survivals runs only those that
# must not cost the lock, ENSEMBLE_ONLY=leader only the leader's death.

use strict;
use warnings;

use Test::More;
use List::Util qw(min);
use Time::HiRes qw(time sleep);
use ZkTest;

my $trials = $ENV{ENSEMBLE_TRIALS} // 1;
my $only = $ENV{ENSEMBLE_ONLY} // '';
# ZooKeeper: a proxy between the nodes accepts for a new leader that does not listen yet: its follower
# finds the connection closed, gives up where it would have tried again, and the election is
# over only after initLimit. So there is one only where something is to be cut.
my $zk = coordinator(nodes => 3, tick => 2000, proxy => 1, quorum_proxy => $only eq '')->start;

# One server of each timeout behind the proxies, and the other that waits, which talks to
# the nodes directly so that what happens to the first does not happen to it.
my %holder_of = map {
	($_ => zk_server("a$_", $zk, conf => "zklock.session_timeout = ${_}s"))
} (4, 10);
my $other = zk_server('b', $zk, conf => 'zklock.session_timeout = 4s', hosts => $zk->direct_hosts);
sql($_, 'CREATE TABLE work (what text)') foreach values %holder_of;
my $number = 0;

# Move the server's worker to a node that has the role, once all nodes serve. Returns that node and the leader.
sub move_to_role
{
	my ($server, $role) = @_;
	my ($leader, $follower) = roles_of($zk);
	my $node = $role eq 'leader' ? $leader : $follower;
	wait_for_lease($_) foreach $other, $server;
	move_to($zk, $server, $node);
	return ($node, $leader);
}

# A transaction that wrote holds a lock, somebody waits for it, and the lease has its full length. A new
# connection to the coordinator starts with a shorter one.
sub begin_holding
{
	my ($server) = @_;
	foreach (1 .. SURVIVAL_ATTEMPTS)
	{
		my $lock = 'ensemble/number ' . ++$number;
		my $run = {
			lock => $lock,
			server => $server,
			holder => ZkTest::Session->new($server),
			waiter => ZkTest::Session->new($other),
		};
		wait_for_full_lease($server);
		$run->{offset} = -s $server->logfile;
		my $token = $run->{holder}->query("BEGIN; INSERT INTO work VALUES ('$lock'); SELECT zk_xact_lock_acquire('$lock')");
		$run->{waiter}->send("SET zklock.acquire_timeout = '${PostgreSQL::Test::Utils::timeout_default}s'; SELECT zk_lock_acquire('$lock')");
		poll_until(sub { $run->{waiter}->answered || contenders($zk, $lock) == 2 }) // die "no waiter for $lock";
		next if lease_ran_short($server, $run->{offset});
		die $token unless $token =~ /^\d+$/;
		return $run;
	}
	die 'the lease runs short without a fault';
}

sub row_is_there
{
	my ($run) = @_;
	return sql($run->{server}, "SELECT count(*) FROM work WHERE what = '$run->{lock}'");
}

# Cause a fault while a transaction goes on, and then commit. Returns "kept" if it has committed, "aborted" if
# the lease ran short and no row is there, and otherwise what the holder was told.
sub outcome
{
	my ($server, $seconds, $fault, $cure) = @_;
	my $run = begin_holding($server);
	$run->{holder}->send("SELECT pg_sleep($seconds)");
	$fault->();
	my $answer = ($run->{holder}->wait // 'no answer') . $run->{holder}->query('COMMIT');
	my $was_short = lease_ran_short($server, $run->{offset});
	$cure->();
	$_->quit foreach $run->{holder}, $run->{waiter};
	my $rows = row_is_there($run);
	return 'kept' if $answer eq '' && $rows == 1;
	return 'aborted' if $answer =~ /ZK001/ && $was_short && $rows == 0;
	diag "$run->{lock}: $rows rows after: $answer";
	return $answer;
}

# A fault of the node that the worker talks to must not cost the lock. The fault and the cure get that node.
sub survives
{
	my ($server, $role, $seconds, $fault, $cure) = @_;
	foreach (1 .. SURVIVAL_ATTEMPTS)
	{
		my ($node) = move_to_role($server, $role);
		my ($worker, $was_there) = worker_of($server);
		my $hit = sub { $was_there = ($zk->node_of($worker) // 0) == $node; $fault->($node) };
		my $outcome = outcome($server, $seconds, $hit, sub { $cure->($node) });
		return 1 if $outcome eq 'kept' && $was_there;
		return 0 if $outcome !~ /^(?:kept|aborted)$/;
		diag "T = $seconds s: " . ($was_there ? 'the lease ran short' : 'the worker had left the node') . ', so the fault is repeated';
	}
	return 0;
}

# The fault costs the lock. Returns by how many seconds the holder knew it before the
# waiter was granted, undef when the holder was not cancelled.
sub lead
{
	my ($server, $fault, $cure) = @_;
	my $run = begin_holding($server);
	$run->{holder}->send('SELECT pg_sleep(3600)');
	$fault->();
	my ($ended, $granted);
	poll_until(
		sub {
			$ended = time if !defined $ended && $run->{holder}->answered;
			$granted = time if !defined $granted && $run->{waiter}->answered;
			return defined $ended && defined $granted;
		});
	my $answer = defined $ended ? $run->{holder}->wait : '';
	my $commit = $run->{holder}->query('COMMIT; SELECT 1');
	$cure->();
	my $rows = row_is_there($run);
	$_->kill_client foreach $run->{holder}, $run->{waiter};
	return unless $answer =~ /ZK001/ && $rows == 0 && defined $granted;
	return $granted - $ended;
}

# The holder's node dies, or falls silent, and the next one is there.
sub survivals
{
	my ($timeout) = @_;
	my $server = $holder_of{$timeout};
	my $what = "T = $timeout s";

	my ($killed, $silent) = (0, 0);
	foreach (1 .. $trials)
	{
		$killed++ unless survives($server, 'follower', $timeout, sub { $zk->kill_node(@_) }, sub { $zk->start_node(@_) });
		$silent++ unless survives($server, $timeout == 4 ? 'follower' : 'leader', $timeout,
			sub { $zk->proxy(@_, 'freeze') }, sub { $zk->proxy(@_, 'pass') });
	}
	is($killed, 0, "$what: holder's node killed: no abort in $trials trials");
	is($silent, 0, "$what: holder's node black-holed: no abort in $trials trials");
	return;
}

# The holder's node is cut off from the other two and goes on talking to the holder.
# Where the holder can reach another node it goes there: its heartbeat is a write, or a read
# that asks the leader, which the cut off node cannot acknowledge.
sub cuts
{
	my ($timeout) = @_;
	my $server = $holder_of{$timeout};
	my $what = "T = $timeout s";

	foreach my $role ('follower', 'leader')
	{
		my $escaped = 0;
		my @leads;
		foreach (1 .. $trials)
		{
			$escaped++ if $role eq 'follower' && survives($server, $role, $timeout, sub { $zk->isolate(@_) }, sub { $zk->rejoin(@_) });

			# Where it cannot, the lock is lost, and it is the first to know.
			my ($node) = move_to_role($server, $role);
			my @others = grep { $_ != $node } $zk->all;
			push @leads, lead(
				$server,
				sub { shut_out($zk, @others); $zk->isolate($node) },
				sub { $zk->rejoin($node); $zk->proxy($_, 'accept') foreach @others });
		}
		is($escaped, $trials, "$what: follower cut off: the holder goes to another node, no abort in $trials trials")
		  if $role eq 'follower';
		is(scalar(grep { defined } @leads), $trials, "$what: $role cut off: the holder is cancelled each time");
		cmp_ok(min(map { $_ // -99 } @leads), '>=', 0, "$what: $role cut off: before the other is granted");
		note sprintf '%s: %s cut off: leads %s', $what, $role, join ' ', map { sprintf '%.2f', $_ // -99 } @leads;
	}
	return;
}

# The leader dies; the others elect one within the lease, or they do not.
sub leader_deaths
{
	my ($timeout) = @_;
	my $server = $holder_of{$timeout};
	my $what = "T = $timeout s";

	my ($kept, $lapsed) = (0, 0);
	foreach (1 .. $trials)
	{
		my (undef, $leader) = move_to_role($server, 'follower');
		my $offset = -s $server->logfile;
		my $outcome = outcome($server, $timeout, sub { $zk->kill_node($leader) }, sub { $zk->start_node($leader) });
		$kept++ if $outcome eq 'kept';
		$lapsed++ if $outcome eq 'aborted';
		note "$what: leader killed: $_"
		  foreach grep { /lease |ended|is lost/ && !/LOCATION|STATEMENT|statement:/ } split /\n/, log_since($server, $offset);
	}
	note "$what: leader killed: $kept kept the lock, $lapsed aborted";
	is($kept + $lapsed, $trials, "$what: leader killed: who lost the lock had no new leader in time, and left no row");
	return;
}

foreach my $timeout (4, 10)
{
	survivals($timeout) unless $only eq 'leader';
	cuts($timeout) unless $only;
	leader_deaths($timeout) unless $only eq 'survivals';
}

$_->stop foreach values %holder_of, $other;
done_testing();
