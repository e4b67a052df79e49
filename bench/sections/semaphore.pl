# semaphore - 60 callers of one semaphore, with free permits and saturated
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use BenchDelay;
use BenchMeasure;
use BenchPage;
use BenchRuns;
use BenchServer;

my ($callers, $free, $scarce) = (60, 500, 3);

# Return the code that measures a loop of this function and the release.
sub permit_loop
{
	my ($server, $function, $permits) = @_;
	my $script = "SELECT $function('semaphore/of$permits', $permits);\nSELECT zk_semaphore_release('semaphore/of$permits');\n";
	return sub { return $server->pgbench(script => $script, clients => $callers, seconds => $_[0]) };
}

# Measure the rows on one coordinator. etcd's Go client has no semaphore.
sub measure_semaphore
{
	my ($distant) = @_;
	my $product = $distant->product;
	my $has_curator = $product ne 'etcd';
	my $server = BenchServer->new('a', coordinator => $distant);
	stage('semaphore', $product);
	my $r = take_turns($runs,
		free => permit_loop($server, 'zk_semaphore_acquire', $free),
		tries => permit_loop($server, 'zk_semaphore_try_acquire', $free),
		saturated => permit_loop($server, 'zk_semaphore_acquire', $scarce),
		$has_curator
		? (
			curator_free => sub { return curator($distant, "permits$free", $callers, @_) },
			curator_saturated => sub { return curator($distant, "permits$scarce", $callers, @_) })
		: ());
	$server->stop;

	my $row = sub {
		my ($what, $own, $other, $label) = @_;
		figure("a semaphore with $callers callers and $what, $product: compared with $label",
			join(", $label ", map { per_second($r->{$_}{rate}) } $own, $other), [ ratios($r, $own, $other, 'rate') ]);
		return;
	};
	$row->("$free permits", 'free', 'tries', 'tries');
	$row->("$free permits", 'free', 'curator_free', 'Curator') if $has_curator;
	$row->("$scarce permits", 'saturated', $has_curator ? ('curator_saturated', 'Curator') : ('free', "$free permits"));
	return;
}

sub section_semaphore
{
	my ($delay) = BenchDelay::calibrate(2000);
	foreach my $kind (@coordinators)
	{
		my $distant = BenchDelay->new(ensemble($kind, 1), $delay);
		measure_semaphore($distant);
		$distant->stop;
	}
	note('Semaphore: each caller acquires and releases a permit in a loop, with a round trip of 2 ms to the '
		  . 'coordinator. zklock calls `zk_semaphore_acquire`, the tries call `zk_semaphore_try_acquire`, and Curator '
		  . 'uses `InterProcessSemaphoreV2`.');
	return;
}

1;
