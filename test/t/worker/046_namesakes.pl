# Two servers with one zklock.server_name: each learns of the other, says so once, and a server that
# has only restarted is none.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils qw(slurp_file);
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my %conf = (conf => "zklock.session_timeout = 4s\nwal_level = replica\nmax_wal_senders = 4\nhot_standby = on");
my $node = zk_server('a', $zk, %conf);
my $other = zk_server('b', $zk, %conf);

sub namesake { my ($server) = @_; return sql($server, q{SELECT coalesce(namesake, '') FROM zk_session}); }
sub session { my ($server) = @_; return sql($server, 'SELECT session_id FROM zk_session'); }
sub warnings_of { my ($server) = @_; return scalar(() = slurp_file($server->logfile) =~ /WARNING:  01000: zklock: another server is called "a" too$/mg); }

# The sessions of before are there until they expire, and longer on etcd when its leader has changed.
foreach (1 .. 3)
{
	$node->stop('immediate');
	$node->start;
	wait_for_lease($node);
}
my $old = () = $zk->ls(ROOT . '/.zklock');
cmp_ok($old, '>=', 3, 'restarted after a crash: the member of before is still there');
ok(defined poll_until(sub { scalar(() = $zk->ls(ROOT . '/.zklock')) == 2 }), 'and then it is not');
# as long as it takes to find a namesake
ok(!defined poll_until(sub { namesake($node) ne '' }, 12), 'which was nobody else');
is(warnings_of($node), 0, 'and no reason to warn');

# A standby is made from the primary, with all of its settings.
$node->backup('backup');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'backup', has_streaming => 1);
$standby->start;
wait_for_lease($standby);
is(sql($standby, 'SELECT server_name FROM zk_session'), 'a', 'a standby has the name of its primary');
foreach my $pair ([ $standby, $node ], [ $node, $standby ])
{
	my ($one, $two) = @$pair;
	ok(defined poll_until(sub { namesake($one) eq session($two) }), $one->name . ' knows the session of ' . $two->name) or diag namesake($one);
}
is(namesake($other), '', 'a server with a name of its own has no namesake');
# a new worker goes on with the session, and what is said is said
kill 'TERM', worker_of($node);
wait_for_lease($node);
ok(defined poll_until(sub { namesake($node) eq session($standby) }), 'a new worker knows it too');
is(warnings_of($_), 1, $_->name . ' warns once') foreach $node, $standby;

# Renamed
$standby->append_conf('postgresql.conf', q{zklock.server_name = 'c'});
$standby->restart;
wait_for_lease($standby);
ok(defined poll_until(sub { namesake($node) eq '' }), 'the other one has a name of its own: that is over');
is(namesake($standby), '', 'for both');

$_->stop foreach $standby, $node, $other;
done_testing();
