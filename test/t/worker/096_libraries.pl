# A client library is in the worker and in no other process; a coordinator's library that is missing, or of another
# zklock, is said, and does no harm; and the server stays with the coordinator that it was started with.

use strict;
use warnings;

use File::Copy qw(copy);
use Test::More;
use PostgreSQL::Test::Utils;
use ZkTest;

my $clients = qr/zklock_(?:zookeeper|etcd)|libzookeeper|libnghttp2|libprotobuf-c/;
my $zk = ZkEnsemble->new(tick => 500)->start;
my $hosts = $zk->hosts;
my $node = zk_server('a', $zk);

# How many mappings a process has of them; 0, too, if it has ended meanwhile.
sub client_libraries
{
	my ($pid) = @_;
	open my $fh, '<', "/proc/$pid/maps" or return 0;
	return scalar grep { /$clients/ } <$fh>;
}

sub trouble { my ($server) = @_; return sql($server, 'SELECT trouble FROM zk_session'); }

# Who has what
{
	my $session = ZkTest::Session->new($node);
	$session->query(q{SELECT zk_lock_acquire('x'), zk_lock_release('x')});
	my $worker = worker_of($node);
	my %libraries = map { ($_ => client_libraries($_)) } processes_of($node);
	cmp_ok(delete $libraries{$worker}, '>', 0, 'the worker has a client library');
	is_deeply([ grep { $_ } values %libraries ], [], 'a_backend_maps_no_client_library, nor does any other process');
	ok(exists $libraries{ $session->backend }, 'backends were looked at');
	$session->quit;
}

# Another coordinator: not by a reload
{
	my $worker = worker_of($node);
	my $holder = ZkTest::Session->new($node);
	$holder->query(q{SELECT zk_lock_acquire('kept')});
	foreach my $scheme ('etcd', 'etcds')
	{
		my $offset = -s $node->logfile;
		sql($node, "ALTER SYSTEM SET zklock.hosts = '$scheme://127.0.0.1:2379'");
		$node->reload;
		ok(defined poll_until(sub { log_since($node, $offset) =~ /parameter "zklock\.hosts" cannot be changed from ZooKeeper to etcd without restarting the server/ }),
			"reload to $scheme: the log says that it needs a restart");
		like(log_since($node, $offset), qr/HINT:  Stop the jobs on all servers first.*"Rebuilding the coordinator"/, "reload to $scheme: the hint names the steps");
		is(sql($node, 'SHOW zklock.hosts'), $hosts, "reload to $scheme: the setting stays");
		is($holder->query('SHOW zklock.hosts'), $hosts, "reload to $scheme: in a backend that was there as well");
	}
	my $offset = -s $node->logfile;
	sql($node, "ALTER SYSTEM SET zklock.hosts = 'zookeeper://$hosts'");
	$node->reload;
	ok(defined poll_until(sub { sql($node, 'SHOW zklock.hosts') eq "zookeeper://$hosts" }), 'the scheme of the same coordinator is taken');
	is(sql($node, q{SELECT zk_lock_try_acquire('kept') IS NULL AND zk_lock_try_acquire('other') IS NOT NULL}), 't', 'and locks go on');
	is(worker_of($node), $worker, 'with the same worker');
	is($holder->query(q{SELECT zk_lock_is_held('kept')}), 't', 'and what was held is held');
	$holder->quit;
	$node->restart;
	wait_for_lease($node);
	pass('the scheme is taken at the start, too');
}

# etcd: what is said at the start. Without members there is no lease.
{
	my $start = sub {
		my (%conf) = @_;
		my $offset = -s $node->logfile;
		$node->append_conf('postgresql.conf', "zklock.$_ = '$conf{$_}'") foreach sort keys %conf;
		return ($node->start(fail_ok => 1), log_since($node, $offset));
	};
	$node->safe_psql('postgres', 'ALTER SYSTEM RESET zklock.hosts');
	$node->stop;
	my ($ok, $log) = $start->(hosts => 'etcd://127.0.0.1:1', session_timeout => '301s');
	ok($ok, 'etcd with too long a timeout: the server starts');
	like($log, qr/WARNING:.*grants no locks.*zklock\.session_timeout = '301s'.*Set it to a value from '4s' to '300s'\./s, 'etcd with too long a timeout: zklock is disabled, and says why');
	$node->stop;
	($ok, $log) = $start->(session_timeout => '4500ms', acl => 'creator', credentials_file => 'none', server_tick_time => '500ms');
	ok($ok, 'etcd: the server starts');
	like($log, qr/LOG:.*zklock: the session timeout is 5000 ms instead of 4500 ms/, 'etcd: the timeout is rounded up');
	is(scalar(() = $log =~ /WARNING:.*zklock\.server_tick_time has no effect with etcd/g), 1, 'etcd: a tickTime has no effect');
	is(scalar(() = $log =~ /WARNING:.*zklock\.acl has no effect with etcd/g), 1, 'etcd: nor has zklock.acl');
	is(sql($node, 'SELECT coordinator FROM zk_session'), 'etcd', 'etcd: zk_session says so');
	my ($code, undef, $stderr) = $node->psql('postgres', q{SELECT zk_lock_acquire('x', timeout => '500 ms')});
	like($stderr, qr/could not reach etcd for lock "x"/, 'etcd: so does an error');
	my $offset = -s $node->logfile;
	sql($node, "ALTER SYSTEM SET zklock.hosts = '$hosts'");
	$node->reload;
	ok(defined poll_until(sub { log_since($node, $offset) =~ /cannot be changed from etcd to ZooKeeper without restarting/ }), 'etcd: no way to ZooKeeper by a reload');
	$node->stop;
}

# A server of its own, without the library
SKIP:
{
	skip 'an instrumented server is a wrapper', 1 unless ZkTest::Clock->possible;
	my $dir = PostgreSQL::Test::Utils::tempdir_short();
	my $shell = sub { return system('bash', '-euo', 'pipefail', '-c', "{ $_[0]\n} >>'$dir/log' 2>&1") >> 8; };
	$shell->("ZKL_ROOT=.; . test/harness/lib.sh; PGCONFIG=\${PGCONFIG:-\$(command -v pg_config)}; zkl_stage_postgres '$dir/pg'; echo \$STAGED >'$dir/staged'") == 0
	  or die 'no copy of PostgreSQL: ' . slurp_file("$dir/log");
	chomp(my $staged = slurp_file("$dir/staged"));
	(my $prefix = $staged) =~ s{/bin/pg_config$}{};
	my ($from, $to) = map { chomp(my $path = `$_ --pkglibdir`); $path } 'pg_config', $staged;
	my ($share_from, $share_to) = map { chomp(my $path = `$_ --sharedir`); $path } 'pg_config', $staged;
	$shell->("cp '$from/zklock.so' '$to'; cp '$share_from'/extension/zklock* '$share_to/extension'") == 0 or die slurp_file("$dir/log");
	my $other = PostgreSQL::Test::Cluster->new('b', install_path => $prefix);
	$other->init;
	$other->append_conf('postgresql.conf', "shared_preload_libraries = 'zklock'\nzklock.hosts = '$hosts'\nzklock.server_tick_time = 500ms");
	# The worker must survive the failed load with this setting too.
	$other->append_conf('postgresql.conf', 'exit_on_error = on');
	$other->start;
	sql($other, 'CREATE EXTENSION zklock');
	ok(defined poll_until(sub { trouble($other) =~ /^library zklock_zookeeper cannot be loaded: is the package postgresql-\d+-zklock-zookeeper installed\?$/ }), 'no library: zk_session says so')
	  or diag trouble($other);
	like(log_since($other, 0), qr/LOG:.*cannot connect to ZooKeeper without the library "zklock_zookeeper".*DETAIL:.*zklock_zookeeper.*HINT:.*Install the package postgresql-\d+-zklock-zookeeper/s, 'no library: so does the log');
	my $worker = worker_of($other);
	my ($code, undef, $stderr) = $other->psql('postgres', q{SELECT zk_lock_acquire('x', timeout => '500 ms')});
	like($stderr, qr/could not reach ZooKeeper for lock "x".*library zklock_zookeeper cannot be loaded/s, 'no library: and who asks for a lock hears it, in time');
	my $others = sql($other, <<'END');
SET client_min_messages = warning;
SET exit_on_error = off;
CREATE TEMP TABLE outcome (code text);
DO $$ BEGIN
	FOR i IN 1 .. (SELECT setting::int + 100 FROM pg_settings WHERE name = 'zklock.max_locks') LOOP
		BEGIN
			PERFORM zk_lock_acquire('x', timeout => '1 ms');
		EXCEPTION WHEN OTHERS THEN
			INSERT INTO outcome VALUES (SQLSTATE);
		END;
	END LOOP;
END $$;
SELECT DISTINCT code FROM outcome;
END
	is($others, 'ZK003', 'no library: who asks in vain again and again uses nothing up');
	sql($other, 'CREATE DATABASE barrier');
	pass('no library: the worker stands in the way of nobody');
	is(worker_of($other), $worker, 'no library: and is still there');
	cmp_ok(scalar(() = log_since($other, 0) =~ /cannot connect to ZooKeeper/g), '<', 5, 'no library: nor does it fill the log');
	is(sql($other, 'SHOW zklock.session_timeout'), '10s', 'no library: all else works');

	# only the other coordinator's
	$shell->("touch '$to/zklock_etcd.so'");
	$other->reload;
	ok(defined poll_until(sub { trouble($other) =~ m{only zklock_etcd is installed: .*zklock\.hosts = 'etcd://\Q$hosts\E'} }),
		'only the other library: zk_session gives the line for it') or diag trouble($other);

	# No library can connect to the default address.
	my $unset = PostgreSQL::Test::Cluster->new('unset', install_path => $prefix);
	$unset->init;
	$unset->append_conf('postgresql.conf', "shared_preload_libraries = 'zklock'");
	$unset->start;
	sql($unset, 'CREATE EXTENSION zklock');
	ok(defined poll_until(sub { trouble($unset) =~ m{zklock\.hosts = 'etcd://HOST:2379' \(zklock\.hosts is not set\)$} }),
		'without zklock.hosts: zk_session says so, and suggests the port of etcd') or diag trouble($unset);
	$unset->stop;

	# of another version: as when the files are replaced below a server that runs
	my $pg_config = $ENV{PGCONFIG} || 'pg_config';
	chomp(my $include = `$pg_config --includedir-server`);
	open my $fh, '>', "$dir/other.c" or die;
	print $fh <<'END';
#include "postgres.h"
#include "fmgr.h"
PG_MODULE_MAGIC;
__attribute__((visibility("default"))) const int *zklock_coordinator(void);
const int *zklock_coordinator(void) { static const int library[16] = {-1}; return library; }
END
	close $fh;
	is($shell->("cc -std=gnu23 -shared -fPIC -I'$include' -o '$to/zklock_zookeeper.so' '$dir/other.c'"), 0, 'a library of another version') or diag slurp_file("$dir/log");
	$other->reload;
	ok(defined poll_until(sub { trouble($other) eq 'zklock was upgraded since the server started: restart it' }), 'another version: zk_session says what to do') or diag trouble($other);
	ok(log_since($other, 0) =~ /library "zklock_zookeeper" does not match the version of zklock that the server has loaded/, 'another version: so does the log');

	# and the right one
	unlink "$to/zklock_zookeeper.so";
	copy("$from/zklock_zookeeper.so", "$to/zklock_zookeeper.so") or die $!;
	$other->reload;
	wait_for_lease($other);
	isnt(worker_of($other), $worker, 'the right library: a new worker loads it, without a restart of the server');
	is(trouble($other), '', 'the right library: no trouble is left');
	$other->stop;
}
done_testing();
