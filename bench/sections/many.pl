# many - 64 backends, separate locks
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use BenchCost;
use BenchMeasure;
use BenchPage;
use BenchRace;
use BenchServer;

sub section_many
{
	race('64 backends, separate locks',
		which => 'own',
		clients => 64,
		nodes => $_,
		field => 'rate',
		peers => [ 'Curator', q(Go's Mutex), q(etcd's lock service) ],
		users => 'Throughput: 64 connections, separate locks',
		cpu => q(The same: the coordinator's CPU time for each lock),
		worker => $_ == 1)
	  foreach 1, 3;
	return unless $full;

	# how much of that is PostgreSQL's own
	my $server = BenchServer->new('a', coordinator => ensemble($coordinators[0], 1));
	my $r = take_turns($runs, nothing => sub { return with_costs($server, script => "SELECT 1;\nSELECT 1;\n", clients => 64, seconds => $_[0]) });
	$server->stop;
	cost('64 backends, two statements that do nothing', $r->{nothing});
	return;
}

1;
