# The leader of doc/applications.md stops before its successor starts, and its token refuses a late write.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkDriver;
use ZkManual qw(named_blocks);
use ZkProcess qw(TEST_DIR write_file);
use ZkTest;

my $missing = ZkDriver::missing('psycopg');
plan skip_all => $missing if $missing;

my %block = named_blocks('doc/applications.md');
my $directory = PostgreSQL::Test::Utils::tempdir_short();
write_file("$directory/election.py", $block{'leader-election'});

my $zk = coordinator(tick => 500, proxy => 1)->start;
my $conf = "listen_addresses = '127.0.0.1'\nzklock.session_timeout = 6s";
my $node_a = zk_server('a', $zk, conf => $conf);
my $node_b = zk_server('b', $zk, conf => $conf, hosts => $zk->direct_hosts(1));
sql($_, q{CREATE ROLE app LOGIN; SELECT zk_grant('app', level) FROM unnest('{job,fence}'::text[]) level}) foreach $node_a, $node_b;
sql($node_b, 'CREATE TABLE published (leader text, at timestamptz DEFAULT clock_timestamp()); GRANT INSERT ON published TO app');

sub url { my ($node) = @_; return 'postgresql://app@127.0.0.1:' . $node->port . '/postgres'; }

# Start an instance that requests the lock on this server, and publishes on server b.
sub instance
{
	my ($node, $address) = @_;
	return ZkDriver->spawn($address, 'env', "PYTHONPATH=$directory", '/usr/bin/python3', '-B', TEST_DIR . '/drivers/leader.py',
		url($node), url($node_b), $address);
}

sub await_work
{
	my ($address) = @_;
	return poll_until(sub { sql($node_b, "SELECT count(*) FROM published WHERE leader = '$address'") }) // die "$address does not work";
}

sub has_exited { my ($instance) = @_; return process_state($instance->{pid}) =~ /^Z?$/; }

wait_for_full_lease($node_a);
my $old = instance($node_a, 'one:8080');
my $old_token = $old->answer;
my $new = instance($node_b, 'two:8080');
nodes_become($zk, 'outbox', 2) // die 'the follower does not wait';
await_work('one:8080');
is(sql($node_b, $block{'leader-address'}), 'one:8080', 'a follower finds the leader');

$zk->proxy(1, 'freeze');
cmp_ok($new->answer, '>', $old_token, 'after a partition, the follower becomes the leader');
ok(has_exited($old), 'the old leader has stopped before the new one starts');
await_work('two:8080');
my $gap = sql($node_b, q{SELECT extract(epoch FROM min(at) FILTER (WHERE leader = 'two:8080') - max(at) FILTER (WHERE leader = 'one:8080')) FROM published});
cmp_ok($gap, '>', 0, sprintf 'its last write was %.1f s before the first one of the new leader', $gap);
is(sql($node_b, $block{'leader-address'}), 'two:8080', 'a follower finds the new leader');
$zk->proxy(1, 'pass');

# A break has the same effect.
my $third = instance($node_a, 'three:8080');
nodes_become($zk, 'outbox', 2) // die 'the follower does not wait';
my $token = sql($node_b, q{SELECT token FROM zk_locks WHERE name = 'outbox'});
is(sql($node_b, q{SELECT zk_lock_break('outbox')}), 'released', 'an operator takes the lock away');
$third->answer;
ok(defined poll_until(sub { has_exited($new) }), 'that stops the leader too');
await_work('three:8080');
my $late = 'import sys, psycopg, election; election.publish(psycopg.connect(sys.argv[1]), int(sys.argv[2]), "late")';
like((run_command([ 'env', "PYTHONPATH=$directory", '/usr/bin/python3', '-B', '-c', $late, url($node_b), $token ]))[1],
	qr/fencing token \d+ for "outbox" is stale/, 'a late write of the former leader is refused');

undef $third;
$_->stop foreach $node_a, $node_b;
done_testing();
