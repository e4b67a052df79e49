# BenchRuns - what several runs say together: the median, and how far it can be trusted.
#
# What is compared takes turns within a run, so each run gives a ratio of its own: what else the
# machine did in that run hit both. These ratios, and not the medians of both sides, are what has an
# interval.
#
# Copyright (c) 2026, zklock developers

package BenchRuns;

use strict;
use warnings;

use Exporter 'import';

our @EXPORT = qw(median medians interval ratios);

sub median
{
	my @sorted = sort { $a <=> $b } @_;
	return @sorted % 2 ? $sorted[ $#sorted / 2 ] : ($sorted[ @sorted / 2 - 1 ] + $sorted[ @sorted / 2 ]) / 2;
}

# medians(@hashes): a hash with the median of each field that is a number, over those that have it.
sub medians
{
	my @all = @_;
	my %fields = map { %$_ } @all;
	return { map { my $field = $_; $field => median(grep { defined } map { $_->{$field} } @all) } grep { !ref $fields{$_} } keys %fields };
}

# interval(@values): two of the values, between which the median of endlessly many runs lies with a
# probability of 92 % at least, whatever their distribution. That is so because each run comes out
# above that median or below it like a coin. Up to seven runs the two are the smallest and the
# largest; for fewer than five the probability is less.
sub interval
{
	my @sorted = sort { $a <=> $b } @_;
	my $skip = 0;
	# of so many coins, the probability that no more than $skip show heads
	my $term = 0.5**@sorted;
	my $tail = $term;
	while (1)
	{
		$term *= (@sorted - $skip) / ($skip + 1);
		$tail += $term;
		last if 2 * $tail > 0.08;
		$skip++;
	}
	return @sorted[ $skip, $#sorted - $skip ];
}

# ratios($result, $a, $b, $field): of a result of take_turns, a's field beside b's, run by run.
sub ratios
{
	my ($result, $a, $b, $field) = @_;
	my ($left, $right) = map { $result->{$_}{all} } $a, $b;
	return map { $left->[$_]{$field} / $right->[$_]{$field} }
	  grep { defined $left->[$_]{$field} && $right->[$_]{$field} } 0 .. $#$left;
}

1;
