# batch - the batch procedures, compared with the plain statements that they replace
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use BenchBatch qw(start_sides stop_sides start_home measure_batch measure_orders peak_memory);
use BenchMeasure;
use BenchPage;
use BenchRuns;

use constant { ROWS => 50_000, ORDERS => 5000 };

# Measures zk_batch_move_with_children beside the separate calls, and with ten times the orders.
sub measure_children
{
	my ($home, $heading) = @_;
	stage('batch', 'orders with children');
	my $r = take_turns($runs, map { my $way = $_; ($way => sub { return measure_orders($home, $way, ORDERS) }) } qw(together separate));
	tell_users($heading, 'Move orders with three lines and a payment: CPU time for a row', us($r->{together}{cpu}),
		'separate calls', [ ratios($r, 'together', 'separate', 'cpu') ]);
	return unless $full;

	$r = take_turns($runs, large => sub { return measure_orders($home, 'together', 10 * ORDERS) },
		small => sub { return measure_orders($home, 'together', ORDERS) });
	foreach my $case ([ cpu => 'the CPU time for a row', 'µs' ], [ memory => "the peak memory of the job's backend", 'MB' ])
	{
		my ($field, $name, $unit) = @$case;
		figure("`zk_batch_move_with_children`: $name with 50,000 orders, compared with 5,000",
			sprintf("%.1f $unit, a tenth %.1f $unit", $r->{large}{$field}, $r->{small}{$field}), [ ratios($r, 'large', 'small', $field) ]);
	}
	return;
}

sub section_batch
{
	my $heading = 'Batches';
	start_sides();
	my $home = start_home(ensemble($coordinators[0], 1));
	my $pair = sub {
		my ($work, $other, @arguments) = @_;
		return take_turns($runs, map { my $kind = $_; ($kind => sub { return measure_batch($home, $kind, @arguments) }) } $work, $other);
	};
	my %table = (guide => [ ROWS, '50,000 short rows' ], event => [ 20_000, '20,000 events' ]);
	my %where = (near => 'on loopback', far => 'at a round trip of 2 ms');
	my $r;

	foreach my $case ([qw(guide near)], [qw(guide far)], [qw(event near)], $full ? [qw(event far)] : ())
	{
		my ($shape, $way) = @$case;
		my ($rows, $name) = @{ $table{$shape} };
		stage('batch', $shape, $way);
		$r = $pair->(qw(move unsafe), $rows, shape => $shape, way => $way);
		my ($move, $unsafe) = map { number(1e6 / $r->{$_}{us}) . ' rows/s' } qw(move unsafe);
		my @ratios = ratios($r, qw(unsafe move seconds));
		figure("the rate of a move of $name, $where{$way}", "$move, the unsafe statement $unsafe", \@ratios);
		tell_users($heading, "Move $name, $where{$way}", $move, 'the unsafe statement', \@ratios)
		  if $shape eq 'guide' || $way eq 'near';
	}
	stage('batch', 'copy and purge');
	if ($full)
	{
		$r = $pair->(qw(again copy), ROWS);
		figure("a copied row that is present: the destination's CPU time, compared with a new row",
			join(', a new row ', map { us($r->{$_}{cpu_destination}) } qw(again copy)),
			[ ratios($r, 'again', 'copy', 'cpu_destination') ]);
	}
	$r = $pair->(qw(purge loop), 4 * ROWS);
	tell_users($heading, 'Purge a row: CPU time', us($r->{purge}{cpu}),
		'a loop of `DELETE`', [ ratios($r, 'purge', 'loop', 'cpu') ]);
	measure_children($home, $heading);

	foreach my $shape ($full ? qw(guide random) : ())
	{
		$r = take_turns($runs, large => sub { return measure_batch($home, 'move', 10 * ROWS, shape => $shape) },
			small => sub { return measure_batch($home, 'move', ROWS, shape => $shape) });
		figure('`zk_batch_move`: the time of one of 500,000 rows, compared with one of 50,000'
			  . ($shape eq 'random' ? ', with random keys among young rows' : ''),
			sprintf('%.1f µs, a tenth %.1f µs', $r->{large}{us}, $r->{small}{us}), [ ratios($r, 'large', 'small', 'us') ]);
	}
	explain($heading, 'A short row has a `bigint` key, a number and a timestamp. An event has ten columns and two '
			. 'indexes. The source and the destination are two other servers. The unsafe statement is one `DELETE` and '
			. '`INSERT` through postgres_fdw, with a `batch_size` of 100. The loop deletes 1,000 rows at a time. '
			. 'The separate calls copy 5,000 orders, and then move their lines, their payments and the orders. '
			. sprintf('With rows of 150 kB, no backend had more than %.0f MB of private memory.', peak_memory($home)));
	$home->stop;
	stop_sides();
	return;
}

1;
