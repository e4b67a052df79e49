# BenchRace - lock cycles of zklock beside those of other clients, on each coordinator.
#
# Copyright (c) 2026, zklock developers

package BenchRace;

use strict;
use warnings;

use Exporter 'import';
use BenchMeasure;
use BenchPage;
use BenchRuns;
use BenchServer;

our @EXPORT = qw(race figure_of %raced);

# Who runs on which coordinator; the first is the one that users know, and whom the plots show.
my %peers = (
	zookeeper => [ 'Curator', 'the C client' ],
	etcd => [ q(Go's Mutex), q(etcd's lock service) ]);
my %code = (
	'Curator' => \&curator,
	'the C client' => \&bare,
	q(Go's Mutex) => sub { return go_etcd('mutex', @_) },
	q(etcd's lock service) => sub { return go_etcd('service', @_) });

# What was measured on one node, for the plots: $raced{own or one}{clients}{zklock on etcd} is a
# result.
our %raced;

# A figure with its unit: of the field rate, or of one that is a time.
sub figure_of { my ($field, $r) = @_; return $field eq 'rate' ? per_second($r->{rate}) : us($r->{$field}); }

# race($what, %options): measure, and write rows for the pages.
#
#	which	own: each client has its own lock; one: all have the same
#	clients	how many
#	nodes	of the coordinator (default 1)
#	field	what is compared: median (of the latency) or rate
#	peers	the clients to compare with; others do not run
#	users	the line for users, which is about one node
#	cpu		the line for users about the coordinator's CPU time in a cycle
#	worker	report the worker's CPU time in a cycle
#	runs	how many, if not the usual number
sub race
{
	my ($what, %opt) = @_;
	my ($which, $clients, $field) = @opt{qw(which clients field)};
	my $nodes = $opt{nodes} // 1;
	my %is_wanted = map { $_ => 1 } @{ $opt{peers} };
	return if $nodes > $most_nodes;
	foreach my $kind (@coordinators)
	{
		my $coordinator = ensemble($kind, $nodes);
		my $product = $coordinator->product;
		my $server = BenchServer->new('a', coordinator => $coordinator);
		my @peers = grep { $is_wanted{$_} } $full ? @{ $peers{$kind} } : $peers{$kind}[0];
		stage($what, $kind, "nodes: $nodes");
		my $r = take_turns($opt{runs} // $runs,
			zklock => sub { return zklock($server, $which, $clients, @_) },
			map { my $code = $code{$_}; ($_ => sub { return $code->($coordinator, $which, $clients, @_) }) } @peers);
		$server->stop;

		my $where = $product . ($nodes == 1 ? ', one node' : ', three nodes');
		foreach my $peer (@peers)
		{
			my $figures = figure_of($field, $r->{zklock}) . ", $peer " . figure_of($field, $r->{$peer});
			my @ratios = ratios($r, 'zklock', $peer, $field);
			figure("$what, $where: compared with $peer", $figures, \@ratios);
			next if $nodes != 1 || $peer ne $peers[0];
			foreach my $row (grep { $_->[0] } [ $opt{users}, $field ], [ $opt{cpu}, 'cpu_coordinator' ])
			{
				my ($text, $of) = @$row;
				tell_users("On $product, compared with $peer", $text, figure_of($of, $r->{zklock}), $peer,
					[ ratios($r, 'zklock', $peer, $of) ]);
			}
		}
		figure("$what, $where: CPU time of the worker in a cycle", '', [ grep { defined } map { $_->{cpu_server} } @{ $r->{zklock}{all} } ], 'µs')
		  if $opt{worker};
		beside("$_, $what, $where", $r->{$_}) foreach 'zklock', @peers;
		cost("$what, $where", $r->{zklock});
		$raced{$which}{$clients}{"zklock, $product"} = $r->{zklock} if $nodes == 1;
		$raced{$which}{$clients}{ $peers[0] } = $r->{ $peers[0] } if $nodes == 1;
	}
	return;
}

1;
