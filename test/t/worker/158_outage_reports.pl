# What the log and zk_session say during an outage: each cause once, failed heartbeats are counted, and
# recovery is reported only when the lease is current.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(nodes => 3, proxy => 1, tick => 500)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 4s');

sub session { my ($column) = @_; return sql($node, "SELECT $column FROM zk_session"); }

sub outage
{
	my ($what, $cause, $cure) = @_;
	wait_for_full_lease($node);
	my $start = -s $node->logfile;
	my $failures = session('heartbeat_failures');
	$cause->();
	poll_until(sub { log_since($node, $start) =~ /lease lapsed/ && session('state') eq 'connecting' }) // die 'no lapse';

	# So many heartbeats are about two session timeouts, in which every server is tried again.
	my $heartbeats = on_etcd() ? 30 : 60;
	my $offset = -s $node->logfile;
	my %states;
	ok(defined poll_until(sub { $states{ session('state') } = 1; session('heartbeat_failures') >= $failures + $heartbeats }),
		"$what: failed heartbeats are counted");
	is(join(',', sort keys %states), 'connecting', "$what: the state stays connecting");
	isnt(session('trouble'), '', "$what: trouble has a cause");
	my $log = log_since($node, $offset);
	unlike($log, qr/connected again|is current again/, "$what: no recovery is reported");
	my %times;
	$times{ s/0x\w+|\d+//gr }++ foreach $log =~ /zklock: (.*)/g;
	is_deeply([ grep { $times{$_} > 1 } sort keys %times ], [], "$what: no line is repeated");
	like(log_since($node, $start), qr/no connection to etcd: |client library: /, "$what: the log has a cause");

	$offset = -s $node->logfile;
	$cure->();
	wait_for_lease($node);
	ok(defined poll_until(sub { session(q{state || coalesce(trouble, '')}) eq 'connected' }), "$what: afterwards the state is connected, without trouble");
	like(log_since($node, $offset), qr/connected again|session 0x\w+, timeout/, "$what: and the log reports the recovery");
	return;
}

my @followers = $zk->followers;
outage('no quorum', sub { $zk->kill_node($_) foreach @followers }, sub { $zk->start_node($_, wait => 0) foreach @followers; $zk->wait_for_quorum });
outage('network partition', sub { $zk->proxy(undef, 'freeze') }, sub { $zk->proxy(undef, 'cut'); $zk->proxy(undef, 'pass') });

$node->stop('immediate');
done_testing();
