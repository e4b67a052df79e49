# fenced - a whole fenced transaction, beside the same transaction without a guard
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use BenchFenced qw(fenced_forms start_fenced run_fenced start_tenants write_tenants);
use BenchMeasure;
use BenchPage;
use BenchRuns;

sub measure_tenant_rows
{
	my $heading = 'Many rows under the guard for each tenant';
	my $server = start_tenants();
	foreach my $form (qw(extension file))
	{
		stage('fenced', "rows of tenants, $form");
		my $r = take_turns($runs,
			fenced => sub { return write_tenants($server, $form, 'orders') },
			plain => sub { return write_tenants($server, $form, 'unguarded') });
		foreach my $verb (qw(INSERT UPDATE))
		{
			tell_in_grid($heading, "`$verb`", $form eq 'file' ? 'a managed target' : 'the extension', number($r->{fenced}{$verb}) . ' µs',
				[ ratios($r, qw(fenced plain), $verb) ]);
		}
	}
	$server->stop;
	explain($heading, 'The time for each row of a statement that writes ' . number(BenchFenced::TENANT_ROWS) . ' rows of ten tenants, compared with no guard. The table has no index.');
	return;
}

sub section_fenced
{
	my $heading = 'A fenced transaction';
	foreach my $coordinator (map { ensemble($_, 1) } @coordinators)
	{
		my @servers = start_fenced($coordinator);
		foreach my $form (fenced_forms())
		{
			my ($label, $fenced, $plain) = @$form;
			stage('fenced', $label, $coordinator->product);
			my $r = take_turns($runs, fenced => sub { return run_fenced($servers[0], $fenced, @_) }, plain => sub { return run_fenced($servers[0], $plain, @_) });
			tell_in_grid($heading, $label, $coordinator->product, us($r->{fenced}{median}), [ ratios($r, qw(fenced plain median)) ]);
		}
		$_->stop foreach @servers;
	}
	explain($heading, 'Each transaction acquires the lock, presents its new token, inserts one row and commits, as in [Fencing](fencing.md). '
		  . 'It is compared with one that acquires the lock and has no guard. A run has '
		  . number(BenchFenced::TRANSACTIONS_PER_SECOND * $seconds) . ' transactions. '
		  . 'A server with a worker verifies the token of another server, which takes one round trip to the coordinator. '
		  . 'An application with a second connection sends the same statements as dblink.');
	measure_tenant_rows();
	return;
}

1;
