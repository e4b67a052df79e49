# Members of one etcd cluster hold different data, because each was restored from its own snapshot.
# The servers' user has permission only on the root.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils;
use ZkTest;

etcd_only('members of etcd that have diverged');

my $etcd = coordinator(nodes => 3, proxy => 1)->start;
my $dir = PostgreSQL::Test::Utils::tempdir();
append_to_file("$dir/credentials", "locker:secret\n");
chmod 0600, "$dir/credentials";
$etcd->add_user('locker', 'secret', ROOT . '/');
$etcd->enable_auth('root');

# Each snapshot has one revision more than the one before.
foreach my $n (0 .. 2)
{
	$etcd->put('/other', $n);
	$etcd->wait_for_quorum;
	$etcd->save("$dir/$n");
}
my ($first, $third) = map { $etcd->hosts($_) =~ s{.*/}{}r } 1, 3;
my $conf = "zklock.session_timeout = 20s\nzklock.credentials_file = '$dir/credentials'";

sub restore
{
	my (@snapshots) = @_;
	$etcd->restore([ map { "$dir/$_" } @snapshots ]);
	return;
}

# The worker begins with the first member of a changed list.
sub prefer
{
	my ($node, @members) = @_;
	my $connects = sql($node, 'SELECT connects FROM zk_session');
	$node->append_conf('postgresql.conf', "zklock.hosts = '" . $etcd->hosts(@members) . q{'});
	$node->reload;
	poll_until(sub { sql($node, "SELECT connects > $connects AND state = 'connected' FROM zk_session") eq 't' }) // die 'no connection';
	return;
}

sub try_lock
{
	my ($node, $name) = @_;
	return (timed_query($node, "SELECT zk_lock_try_acquire('$name') IS NOT NULL"))[0];
}

# Member 3 is one revision ahead.
restore(0, 0, 1);
my $node_a = zk_server('a', $etcd, conf => $conf);
my $names_third = qr/diverged from the majority are not used: \Q$third\E$/m;
session_becomes($node_a, 'trouble', $names_third, 'zk_session names the diverged member');
like(log_since($node_a, 0), qr/$names_third\n.*DETAIL: .*had revision.*\n.*HINT: +Remove each/, 'the log does too, with the repair');
my $holder = ZkTest::Session->new($node_a);
my $token = $holder->query(q{SELECT zk_lock_acquire('billing')});
like($token, qr/^\d+$/, 'the members that agree grant locks');

# The server's writes have taken effect only on the majority. Make the revisions equal again, with
# writes that take effect only on member 3.
sub lead_of_third
{
	my $key = '/probe/' . int rand 1e9;
	$etcd->put($key, 1);
	my @created = map { $etcd->v3_ok('kv/range', { key => EtcdCli::b64($key) }, node => $_)->{kvs}[0]{create_revision} } 1, 3;
	return $created[1] - $created[0];
}
my $level = sub {
	my $lead = lead_of_third();
	my $value = { key => EtcdCli::b64('/other'), target => 'VALUE', result => 'EQUAL', value => EtcdCli::b64($lead < 0 ? 1 : 0) };
	$etcd->txn([$value], [ EtcdCli::put_op('/level', 1) ]) if $lead != 0;
	return $lead == 0;
};
poll_until($level) // die 'the revisions stay different';

my $node_b = zk_server('b', $etcd, conf => $conf);
like(log_since($node_b, 0), qr/had revision (\d+) .* had revision \1 .* had revision \1 /, 'the next server finds equal revisions');
session_becomes($node_b, 'trouble', $names_third, 'and still names the member, whose keys differ');
prefer($node_b, 3, 1, 2);
isnt(sql($node_b, 'SELECT coordinator_server FROM zk_session'), $third, 'it skips that member');
wait_for_lease($node_b);
like(try_lock($node_b, 'billing'), qr/^f$/m, 'and does not get the lock that is held');

# One of the two members that agree is silent.
shut_out($etcd, 2);
$node_a->reload;
my $no_majority = qr/have diverged, and no majority agrees/;
session_becomes($node_a, 'trouble', $no_majority, 'without a majority, zk_session says so');
like(try_lock($node_a, 'other'), qr/ZK003: .*$no_majority/s, 'new requests are refused');
$node_b->restart;
session_becomes($node_b, 'trouble', $no_majority, 'a server that starts finds the same');
like(try_lock($node_b, 'other'), qr/ZK003: .*$no_majority/s, 'and refuses too');
$node_b->stop;

shut_out($etcd, 3);
session_becomes($node_a, 'trouble', qr/provisional/, 'the only member that responds is used provisionally');
wait_for_lease($node_a);
$etcd->proxy($_, 'accept') foreach 2, 3;
session_becomes($node_a, q{trouble NOT LIKE '%provisional%' AND trouble NOT LIKE '%no majority%'}, qr/^t$/,
	'the majority returns');
like(sql($node_a, 'SELECT trouble FROM zk_session'), $names_third, 'and the third member is still not used');

# The repair of the manual.
$etcd->move_leader(1);
$etcd->kill_node(3);
$etcd->empty_node(3);
$etcd->start_node(3);
session_becomes($node_a, 'trouble IS NULL', qr/^t$/, 'the repair ends the trouble, without a reload');
move_to($etcd, $node_a, 3);
is(sql($node_a, 'SELECT coordinator_server FROM zk_session'), $third, 'the repaired member is used');
is($holder->query(q{SELECT zk_fencing_token('billing')}), $token, 'the lock was held all the time');
$holder->quit;

# A running server meets three members that all differ, and then a proper restore.
restore(0, 1, 2);
session_becomes($node_a, 'trouble', qr/$no_majority.*\Q$first\E/, 'three different members have no majority');
like(try_lock($node_a, 'other'), qr/ZK003/, 'and grant nothing');
restore(2, 2, 2);
wait_for_lease($node_a);
session_becomes($node_a, 'trouble IS NULL', qr/^t$/, 'a restore from one snapshot repairs that');

$node_a->stop('immediate');
done_testing();
