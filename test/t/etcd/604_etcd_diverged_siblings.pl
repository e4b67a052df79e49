# Further ways in which a diverged member could grant a lock: after a reload, to a request that was
# already queued, and when only the members' users differ.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils;
use ZkTest;

etcd_only('members of etcd that have diverged');

my $etcd = coordinator(nodes => 3, proxy => 1)->start;
my $dir = PostgreSQL::Test::Utils::tempdir();
my $conf = 'zklock.session_timeout = 8s';

sub proxied { my ($member) = @_; return $etcd->hosts($member) =~ s{.*/}{}r; }

sub reports
{
	my ($node, $pattern) = @_;
	return defined poll_until(sub { sql($node, 'SELECT trouble FROM zk_session') =~ $pattern });
}

# Restore the members, so that only the third has what the code does.
sub diverge_by
{
	my ($name, $code) = @_;
	$etcd->wait_for_quorum;
	$etcd->save("$dir/${name}-before");
	$code->();
	$etcd->wait_for_quorum;
	$etcd->save("$dir/${name}-after");
	$etcd->restore([ map { "$dir/${name}-$_" } qw(before before after) ]);
	return;
}

my $blocker = lock_directory('queue') . '/abc';
$etcd->put($blocker, 1);
diverge_by(key => sub { $etcd->put('/other', 1) });
my $names_third = qr/diverged from the majority are not used: \Q@{[ proxied(3) ]}\E/;

{
	my $node = zk_server('reloaded', $etcd, conf => $conf);
	ok(reports($node, $names_third), 'reload: the third member is known to have diverged');
	shut_out($etcd, 1, 2);
	poll_until(sub { sql($node, q{SELECT coalesce(lease_left, '0') <= '0' FROM zk_session}) eq 't' }) // die 'no lapse';
	$node->reload;
	like((timed_query($node, q{SELECT zk_lock_acquire('billing', timeout => '8 s')}))[0], qr/ZK003/,
		'reload: it grants nothing, although it is the only one that responds');
	$etcd->proxy($_, 'accept') foreach 1, 2;
	wait_for_lease($node);
	ok(reports($node, $names_third), 'reload: the majority is used again');
	$node->stop;
}

{
	shut_out($etcd, 2, 3);
	my $node = zk_server('waiting', $etcd, conf => $conf);
	my $waiter = ZkTest::Session->new($node);
	$waiter->send(q{SELECT zk_lock_acquire('queue', timeout => '3 min')});
	poll_until(sub { sql($node, q{SELECT ahead FROM zk_locks WHERE name = 'queue'}) eq '1' }) // die 'it does not wait';
	$etcd->proxy(3, 'accept');
	ok(reports($node, qr/no majority agrees/), 'waiter: the two members that respond differ');
	$etcd->delete($blocker);
	poll_until(sub { sql($node, q{SELECT coalesce(ahead, 0) FROM zk_locks WHERE name = 'queue'}) eq '0' }) // die 'it is not first';
	my $heartbeats = sql($node, 'SELECT heartbeats FROM zk_session');
	poll_until(sub { sql($node, 'SELECT heartbeats FROM zk_session') > $heartbeats + 2 }) // die 'no heartbeats';
	ok(!$waiter->answered, 'waiter: it is first, and is not granted the lock');
	$etcd->proxy(2, 'accept');
	like($waiter->wait, qr/^\d+$/m, 'waiter: it gets the lock when a majority agrees');
	$waiter->quit;
	$node->stop;
}

{
	append_to_file("$dir/credentials", "locker:secret\n");
	chmod 0600, "$dir/credentials";
	$etcd->restore([ ("$dir/key-before") x 3 ]);
	$etcd->add_user('locker', 'secret', ROOT . '/');
	$etcd->enable_auth('root');
	diverge_by(user => sub { $etcd->add_user('someone', 'secret') });

	# The third member then rejects the others' check key before it is asked, and creates its own.
	$etcd->proxy(3, 'delay', 40);
	my $login = "zklock.session_timeout = 20s\nzklock.credentials_file = '$dir/credentials'";
	my $node = zk_server('users', $etcd, conf => $login);
	ok(reports($node, $names_third), 'users: a member with another user is found');
	$node->stop('immediate');

	# All members accept the writes of a session on the third, so only the check keys differ.
	$etcd->restore([ map { "$dir/user-$_" } qw(before before after) ]);
	shut_out($etcd, 1, 2);
	$node = zk_server('users_third', $etcd, conf => $login);
	$etcd->proxy(3, 'delay', 200);
	$etcd->proxy($_, 'accept') foreach 1, 2;
	ok(reports($node, $names_third), 'users: it is also found by a server that uses it');
	$node->stop('immediate');
}

done_testing();
