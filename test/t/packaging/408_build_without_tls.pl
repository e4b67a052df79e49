# A library that was built without OpenSSL and Kerberos serves plain ZooKeeper. With a setting that needs
# one of them it names what is missing, and never connects without it.
#
# Tier: long.

use strict;
use warnings;

use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use ZkSecureTest;
use ZkTest;

zookeeper_only('etcd always needs OpenSSL');
plan skip_all => 'an instrumented server is a wrapper' if instrumented();

my $dir = PostgreSQL::Test::Utils::tempdir_short();
system_or_bail('bash', '-euo', 'pipefail', '-c', <<'END', 'build', $dir);
ZKL_ROOT=. PGCONFIG=${PGCONFIG:-$(command -v pg_config)}
. test/harness/lib.sh
zkl_stage_postgres "$1/pg"
zkl_copy_tree . "$1/tree"
options=(-s -j 2 -C "$1/tree" with_llvm=no WITH_ETCD=no WITH_RUN=no WITH_OPENSSL=no WITH_KERBEROS=no)
make "${options[@]}" PG_CONFIG="$PGCONFIG" COPT='-O0 -Werror'
make "${options[@]}" PG_CONFIG="$STAGED" install
readelf -d "$1/tree/zklock_zookeeper.so" >"$1/needed"
printf '%s' "${PGBIN%/bin}" >"$1/prefix"
END
unlike(slurp_file("$dir/needed"), qr/libssl|libcrypto|krb5/, 'the library needs neither');

my $zk = ZkEnsemble->new(tick => 500)->start;
my $hosts = $zk->hosts;
my $node = PostgreSQL::Test::Cluster->new('a', install_path => slurp_file("$dir/prefix"));
$node->init;
$node->append_conf('postgresql.conf', "shared_preload_libraries = 'zklock'\nzklock.hosts = '$hosts'\ninclude_if_exists = 'changes.conf'");
$node->start;
sql($node, 'CREATE EXTENSION zklock');
connects($node, 'plain ZooKeeper');

foreach my $case (
	[ "zklock.hosts = 'zookeepers://$hosts'", qr{^zookeepers:// needs OpenSSL.*libssl-dev[^;]*$} ],
	[ "zklock.sasl = 'digest-md5'", qr/digest-md5' needs OpenSSL.*libssl-dev/ ],
	[ 'zklock.sasl = gssapi', qr/gssapi needs MIT Kerberos.*libkrb5-dev/ ])
{
	my ($setting, $pattern) = @$case;
	restart_with($node, $setting);
	refuses($node, $pattern, $setting);
	is(session_field($node, 'connects'), 0, "$setting: no connection");
}

$node->stop;
done_testing();
