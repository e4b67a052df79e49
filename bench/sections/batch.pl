# batch - the batch procedures, compared with the plain statements that they replace
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use BenchBatch qw(start_sides stop_sides start_home measure_batch peak_memory);
use BenchMeasure;
use BenchPage;
use BenchRuns;

use constant ROWS => 50_000;

sub section_batch
{
	my $heading = 'Batches';
	start_sides();
	my $home = start_home(ensemble($coordinators[0], 1));
	my $pair = sub {
		my ($work, $other, @arguments) = @_;
		return take_turns($runs, map { my $kind = $_; ($kind => sub { return measure_batch($home, $kind, @arguments) }) } $work, $other);
	};

	foreach my $table ([ guide => ROWS, '50,000 rows' ], [ event => 20_000, '20,000 events' ])
	{
		foreach my $way ([ near => 'on loopback' ], [ far => 'at a round trip of 2 ms' ])
		{
			my $r = $pair->(qw(move unsafe), $table->[1], shape => $table->[0], way => $way->[0]);
			tell_users($heading, "Move $table->[2], $way->[1]", sprintf('%.2f s', $r->{move}{seconds}),
				sprintf('the unsafe statement: %.2f s', $r->{unsafe}{seconds}), [ ratios($r, 'move', 'unsafe', 'seconds') ]);
		}
	}
	my $r = $pair->(qw(again copy), ROWS);
	tell_users($heading, "Copy a row that is present: the destination's CPU time", us($r->{again}{cpu_destination}),
		'a new row: ' . us($r->{copy}{cpu_destination}), [ ratios($r, 'again', 'copy', 'cpu_destination') ]);
	$r = $pair->(qw(purge loop), 4 * ROWS);
	tell_users($heading, 'Purge a row: CPU time', us($r->{purge}{cpu}),
		'a loop of `DELETE`: ' . us($r->{loop}{cpu}), [ ratios($r, 'purge', 'loop', 'cpu') ]);

	foreach my $shape ($full ? qw(guide random) : ())
	{
		$r = take_turns($runs, large => sub { return measure_batch($home, 'move', 10 * ROWS, shape => $shape) },
			small => sub { return measure_batch($home, 'move', ROWS, shape => $shape) });
		figure('`zk_batch_move`: the time of one of 500,000 rows, compared with one of 50,000'
			  . ($shape eq 'random' ? ', with random keys among young rows' : ''),
			sprintf('%.1f µs, a tenth %.1f µs', $r->{large}{us}, $r->{small}{us}), [ ratios($r, 'large', 'small', 'us') ]);
	}
	explain($heading, 'The rows are those of [the guide](batches.md). An event has ten columns, jsonb among them, and two indexes. The source '
			. 'and the destination are two other servers. The unsafe statement is one `DELETE` and `INSERT` through postgres_fdw, with a '
			. '`batch_size` of 100. The loop runs in the source, and deletes 1,000 rows at a time. '
			. sprintf('With rows of 150 kB, no backend had more than %.0f MB of private memory.', peak_memory($home)));
	$home->stop;
	stop_sides();
	return;
}

1;
