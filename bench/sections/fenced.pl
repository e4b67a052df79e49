# fenced - a whole fenced transaction, beside the same transaction without a guard
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use BenchFenced qw(fenced_forms start_fenced run_fenced);
use BenchMeasure;
use BenchPage;
use BenchRuns;

sub section_fenced
{
	my $heading = 'A fenced transaction';
	foreach my $coordinator (map { ensemble($_, 1) } @coordinators)
	{
		my @servers = start_fenced($coordinator);
		foreach my $form (fenced_forms())
		{
			my ($label, $fenced, $plain) = @$form;
			$label .= ', on ' . $coordinator->product;
			stage('fenced', $label);
			my $r = take_turns($runs, fenced => sub { return run_fenced($servers[0], $fenced, @_) }, plain => sub { return run_fenced($servers[0], $plain, @_) });
			tell_users($heading, $label, us($r->{fenced}{median}), 'no guard: ' . us($r->{plain}{median}), [ ratios($r, qw(fenced plain median)) ]);
		}
		$_->stop foreach @servers;
	}
	explain($heading, 'Each transaction acquires the lock, presents its new token, inserts one row and commits, as in [Fencing](fencing.md). '
		  . 'Without a guard, it acquires the lock too. A run has ' . number(BenchFenced::TRANSACTIONS_PER_SECOND * $seconds) . ' transactions. '
		  . 'A server with a worker verifies the token of another server, which takes one round trip to the coordinator. '
		  . 'An application with a second connection sends the same statements as dblink.');
	return;
}

1;
