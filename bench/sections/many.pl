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
		goals => { 'Curator' => 1.8, q(Go's Mutex) => 2.5, q(etcd's lock service) => undef },
		users => 'Throughput: 64 connections, separate locks',
		worker => $_ == 1)
	  foreach 1, 3;
	return unless $full;

	# how much of that is PostgreSQL's own
	my $server = BenchServer->new('a', coordinator => ensemble($coordinators[0], 1));
	my $r = take_turns($runs, nothing => sub { return with_costs($server, script => "SELECT 1;\nSELECT 1;\n", clients => 64, seconds => $_[0]) });
	$server->stop;
	cost('64 backends, two statements that do nothing', $r->{nothing});
	note('64 backends: in a separate profile, seven tenths of their time is spent in PostgreSQL itself. That is more than for '
			. 'empty statements, because each statement finds its backend asleep and its caches cold. A sixth is spent on sleeping '
			. 'until the grant and waking up.');
	note('64 backends on ZooKeeper: half of the worker\'s time is spent in the two threads of the client library, which sends '
			. 'each request in two pieces and passes each response between threads. Each cycle also reads the queue, which cannot be '
			. 'batched.')
	  if grep { $_ eq 'zookeeper' } @coordinators;
	note(q(64 backends on etcd: PostgreSQL, pgbench and etcd share the processors, and the worker takes a tenth of that. Go's client runs )
		. 'no SQL, which leaves more for etcd.')
	  if grep { $_ eq 'etcd' } @coordinators;
	return;
}

1;
