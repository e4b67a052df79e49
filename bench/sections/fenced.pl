# fenced - a whole fenced transaction, beside the same transaction without a guard
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use BenchFenced qw(fenced_forms start_fenced run_fenced);
use BenchMeasure;
use BenchPage;
use BenchRuns;

my $remote = 'Through postgres_fdw to a server with a worker';
my $seen = ', with a token that it has seen';

# The forms that the users' page shows, and its words for them. The report has all forms.
my %for_users = (
	'A statement guard' => 'In the same database',
	$remote => 'On another server, with a new token',
	"$remote$seen" => "On another server$seen");

sub section_fenced
{
	my $heading = 'The cost of a guard';
	my @forms = fenced_forms();
	push @forms, map { [ "$_->[0]$seen", @$_[ 1, 2 ], 'keep the lock' ] } grep { $_->[0] =~ /with a worker/ } @forms;
	foreach my $coordinator (map { ensemble($_, 1) } @coordinators)
	{
		my $product = $coordinator->product;
		my @servers = start_fenced($coordinator);
		foreach my $form (grep { $full || $for_users{ $_->[0] } } @forms)
		{
			my ($label, $fenced, $plain, $keeps_lock) = @$form;
			stage('fenced', $label, $product);
			my $r = take_turns($runs,
				fenced => sub { return run_fenced($servers[0], $fenced, $_[0], $keeps_lock) },
				plain => sub { return run_fenced($servers[0], $plain, $_[0], $keeps_lock) });
			my @ratios = ratios($r, qw(fenced plain median));
			my ($with, $without) = map { us($r->{$_}{median}) } qw(fenced plain);
			figure("a fenced transaction, $product: \l$label", "$with, without a guard $without", \@ratios);
			tell_in_grid($heading, $for_users{$label}, $product, $with, \@ratios) if $for_users{$label};
		}
		$_->stop foreach @servers;
	}
	explain($heading, 'A transaction acquires the lock, inserts one row under a [statement guard](fencing.md) and '
		  . 'commits, compared with no guard. It reaches the other server through postgres_fdw. That server has a '
		  . 'worker, which verifies a new token in one round trip to the coordinator. In the last row, the session '
		  . 'keeps the lock between transactions.');
	note('Fenced transactions: an application with a second connection sends the same statements as dblink.');
	return;
}

1;
