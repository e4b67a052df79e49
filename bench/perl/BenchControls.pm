# BenchControls - measurements whose result is known. If one is off, the machine is too noisy for a page.
#
# Copyright (c) 2026, zklock developers

package BenchControls;

use strict;
use warnings;

use Exporter 'import';
use List::Util qw(max min);
use Time::HiRes qw(time);
use BenchRuns;

our @EXPORT_OK = qw(note_echo note_work time_fixed_work noise);

# How much a relay's echo may exceed its delay, and the slowest run of the fixed work the fastest.
use constant { ECHO_LIMIT => 1.15, WORK_LIMIT => 1.5 };

my (@slow_echoes, @work);

# note_echo($wanted, $measured): a relay's round trip, in microseconds.
sub note_echo
{
	my ($wanted, $measured) = @_;
	push @slow_echoes, sprintf 'a relay of %g ms has echoed in %.2f ms', $wanted / 1000, $measured / 1000 if $measured > ECHO_LIMIT * $wanted;
	return;
}

# note_work($seconds): a result of time_fixed_work().
sub note_work { my ($seconds) = @_; push @work, $seconds; return; }

# Returns the median time of a computation that never changes.
sub time_fixed_work
{
	my @took;
	foreach (1 .. 9)
	{
		my ($start, $sum) = (time, 0);
		$sum += $_ foreach 1 .. 1_000_000;
		push @took, time - $start;
	}
	return median(@took);
}

# Returns a sentence for each control that shows noise.
sub noise
{
	return @slow_echoes if !@work || max(@work) <= WORK_LIMIT * min(@work);
	return (@slow_echoes, sprintf 'a fixed computation has taken between %.1f and %.1f ms', 1000 * min(@work), 1000 * max(@work));
}

1;
