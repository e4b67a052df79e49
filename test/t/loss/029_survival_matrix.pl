# What must not cost the lock x everything that a backend can be doing: all go on for longer
# than the lease could have lasted, and commit (see ZkMatrix).
#
# It runs alone: the way out of a black hole takes part of the lease, and the promise is
# about a server that gets the processor. If the lease runs short nevertheless, the fault is repeated.

use strict;
use warnings;

use Test::More;
use ZkMatrix;
use ZkTest;

my $zk = coordinator(nodes => 3, tick => 2000, proxy => 1)->start;
my (undef, $follower) = roles_of($zk);
my $clock = ZkTest::Clock->possible ? ZkTest::Clock->new : undef;

my $conf = "max_connections = 100\nmax_prepared_transactions = 2\nmax_parallel_workers_per_gather = 2";
my %server;
{
	local %ENV = (%ENV, $clock ? $clock->environment : ());
	%server = map {
		($_ => zk_server("a$_", $zk, conf => "zklock.session_timeout = ${_}s\n$conf"))
	} (4, 10);
}
my $other = zk_server('b', $zk, conf => $conf, hosts => $zk->direct_hosts(grep { $_ != $follower } $zk->all));
prepare_matrix($_) foreach values %server;

# $expect: of the server with which timeout what is expected
sub fault
{
	my ($fault, $expect, %f) = @_;
	my @timeouts = sort { $a <=> $b } keys %$expect;
	my @servers = map {
		{ server => $server{$_}, other => $other, timeout => $_, label => "T = $_ s", expect => $expect->{$_}, lasts => $_ + 1 }
	} @timeouts;
	my $check = sub {
		foreach my $s (grep { $expect->{ $_->{timeout} } eq 'survive' } @_)
		{
			unlike(log_since($s->{server}, $s->{offset}), qr/lease lapsed|is lost/, "$fault, $s->{label}: no lapse, no loss");
		}
	};
	run_fault(fault => $fault, zk => $zk, servers => \@servers, repeat => 1, check => $check, %f);
	return;
}

{
	my $worker;
	fault('worker terminated', { 4 => 'survive' },
		cause => sub { kill 'TERM', $worker = worker_of($server{4}) },
		cure => sub { isnt(worker_of($server{4}), $worker, 'worker terminated, T = 4 s: there is another one') });
}

SKIP:
{
	skip 'an instrumented server has its own preloaded library', 1 unless $clock;
	foreach my $days (1, -1)
	{
		fault(sprintf('wall clock set by %+d day', $days), { 4 => 'survive' },
			cause => sub { $clock->set($days) },
			cure => sub { $clock->set(0) });
	}
}

fault('node killed, the next in reach', { 4 => 'survive' },
	prepare => sub { $zk->wait_for_quorum; move_to($zk, $server{4}, $follower) },
	cause => sub { $zk->kill_node($follower) },
	cure => sub { $zk->start_node($follower) });

fault('node black-holed, the next in reach', { 10 => 'survive' },
	prepare => sub { $zk->wait_for_quorum; move_to($zk, $server{10}, $follower) },
	cause => sub { $zk->proxy($follower, 'freeze') },
	cure => sub { $zk->proxy($follower, 'pass') });

# The others elect a new leader in half a second; with a lease of 2 s that is not for sure. On etcd
# it takes up to two seconds, and a read that was under way can hang until another member is asked: with
# T = 4 s the lease comes within the margin that a COMMIT needs, which is neither one thing nor the other.
my $leader;
fault('leader killed', { on_etcd() ? () : (4 => 'either'), 10 => 'survive' },
	prepare => sub { ($leader, $follower) = roles_of($zk); move_to($zk, [ values %server ], $follower) },
	cause => sub { $zk->kill_node($leader) },
	cure => sub { $zk->start_node($leader) });

print_matrix();
$_->stop foreach values %server, $other;
done_testing();
