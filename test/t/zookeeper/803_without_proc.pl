# A worker that cannot read /proc names that as the cause.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkTest;

zookeeper_only("only ZooKeeper's client needs /proc");
plan skip_all => 'an instrumented server needs /proc' if instrumented();
my @without_proc = (qw(unshare --map-current-user --keep-caps --mount sh -c), 'mount -t tmpfs none /proc && exec "$@"', 'sh');
plan skip_all => 'this user cannot create a mount namespace' unless run_log([ @without_proc, 'true' ]);

my $zk = coordinator()->start;
my $node = zk_server('a', $zk);
$node->stop;
system_or_bail(@without_proc, qw(pg_ctl -w -D), $node->data_dir, '-l', $node->logfile, 'start');
ok(defined poll_until(sub { sql($node, 'SELECT trouble FROM zk_session') =~ m{/proc/self/fd} }), 'zk_session names /proc');
system_or_bail(qw(pg_ctl -w -D), $node->data_dir, 'stop');
like(slurp_file($node->logfile), qr{could not open directory "/proc/self/fd"}, 'so does the log');
unlike(slurp_file($node->logfile), qr/Cannot allocate memory/, 'which does not blame memory');
done_testing();
