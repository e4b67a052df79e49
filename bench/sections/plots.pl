# plots - the two plots of doc/performance.md: latency by number of connections, and handovers by
# number of waiters.
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use BenchMeasure;
use BenchPlot;
use BenchRace;

sub draw_plots
{
	my $lines = sub {
		my ($which, $field, $scale, @at) = @_;
		# what the sections have measured is there already
		race($which eq 'own' ? "$_ backends, separate locks" : $_ - 1 . ' waiters on one lock',
			which => $which, clients => $_, field => $field, peers => [ 'Curator', q(Go's Mutex) ], runs => $full || $runs < 3 ? $runs : 3)
		  foreach grep { !$raced{$which}{$_} } @at;
		my @names = map { $_ eq 'etcd' ? ('zklock, etcd', q(Go's Mutex)) : ('zklock, ZooKeeper', 'Curator') } @coordinators;
		return [ map { my $name = $_; ($name => [ map { $raced{$which}{$_}{$name}{$field} * $scale } @at ]) } @names ];
	};
	BenchPlot::draw("$work/performance-latency.svg",
		title => 'Acquire and release, separate locks, one node',
		x => 'connections', y => 'median latency, ms', at => [ 1, 4, 16, 64 ],
		lines => $lines->('own', 'median', 0.001, 1, 4, 16, 64));
	BenchPlot::draw("$work/performance-handover.svg",
		title => 'Handovers of one lock within a server, one node',
		x => 'waiters', y => 'handovers per second', at => [ 4, 16, 64 ],
		lines => $lines->('one', 'rate', 1, 5, 17, 65));
	return;
}

1;
