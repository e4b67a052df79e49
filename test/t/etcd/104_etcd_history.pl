# etcd keeps all history unless it is told to compact it, and ends in a database that is full. Whoever runs
# it is told within two hours; and not where something compacts.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils qw(append_to_file slurp_file);
use ZkTest;

etcd_only('the history that is not compacted');
plan skip_all => 'there is no gdb, to set a clock back' unless grep { -x "$_/gdb" } split /:/, $ENV{PATH};

my $etcd = coordinator()->start;
my $node = zk_server('a', $etcd);
my $session = ZkTest::Session->new($node);
my $warning = qr/history was not compacted for two hours.*\n.*DETAIL:.*\n.*HINT:.*--auto-compaction-retention/;

# A lock that is taken and given back is two revisions, or one when both are written with others.
sub make_history
{
	my $before = $etcd->revision;
	$session->query(q{DO $$ BEGIN FOR i IN 1 .. 1500 LOOP PERFORM zk_lock_acquire('history'); PERFORM zk_lock_release('history'); END LOOP; END $$});
	return $etcd->revision - $before;
}

# So long ago was the revision the newest that the worker remembers.
sub pass_hours
{
	my ($hours) = @_;
	my $us = $hours * 3600 * 1_000_000;
	my $said = debug_worker($node, "set variable zkl_worker.coordinator->conn.status.history_since -= $us", 'print zkl_worker.coordinator->conn.status.history_revision');
	return $said =~ /^\$1 = (\d+)/m ? $1 : die $said;
}

# Each start of gdb takes much processor time.
my $gdb_pause = 3;

# What the worker remembers is another revision than it was: it has looked, and begun anew.
sub looks
{
	my ($old) = @_;
	return defined poll_until(sub { sleep $gdb_pause; my $new = pass_hours(0); $new != 0 && $new != $old });
}

sub warnings_logged { my $n = () = slurp_file($node->logfile) =~ /$warning/g; return $n; }

ok(defined poll_until(sub { sleep $gdb_pause; pass_hours(0) != 0 }), 'a revision is remembered');
cmp_ok(make_history(), '>=', 1000, 'so much history that it matters');

# before the hours pass: then the worker may ask at any moment
$etcd->v3_ok('kv/compaction', { revision => $etcd->revision });
my $old = pass_hours(3);
ok(looks($old), 'after two hours it is asked for');
is(warnings_logged(), 0, 'it is gone: something compacts, and nothing is said');

make_history();
$old = pass_hours(3);
ok(looks($old), 'after two hours the next one is');
is(warnings_logged(), 1, 'it is there: nothing compacts, and that is said, with what to do');

make_history();
$old = pass_hours(3);
ok(looks($old), 'and the next one');
is(warnings_logged(), 1, 'which is not said again');

$node->stop;
done_testing();
