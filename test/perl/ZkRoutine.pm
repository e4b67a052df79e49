# ZkRoutine - routine operations on three nodes of the coordinator, under the workload of ZkWorkload.
#
#	ZkRoutine::set_up($timeout);
#	my $result = ZkRoutine::run($_) foreach @ZkRoutine::SCENARIOS;
#
# No operation may cost a transaction, a command, a waiter or a tick, or count as heartbeats that keep failing.
# The manual announces one cost: a try or a call of a job fails with ZK003 while the coordinator does not
# answer (reference.md). Each operation declares that time as an outage, and names the page that
# announces it.
#
# Copyright (c) 2026, zklock developers

package ZkRoutine;

use strict;
use warnings;

use Carp;
use List::Util qw(first);
use PostgreSQL::Test::Utils qw(slurp_file);
use Time::HiRes qw(sleep time);
use ZkJobs qw(start_ledger link_ledger);
use ZkProcess qw(poll);
use ZkTest;
use ZkWorkload;

my ($zk, $ledger, @servers, %observer, $timeout, $workload, @listed, $is_distant);

# The fields of a scenario:
#
#	name, run	what happens under the workload
#	prepare		what happens before the workload starts; run gets its result
#	short		the session timeout with which the full tier runs it
#	idle		the workload only holds and waits
#	healthy		no node or connection fails, so no request may fail at the coordinator
our @SCENARIOS = (
	{ name => 'no operation', healthy => 1, run => sub { sleep 8 } },
	{ name => 'reload', short => 10, healthy => 1, run => \&reload },
	{ name => 'reset', run => sub { reset_during_ticks() foreach 1 .. 3 } },
	{ name => 'leader moves', short => 10, run => \&move_leadership },
	{ name => 'rolling restart', run => sub { restart($zk->followers, $zk->leader) } },
	{ name => 'silent node', run => \&silence_during_ticks },
	{ name => 'frozen follower', run => sub { freeze(follower_in_use()) } },
	{ name => 'frozen leader', short => 10, run => sub { freeze((roles_of($zk))[0]) } },
	{ name => 'nonvoter', run => sub { list_nonvoter(); reset_connections() foreach 1 .. 4 } },
	{ name => 'member replaced', run => \&replace_member },
	{ name => 'distant', healthy => 1, run => sub { move_away(); sleep 10 } },
	{ name => 'pause', run => sub { pause_worker(qw(local target shell)) } },
	{ name => 'distant, reset', short => 10, run => sub { move_away(); reset_connections() foreach 1 .. 3 } },
	{ name => 'distant, restart', run => sub { move_away(); restart($zk->followers, $zk->leader) } },
	{
		name => 'silent, pause',
		short => 10,
		prepare => \&find_next_node,
		run => sub { my ($next) = @_; silence($next); pause_worker(qw(local target)) },
	},
	{
		name => 'nonvoter, silent, reset',
		short => 60,
		prepare => sub { move_to($zk, \@servers, 1); list_nonvoter() },
		run => sub { silence(3); reset_during_ticks() },
	},
	{ name => 'idle', idle => 1, healthy => 1, run => sub { sleep 120; $workload->try_lock($_) foreach @servers } });

# Returns the timing of the manual's zoo.cfg, as options of ZkEnsemble.
sub documented_timing
{
	my $page = slurp_file('doc/zookeeper.md');
	my ($tick, $init, $sync, $max) =
	  map { $page =~ /^$_=(\d+)$/m ? $1 : croak "the manual's zoo.cfg lacks $_" } qw(tickTime initLimit syncLimit maxSessionTimeout);
	return { tick => $tick, init_limit => $init, sync_limit => $sync, extra => { maxSessionTimeout => $max } };
}

# Start the coordinator and the servers with a session timeout in seconds, or restart the servers with another.
sub set_up
{
	($timeout) = @_;
	my $setting = "zklock.session_timeout = ${timeout}s";
	%observer = ();
	foreach my $server (@servers)
	{
		$server->append_conf('postgresql.conf', $setting);
		$server->restart;
		wait_for_lease($server);
	}
	if (!$zk)
	{
		$zk = coordinator(nodes => 3, proxy => 1, nonvoter => 1, zookeeper => documented_timing())->start;
		@listed = $zk->all;
		$ledger = start_ledger('CREATE TABLE entry (job text, tick timestamptz)', 'log_statement = none');

		# The second server has the default of zklock.server_tick_time, and so the shorter lease.
		my %more = (a => '', b => 'zklock.server_tick_time = 0');
		@servers = map { zk_server($_, $zk, conf => "$setting\nlog_statement = none\n$more{$_}") } qw(a b);
		link_ledger($_, $ledger) foreach @servers;
		sql($_, 'CREATE TABLE work ()') foreach @servers;
	}
	%observer = map { ($_->name => ZkTest::Session->new($_)) } @servers;
	return;
}

sub tear_down
{
	%observer = ();
	$_->stop foreach @servers, $ledger;
	return;
}

# Run a scenario. Returns the result of ZkWorkload's finish(), with the coordinator's "failed" requests and "writes".
sub run
{
	my ($scenario) = @_;
	my @prepared = $scenario->{prepare} ? $scenario->{prepare}->() : ();
	await_heartbeat($_) foreach @servers;
	my ($failed, $writes) = $zk->usage;
	my %log_start = map { ($_->name => -s $_->logfile) } @servers;
	$workload = ZkWorkload->start(servers => \@servers, ledger => $ledger, idle => $scenario->{idle});
	sleep 1;
	$scenario->{run}->(@prepared);
	sleep 1;
	my $result = $workload->finish;
	undef $workload;
	@$result{qw(failed writes)} = $zk->usage;
	$result->{failed} -= $failed;
	$result->{writes} -= $writes;
	push @{ $result->{faults} }, "failed: $result->{failed} requests at a healthy coordinator" if $scenario->{healthy} && $result->{failed};
	push @{ $result->{faults} }, 'trouble: server ' . $_->name . ' reports that heartbeats keep failing'
	  foreach grep { log_since($_, $log_start{ $_->name }) =~ /heartbeats to \w+ keep failing/ } @servers;
	$result->{short_leases} = grep { lease_ran_short($_, $log_start{ $_->name }) } @servers;
	repair();
	return $result;
}

sub repair
{
	$zk->proxy(undef, @$_) foreach ['pass'], [ 'delay', 0 ];
	$is_distant = 0;
	if (@listed > $zk->{nodes})
	{
		list_nodes($zk->all);
		$zk->remove_nonvoter;
	}
	$zk->wait_for_quorum;
	wait_for_lease($_) foreach @servers;
	return;
}

# ---------------------------------------------------------------------
# What the servers say

sub session_value { my ($server, $value) = @_; return $observer{ $server->name }->query("SELECT $value FROM zk_session"); }

sub await_session
{
	my ($server, $condition) = @_;
	poll(sub { session_value($server, "state = 'connected' AND $condition") eq 't' or sleep(0.03) && 0 })
	  or croak 'never true on ' . $server->name . ": $condition";
	return;
}

# Wait until the coordinator has answered a heartbeat that was sent after $since, or from now on.
sub await_heartbeat
{
	my ($server, $since) = @_;
	return await_session($server, 'last_heartbeat > to_timestamp(' . ($since // time) . ')');
}

sub node_in_use
{
	my ($server) = @_;
	my $address;
	poll(sub { $address = session_value($server, 'coordinator_server') }) or croak $server->name . ' is not connected';
	return first { $zk->hosts($_) =~ /\Q$address\E$/ } @listed;
}

# ---------------------------------------------------------------------
# Operations

# Run $cause, which begins an outage of the affected servers.
sub with_outage
{
	my ($affected, $cause) = @_;
	my $from = time;
	$cause->();
	return end_outage($affected, $from);
}

# An outage lasts until the server's next heartbeat is answered.
sub end_outage
{
	my ($affected, $from) = @_;
	my $since = time;
	foreach my $server (@$affected)
	{
		await_heartbeat($server, $since);
		$workload->outage($server, $from, time);
	}
	return;
}

sub users_of { my ($node) = @_; return [ grep { node_in_use($_) == $node } @servers ]; }

# Reload with these nodes in zklock.hosts. On ZooKeeper, a change restarts the worker (reference.md).
sub list_nodes
{
	@listed = @_;
	my $hosts = $zk->hosts(@listed);
	my @restarting = grep { !on_etcd() && session_value($_, q{current_setting('zklock.hosts')}) ne $hosts } @servers;
	my %worker = map { ($_->name => session_value($_, 'worker_pid')) } @restarting;
	my $from = time;
	foreach my $server (@servers)
	{
		$server->append_conf('postgresql.conf', "zklock.hosts = '$hosts'");
		$server->reload;
	}
	foreach my $server (@restarting)
	{
		await_session($server, "worker_pid <> $worker{ $server->name }");
		$workload->outage($server, $from, time) if $workload;
	}
	return;
}

sub list_nonvoter { return list_nodes($zk->all, $zk->add_nonvoter); }

# Reload without a change, and with the same nodes in another order.
sub reload
{
	foreach my $nodes ([ $zk->all ], [ reverse $zk->all ], [ $zk->all ])
	{
		list_nodes(@$nodes);
		sleep 1.5;
	}
	return;
}

# A round trip to any node takes 150 ms.
sub move_away
{
	$is_distant = 1;
	return $zk->proxy(undef, 'delay', 75);
}

# Reset all connections, and try a lock as soon as a server says that it is connected again. The outage ends then.
# ZooKeeper's library sometimes drops the new connection, because it gets a reply to a request of the old one.
# The outage then goes on, for T/4 if the next node is silent (operations.md).
sub reset_connections
{
	sleep 1;
	my %log_start = map { ($_->name => -s $_->logfile) } @servers;
	my %connects = map { ($_->name => session_value($_, 'connects')) } @servers;
	my $from = time;
	$zk->proxy($_, 'cut') foreach @listed;
	my @waiting = @servers;
	poll(
		sub {
			my @connected = grep { session_value($_, "state = 'connected' AND connects > $connects{ $_->name }") eq 't' } @waiting;
			foreach my $server (@connected)
			{
				@waiting = grep { $_ != $server } @waiting;
				$workload->outage($server, $from, time);
				$workload->try_lock($server);
			}
			return !@waiting;
		}) or croak 'a server does not reconnect';
	end_outage([ grep { slurp_file($_->logfile, $log_start{ $_->name }) =~ /unexpected server response/ } @servers ], $from);
	return;
}

sub reset_during_ticks
{
	return $workload->during_ticks($servers[0], [qw(local target)], \&reset_connections);
}

# The worker leaves a silent node after T/4 ("Routine operations" in operations.md).
sub silence
{
	my ($node) = @_;
	return with_outage(users_of($node), sub { $zk->proxy($node, 'freeze') });
}

sub silence_during_ticks
{
	my $node = node_in_use($servers[0]);
	my ($users, $from) = (users_of($node));
	$workload->during_ticks($servers[0], [qw(local target shell)], sub { $from = time; $zk->proxy($node, 'freeze') });
	end_outage($users, $from);
	sleep 3;
	return;
}

# Returns a follower, if possible one that a server uses.
sub follower_in_use
{
	my (undef, @followers) = roles_of($zk);
	return (first { @{ users_of($_) } } @followers) // $followers[0];
}

# A node's machine stops without closing a connection, and is rebooted after the outage ("A silent leader" in
# zookeeper.md). On etcd, a write that was forwarded to that leader can hang although heartbeats are answered.
sub freeze
{
	my ($node) = @_;
	my $affected = $node == (roles_of($zk))[0] ? \@servers : users_of($node);
	$zk->usage;
	with_outage(
		$affected,
		sub {
			$zk->freeze_node($node);
			sql($_, q{SELECT zk_xact_lock_acquire('after_freeze')}) foreach @$affected;
		});
	$zk->kill_node($node);
	$zk->start_node($node);
	$zk->wait_for_quorum;
	return;
}

# The end of a follower is an outage for its clients, and that of the leader for all ("Timeouts" again).
sub stop
{
	my ($node) = @_;
	my $leads = $node == $zk->leader;

	# A try waits while its server moves to a new etcd lease ("Load and limits" in etcd.md). It then takes five
	# round trips, which is nearly its limit if the nodes are distant. So their outage includes that move.
	my @moving = $leads && $is_distant && on_etcd() ? @servers : ();
	my %moves = map { ($_->name => session_value($_, 'lease_replacements')) } @moving;
	$zk->usage;
	return with_outage(
		$leads ? \@servers : users_of($node),
		sub {
			$zk->stop_node($node);
			$zk->wait_for_quorum;
			await_session($_, "lease_replacements > $moves{ $_->name }") foreach @moving;
		});
}

sub restart
{
	my (@nodes) = @_;
	foreach my $node (@nodes)
	{
		stop($node);
		$zk->start_node($node);
		$zk->wait_for_quorum;
		sleep 2;
	}
	return;
}

# ZooKeeper has no command for this, so its leader is restarted.
sub move_leadership
{
	return restart($zk->leader) unless on_etcd();
	$zk->move_leader(($zk->followers)[0]);
	await_heartbeat($_) foreach @servers;
	sleep 2;
	return;
}

# The steps of "Replacing a member" in etcd.md, and of "Replacing a node" in zookeeper.md.
sub replace_member
{
	my $old = follower_in_use();
	stop($old);
	$zk->replace_node($old);
	$zk->wait_for_quorum;
	restart((grep { $_ != $old } $zk->followers), grep { $_ != $old } $zk->leader) unless on_etcd();
	list_nodes($zk->all);
	sleep 3;
	return;
}

# Stop the first server's worker for 0.55 T, during ticks of these kinds. "Timeouts" says that a
# transaction survives a longer outage.
sub pause_worker
{
	my (@kinds) = @_;
	my $server = $servers[0];
	my $worker = session_value($server, 'worker_pid');
	my $from;
	$workload->during_ticks($server, \@kinds, sub { wait_for_full_lease($server); $from = time; kill 'STOP', $worker });
	sleep 0.55 * $timeout;
	kill 'CONT', $worker;
	end_outage([$server], $from);
	sleep 3;
	return;
}

# Returns the node that the first server will try when it next reconnects. A worker goes round the nodes,
# on ZooKeeper in a random order, so one reconnect shows which node is left.
sub find_next_node
{
	my $server = $servers[0];
	my ($before, $connects) = (node_in_use($server), session_value($server, 'connects'));
	$zk->proxy($before, 'cut');
	await_session($server, "connects > $connects");
	my $now = node_in_use($server);
	return first { $_ != $before && $_ != $now } $zk->all;
}

1;
