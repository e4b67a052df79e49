# Behind PgBouncer, as the README advises: transaction-level locks in transaction mode, and
# backend-level locks in session mode, where DISCARD ALL gives back what a client left behind.
# What it warns of is shown as well. Skipped where there is no pgbouncer; test/run does not install it,
# since the package starts a service.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use ZkRun;
use ZkPooler qw(has_pgbouncer start_pgbouncer);
use ZkTest;

plan skip_all => 'there is no pgbouncer' unless has_pgbouncer();

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk);
my $dir = PostgreSQL::Test::Utils::tempdir_short();
my $port = PostgreSQL::Test::Cluster::get_free_port();
my $user = getpwuid $<;

# One connection to the server for all clients of a pool.
append_to_file("$dir/users", qq{"$user" ""\n});
append_to_file("$dir/pgbouncer.ini", <<"END");
[databases]
transactions = host=@{[ $node->host ]} port=@{[ $node->port ]} dbname=postgres pool_mode=transaction pool_size=1
pooled = host=@{[ $node->host ]} port=@{[ $node->port ]} dbname=pooled pool_mode=transaction pool_size=1
sessions = host=@{[ $node->host ]} port=@{[ $node->port ]} dbname=postgres pool_mode=session pool_size=1
[pgbouncer]
listen_addr =
listen_port = $port
unix_socket_dir = $dir
auth_type = trust
auth_file = $dir/users
logfile = $dir/log
server_reset_query = DISCARD ALL
END
start_pgbouncer($dir, $port);

# zklock-run needs a session of its own, and notices a server connection that already has its lock.
{
	my $through = "host=$dir port=$port user=$user dbname=";
	is(ZkRun->start($node, '-d', "${through}sessions", qw(-g 3s shell -- true))->status, 0, 'zklock-run works in session mode');
	command_ok([ 'psql', '-X', '-d', "${through}transactions", '-c', "SELECT zk_lock_acquire('shell')" ], 'a client leaves a lock behind');
	my $run = ZkRun->start($node, '-d', "${through}transactions", qw(-g 3s shell -- true));
	is($run->status, 69, 'zklock-run refuses that connection');
	like($run->stderr, qr/already holds lock "shell": connect directly/, 'and says why');
	command_ok([ 'psql', '-X', '-d', "${through}transactions", '-c', 'DISCARD ALL' ], 'the connection is reset');
}

# ZkTest::Session asks a server for how to connect to a database.
{
	package Pool;
	sub new { my ($class, $database) = @_; return bless \$database, $class; }
	sub connstr { my ($self) = @_; return "host=$dir port=$port dbname=$$self"; }
}
sub client { my ($pool) = @_; return ZkTest::Session->new(Pool->new($pool)); }

# Transaction mode: two clients share a backend, one transaction after the other.
{
	my ($one, $two) = (client('transactions'), client('transactions'));
	is($one->query('SELECT pg_backend_pid()'), $two->query('SELECT pg_backend_pid()'), 'transaction mode: both clients have the same backend');
	my $token = $one->query(q{BEGIN; SELECT zk_xact_lock_acquire('pooled')});
	like($token, qr/^\d+$/, 'transaction mode: a lock for a transaction');
	# the other one's turn comes when it is over
	$two->send(q{BEGIN; SELECT zk_lock_is_held('pooled'); SELECT zk_xact_lock_acquire('pooled')});
	ok(!defined $two->wait(0.3), 'transaction mode: the other client waits for the backend');
	$one->query('COMMIT');
	my $answer = $two->wait // '';
	like($answer, qr/^f\n\d+$/, 'transaction mode: the next client does not find it held, and gets it itself');
	cmp_ok((split /\n/, $answer)[1], '>', $token, 'transaction mode: with a higher token');
	# a client that dies takes its transaction with it
	$two->kill_client;
	ok(nodes_become($zk, 'pooled', 0), 'transaction mode: a client that dies leaves nothing');

	# what the README warns of: a backend-level lock stays with the backend
	$one->query(q{SELECT zk_lock_acquire('stays')});
	my $three = client('transactions');
	is($three->query(q{SELECT zk_lock_is_held('stays')}), 't', 'transaction mode: a backend-level lock is the next client\'s');
	is($three->query('SELECT zk_lock_release_all()'), 1, 'and goes when that gives it back');
	$_->quit foreach $one, $three;
	ok(nodes_become($zk, 'stays', 0), 'transaction mode: nothing is left');
}

# Unless it is refused there: a mistake is the error of who makes it, and of nobody else.
{
	my $database = 'pooled';
	$node->safe_psql('postgres', "CREATE DATABASE $database");
	$node->safe_psql($database, "CREATE EXTENSION zklock; ALTER DATABASE $database SET zklock.backend_level = off");
	my ($one, $two) = (client($database), client($database));
	is($one->query('SELECT pg_backend_pid()'), $two->query('SELECT pg_backend_pid()'), 'backend_level off: both clients have the same backend');
	like($one->query(q{SELECT zk_lock_acquire('stays')}), qr/ERROR:  55000/, 'backend_level off: a backend-level lock is refused');
	is($two->query(q{SELECT zk_lock_is_held('stays')}), 'f', 'a_pooled_connection_keeps_no_lock_for_the_next_client');
	like($two->query(q{BEGIN; SELECT zk_xact_lock_acquire('goes'); COMMIT}), qr/^\d+$/, 'backend_level off: a lock for the transaction is not');
	$_->quit foreach $one, $two;
}

# Session mode: the backend changes clients when one leaves, through DISCARD ALL.
{
	my $one = client('sessions');
	my $backend = $one->query('SELECT pg_backend_pid()');
	like($one->query(q{SELECT zk_lock_acquire('of a client')}), qr/^\d+$/, 'session mode: a backend-level lock');
	$one->quit;
	my $two = client('sessions');
	is($two->query('SELECT pg_backend_pid()'), $backend, 'session mode: the next client has the same backend');
	is($two->query(q{SELECT zk_lock_is_held('of a client')}), 'f', 'session mode: and does not hold the lock');
	ok(nodes_become($zk, 'of a client', 0), 'session mode: which is free');
	$two->kill_client;

	# a lost lock makes every statement of its backend fail: not those of the next client
	$one = client('sessions');
	$one->query(q{SELECT zk_lock_acquire('lost')});
	my $path = lock_directory('lost');
	$zk->delete("$path/$_") foreach $zk->ls($path);
	ok(defined poll_until(sub { $one->query('SELECT 1') =~ /ZK001/ }), 'session mode: a lock is lost');
	$one->kill_client;
	$two = client('sessions');
	is($two->query('SELECT 1'), 1, 'session mode: the next client can work');
	$two->quit;
}

$node->stop;
done_testing();
