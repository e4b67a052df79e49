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
		tell_users($heading, "Move $name, $where{$way}", $move, "the unsafe statement: $unsafe", \@ratios)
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
		'a loop of `DELETE`: ' . us($r->{loop}{cpu}), [ ratios($r, 'purge', 'loop', 'cpu') ]);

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
			. sprintf('With rows of 150 kB, no backend had more than %.0f MB of private memory.', peak_memory($home)));
	$home->stop;
	stop_sides();
	return;
}

1;
