# Credentials on three nodes, with zklock.acl = creator or users of etcd, and the replacement of one of the nodes as
# doc/zookeeper.md says: a new machine with the id of the old one, the others restarted with its address, the leader
# last, then a reload of zklock.hosts. Locks and sessions stay all the time.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils;
use ZkTest;

# A leader that is restarted costs an election: the timeout is long enough not to meet it
my $zk = coordinator(nodes => 3, tick => 500)->start;
if (on_etcd())
{
	$zk->enable_auth('of root');
	$zk->add_user('zklock', 'secret', ROOT . '/');
}
my $dir = PostgreSQL::Test::Utils::tempdir_short();
append_to_file("$dir/right", "zklock:secret\n");
append_to_file("$dir/wrong", "zklock:guess\n");
chmod 0600, "$dir/right", "$dir/wrong";
my $acl = on_etcd() ? '' : 'zklock.acl = creator';
sub conf { my ($file) = @_; return "$acl\nzklock.credentials_file = '$dir/$file'\nzklock.session_timeout = 15s"; }

my $node_a = zk_server('a', $zk, conf => conf('right'));
my $node_b = zk_server('b', $zk, conf => conf('right'));
my %node = (a => $node_a, b => $node_b);
my $holder = ZkTest::Session->new($node_a);
my $waiter = ZkTest::Session->new($node_b);

#
# Credentials
#

my $token = $holder->query(q{SELECT zk_lock_acquire('bill')});
like($token, qr/^\d+$/, 'a lock with credentials');
is($waiter->query(q{SELECT zk_lock_try_acquire('bill') IS NULL}), 't', 'which a server with the same credentials sees');
my $path = lock_directory('bill') . '/' . $node_b->safe_psql('postgres', q{SELECT node FROM zk_lock_queue('bill')});
sub is_refused
{
	my ($n, $verb, $key, $value) = @_;
	# 7: refused
	return ($zk->zkcli([ $verb, $key, $value // () ], node => $n))[0] == 7 unless on_etcd();
	my ($call, @more) = @{ { ls => ['range'], get => ['range'], set => [ 'put', value => '' ],
			delete => ['deleterange'], create => [ 'put', value => '' ] }->{$verb} };
	return ($zk->v3("kv/$call", { key => EtcdCli::b64($key), @more }, node => $n, anonymous => 1)->{error} // '')
	  =~ /user name is empty|permission denied/;
}
foreach my $command ([ 'ls', lock_directory('bill') ], [ 'get', $path ], [ 'set', $path, 'x' ], [ 'delete', $path ], [ 'create', lock_directory('bill') . '/intruder', '' ])
{
	foreach my $n ($zk->all)
	{
		ok(is_refused($n, @$command), "without them node $n does not $command->[0]");
	}
}
is($holder->query(q{SELECT zk_fencing_token('bill')}), $token, 'nothing has happened to the lock');
like(slurp_file($node_a->logfile), qr/zklock: $coordinator session/, 'the log tells of the session');
unlike(slurp_file($_->logfile), qr/secret/, 'but never of the password') foreach $node_a, $node_b;

# Other credentials: refused, and no harm done
my $stranger = PostgreSQL::Test::Cluster->new('stranger');
$stranger->init;
$stranger->append_conf('postgresql.conf', "shared_preload_libraries = 'zklock'\nzklock.hosts = '@{[ $zk->hosts ]}'\n" . conf('wrong'));
$stranger->start;
$stranger->safe_psql('postgres', 'CREATE EXTENSION zklock');
my $error = '';
ok(defined poll_until(sub { (undef, undef, $error) = $stranger->psql('postgres', q{SELECT zk_lock_acquire('bill', timeout => '1 s')}); $error =~ (on_etcd() ? qr/authentication failed|refuse|permi/ : qr/does not permit/) }),
	'other credentials: no lock') or diag $error;
is($node_b->safe_psql('postgres', q{SELECT count(*) FROM zk_lock_queue('bill')}), 1, 'and no place in the queue');
$stranger->stop;

#
# A node is replaced
#

my %session = map { $_ => $node{$_}->safe_psql('postgres', 'SELECT session_id FROM zk_session') } keys %node;
my ($replaced) = $zk->followers;
my $gone = $zk->hosts($replaced);
$zk->kill_node($replaced);
$zk->replace_node($replaced);
# the others, the leader last, each when the one before it is back
my $leader = $zk->leader;
foreach my $n ((grep { $_ != $replaced && $_ != $leader } $zk->all), $leader)
{
	$zk->stop_node($n);
	$zk->start_node($n);
	$zk->wait_for_quorum;
}
isnt($zk->hosts($replaced), $gone, 'the new node has another address');
is($zk->mode($replaced) =~ /^(?:follower|leader)$/ ? 1 : 0, 1, 'and is one of the three');

foreach my $name (sort keys %node)
{
	my $log = -s $node{$name}->logfile;
	$node{$name}->append_conf('postgresql.conf', "zklock.hosts = '" . $zk->hosts($replaced) . q{'});
	$node{$name}->reload;
	# only the new one is named here, so that it is known to be used
	ok(defined poll_until(sub { $node{$name}->safe_psql('postgres', 'SELECT coordinator_server, lease_left > $$0$$ FROM zk_session') eq $zk->hosts($replaced) =~ s{^.*//}{}r . '|t' }),
		"$name: after the reload it talks to the new node");
	is($node{$name}->safe_psql('postgres', 'SELECT session_id, expiries FROM zk_session'), "$session{$name}|0", "$name: with the session that it had");
	$node{$name}->append_conf('postgresql.conf', "zklock.hosts = '" . $zk->hosts . q{'});
	$node{$name}->reload;
}
is($holder->query(q{SELECT zk_fencing_token('bill')}), $token, 'the lock was held all the time');
$waiter->send(q{SELECT zk_lock_acquire('bill')});
ok(defined poll_until(sub { $node_a->safe_psql('postgres', q{SELECT count(*) FROM zk_lock_queue('bill')}) eq '2' }), 'another server waits for it');
$holder->query(q{SELECT zk_lock_release('bill')});
cmp_ok($waiter->wait // 0, '>', $token, 'and gets it, with a higher token');

$_->stop foreach $node_a, $node_b;
done_testing();
