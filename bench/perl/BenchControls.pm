# BenchControls - measurements whose result is known. If one is off, the machine is too noisy for a page.
#
# The speed of a virtual processor varies with its neighbors, even on an idle machine. That only widens the
# intervals, because the compared clients take turns. So the page reports it. Other work on this machine can
# bias a ratio, because it delays most the client that needs most processor time. So it prevents the page.
#
# Copyright (c) 2026, zklock developers

package BenchControls;

use strict;
use warnings;

use Exporter 'import';
use List::Util qw(max min);

our @EXPORT_OK = qw(is_slow_echo note_echo note_work time_fixed_work noise variation);

# How much a relay's echo may exceed its delay, and the fixed work's elapsed time its processor time.
# The servers themselves can be busy between two sections, so a share of those checks may fail.
use constant { ECHO_LIMIT => 1.15, WAIT_LIMIT => 1.25, DISTURBED_SHARE => 0.25 };

my (@slow_echoes, @work, @disturbed);

sub is_slow_echo { my ($wanted, $measured) = @_; return $measured > ECHO_LIMIT * $wanted; }

# note_echo($wanted, $measured): a relay's round trip, in microseconds.
sub note_echo
{
	my ($wanted, $measured) = @_;
	return unless is_slow_echo($wanted, $measured);
	push @slow_echoes, sprintf 'a relay of %g ms has echoed in %.2f ms', $wanted / 1000, $measured / 1000;
	return;
}

# note_work($section, $cpu, $elapsed): a result of time_fixed_work() before that section.
sub note_work
{
	my ($section, $cpu, $elapsed) = @_;
	push @work, $cpu;
	push @disturbed, $section if $elapsed > WAIT_LIMIT * $cpu;
	return;
}

# Runs a computation that never changes on all processors at once. Returns the processor time and the elapsed
# time of the copy that has waited most.
sub time_fixed_work
{
	my $program = <<'END';
use Time::HiRes qw(time clock);
my ($start, $cpu, $sum) = (time, clock, 0);
$sum += $_ foreach 1 .. 10_000_000;
print clock - $cpu, ' ', time - $start;
END
	my @copies = map { open(my $out, '-|', $^X, '-e', $program) or die "perl: $!"; $out } 1 .. `nproc`;
	my ($worst) = sort { $b->[1] / $b->[0] <=> $a->[1] / $a->[0] } map { [ split ' ', readline $_ ] } @copies;
	return @$worst;
}

# Returns a sentence for each control that prevents a page.
sub noise
{
	return @slow_echoes if @disturbed <= DISTURBED_SHARE * @work;
	my $checks = sprintf '%d of %d checks', scalar @disturbed, scalar @work;
	return (@slow_echoes, "other work has taken the processors in $checks");
}

# Returns sentences on what has varied, for every page.
sub variation
{
	return if !@work;
	my $factor = sprintf '%.1f', max(@work) / min(@work);
	return ($factor > 1 ? "the speed of the processors varied by a factor of $factor, and so can times and rates" : (),
		@disturbed ? 'other work ran before these sections: ' . join(', ', @disturbed) : ());
}

1;
