# ZkRoutineReport - the table of test/long/routine, which has the results of several versions side by side.
#
# Copyright (c) 2026, zklock developers

package ZkRoutineReport;

use strict;
use warnings;

use JSON::PP qw(decode_json);
use List::Util qw(max uniq);
use ZkProcess qw(read_file);

my @columns = qw(verdict unsafe aborts errors repeated missed warnings tries calls wait failed writes);

sub _cell
{
	my ($result, $column) = @_;
	return '-' unless $result;
	return @{ $result->{faults} } ? 'FAIL' : 'ok' if $column eq 'verdict';
	return $column eq 'wait' ? sprintf('%.1f', $result->{wait}) : $result->{$column};
}

sub _print_table
{
	my (@rows) = @_;
	my @widths = (0) x @{ $rows[0] };
	foreach my $row (@rows)
	{
		$widths[$_] = max($widths[$_], length $row->[$_]) foreach 0 .. $#widths;
	}
	my $format = join('  ', map { "%-${_}s" } @widths);
	print sprintf($format, @$_) =~ s/ *$/\n/r foreach @rows;
	return;
}

# Print the table and the faults of one coordinator. The results are in $directory/COORDINATOR-VERSION/results.
sub print_report
{
	my ($directory, $coordinator, @versions) = @_;
	my (%results, @scenarios);
	foreach my $version (@versions)
	{
		foreach my $result (map { decode_json($_) } split /\n/, read_file("$directory/$coordinator-$version/results") // '')
		{
			push @scenarios, "$result->{timeout} s: $result->{name}";
			$results{ $scenarios[-1] }{$version} = $result;
		}
	}
	@scenarios = uniq @scenarios;

	print "\n$coordinator: ", join(' / ', @versions), "\n\n";
	my @rows = ([ 'T, scenario', @columns ]);
	foreach my $scenario (@scenarios)
	{
		push @rows, [$scenario];
		foreach my $column (@columns)
		{
			push @{ $rows[-1] }, join '/', map { _cell($results{$scenario}{$_}, $column) } @versions;
		}
	}
	_print_table(@rows);

	foreach my $version (@versions)
	{
		foreach my $scenario (@scenarios)
		{
			my @faults = @{ $results{$scenario}{$version}{faults} // [] } or next;
			print "\n$version on $coordinator, $scenario\n", map { "    $_\n" } @faults;
		}
	}
	return;
}

1;
