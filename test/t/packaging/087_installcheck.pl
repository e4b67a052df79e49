# make installcheck, as packagers call it: it runs in the server that is there, and says in one sentence what is missing
# when it cannot. It passes over TCP, and again on the same server and coordinator.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils;
use ZkTest;

my $dir = PostgreSQL::Test::Utils::tempdir_short();
sub installcheck
{
	my ($node) = @_;
	local %ENV = (%ENV, PGHOST => '127.0.0.1', PGPORT => $node->port, PGDATABASE => 'postgres');
	delete @ENV{qw(MAKEFLAGS MAKELEVEL)};
	my $output = `make installcheck PG_CONFIG=pg_config EXTRA_REGRESS_OPTS=--outputdir=$dir 2>&1`;
	return ($? >> 8, $output);
}

my $node = PostgreSQL::Test::Cluster->new('a');

# The tests must not depend on the cluster's encoding.
$node->init(extra => [qw(--encoding=SQL_ASCII --locale=C)]);
$node->append_conf('postgresql.conf', "listen_addresses = '127.0.0.1'");
my ($code, $output) = installcheck($node);
isnt($code, 0, 'no server: fails');
like($output, qr/^make installcheck: cannot connect: .*\n(?:.*\n)*It needs a running server with shared_preload_libraries = 'zklock'/m, 'no server: and says so');

$node->start;
($code, $output) = installcheck($node);
isnt($code, 0, 'not preloaded: fails');
like($output, qr/^make installcheck: zklock is not in shared_preload_libraries/m, 'not preloaded: and says so');

my $zk = coordinator(tick => 500)->start;
my $nowhere = PostgreSQL::Test::Cluster::get_free_port();
$node->append_conf('postgresql.conf', "shared_preload_libraries = 'zklock'\nmax_prepared_transactions = 5\nzklock.hosts = '" . (on_etcd() ? 'etcd://' : '') . "127.0.0.1:$nowhere'");
$node->restart;
($code, $output) = installcheck($node);
isnt($code, 0, "no $coordinator: fails");
like($output, qr/^make installcheck: no answer from $coordinator: ./m, "no $coordinator: and says so");
is($node->safe_psql('postgres', q{SELECT count(*) FROM pg_namespace n, pg_extension e WHERE nspname = 'zklock_ready' OR extname = 'zklock'}), 0, 'nothing is left behind');

$node->append_conf('postgresql.conf', "zklock.hosts = '@{[ $zk->hosts ]}'");
$node->reload;
my $tests = () = glob 'expected/*.out';
foreach my $run ('first run', 'second run')
{
	($code, $output) = installcheck($node);
	is($code, 0, "$run: passes") or diag $output, -e "$dir/regression.diffs" ? slurp_file("$dir/regression.diffs") : '';
	like($output, qr/All $tests tests passed/, "$run: all regression tests ran");
}

# "make check" runs test/run, also beside other goals. This copy of the Makefile has a test/run that fails.
my $copy = PostgreSQL::Test::Utils::tempdir();
mkdir "$copy/test";
PostgreSQL::Test::Utils::append_to_file("$copy/$_", slurp_file($_)) foreach qw(Makefile zklock.control);
PostgreSQL::Test::Utils::append_to_file("$copy/test/run", "#!/bin/sh\n[ -e zklock.so ] && echo 'tests run' || echo 'tests run after clean'\nexit 3\n");
chmod 0755, "$copy/test/run";
foreach my $case ([ 'check', 'tests run' ], [ 'clean check', 'tests run after clean' ], [ '-j2 clean check', 'tests run after clean' ])
{
	my ($goals, $expected) = @$case;
	PostgreSQL::Test::Utils::append_to_file("$copy/zklock.so", '');
	like(`make -C $copy PG_CONFIG=pg_config $goals 2>&1`, qr/^$expected$/m, "make $goals runs the tests");
	isnt($?, 0, 'and fails with them');
}

$node->stop;
done_testing();
