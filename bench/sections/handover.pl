# handover - 16 and 64 waiters on one lock
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use BenchMeasure;
use BenchRace;

sub section_handover
{
	race("$_ waiters on one lock",
		which => 'one',
		clients => $_ + 1,
		field => 'rate',
		peers => [ 'Curator', q(Go's Mutex), q(etcd's lock service) ],
		users => $_ == 64 ? '64 connections of one server waiting for the same lock: handovers' : undef)
	  foreach $full ? (16, 64) : 64;
	return;
}

1;
