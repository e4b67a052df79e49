# single - one backend, acquire and release, beside everything else
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use BenchMeasure;
use BenchPage;
use BenchRace;
use BenchServer;

sub section_single
{
	race('one backend',
		which => 'own',
		clients => 1,
		nodes => $_,
		field => 'median',
		peers => [ 'Curator', 'the C client', q(Go's Mutex), q(etcd's lock service) ],
		users => 'Latency: acquire and release a free lock')
	  foreach 1, 3;
	return unless $full;

	# what PostgreSQL has by itself
	my ($one, $other) = map { BenchServer->new($_) } qw(one other);
	my $two = sub {
		my ($server, @statements) = @_;
		my %opt = (script => join('', map { "$_;\n" } @statements), define => { connected => 'false' });
		return sub { return $server->pgbench(%opt, seconds => $_[0]) };
	};
	$one->query('CREATE EXTENSION dblink');
	my $remote = sprintf 'host=%s port=%d user=postgres dbname=postgres', $work, $other->port;
	my $r = take_turns($runs,
		advisory => $two->($one, 'SELECT pg_advisory_lock(1)', 'SELECT pg_advisory_unlock(1)'),
		# the connection of the first transaction serves all others
		dblink => $two->($one, "\\if not :connected\n\\set connected true\nSELECT dblink_connect('other', '$remote');\n\\endif\n"
			. q{SELECT * FROM dblink('other', 'SELECT pg_advisory_lock(1)') AS t(void text)},
			q{SELECT * FROM dblink('other', 'SELECT pg_advisory_unlock(1)') AS t(done bool)}),
		nothing => $two->($one, 'SELECT 1', 'SELECT 1'));
	$_->stop foreach $one, $other;
	beside('`pg_advisory_lock` and unlock through dblink, another server on this machine', $r->{dblink});
	beside('`pg_advisory_lock` and unlock in the same database: no other server sees it', $r->{advisory});
	beside('`SELECT 1` twice: what two statements take that do nothing', $r->{nothing});
	return;
}

1;
