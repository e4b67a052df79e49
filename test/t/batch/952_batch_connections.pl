# A batch works behind PgBouncer in transaction mode, finds its socket among many descriptors, and gives
# both ends keepalives.
#
# Either coordinator will do.

use strict;
use warnings;

use IO::Socket::INET;
use PostgreSQL::Test::Utils qw(append_to_file slurp_file);
use Test::More;
use ZkBatchRig qw(start_rig stop_rig session_in caller_session run call_of batch tables hold_at);
use ZkPooler qw(has_pgbouncer start_pgbouncer);
use ZkTest;

plan skip_all => 'no pgbouncer (package pgbouncer)' unless has_pgbouncer();

my (undef, $far) = start_rig("max_files_per_process = 64\nwork_mem = 64kB");
my $plain = 'CREATE TABLE item (id int PRIMARY KEY)';
sub count_in { my ($place, $table) = @_; return run($place, "SELECT count(*) FROM $table"); }

# Returns the seconds until the next keepalive at one end of a purge's connection. The kernel shows hundredths.
sub seconds_to_keepalive
{
	my ($end) = @_;
	tables(live => "$plain; INSERT INTO item VALUES (1)");
	my $release = hold_at('live', 'DELETE', 1);
	my $caller = caller_session();
	$caller->send(q{SELECT zk_lock_acquire('watched');} . call_of('purge', more => q{resource => 'watched'}));
	my $port = sprintf '%04X', $far->port;
	my $socket = $end eq 'source' ? qr/:$port \S+ 01/ : qr/:$port 01/;
	my $timer;
	poll_until(sub { run('live', 'SELECT count(*) FROM pg_locks WHERE NOT granted') }) // die 'the purge does not wait';
	poll_until(sub { ($timer) = slurp_file('/proc/net/tcp') =~ /$socket \S+ 02:(\w+)/ }) // die 'no keepalives';
	$release->();
	$caller->wait;
	$caller->quit;
	return hex($timer) / 100;
}
run('here', q{ALTER SERVER live OPTIONS (ADD keepalives_idle '7200')});
cmp_ok(seconds_to_keepalive('batch'), '<=', 10, 'a batch replaces the default keepalives of Linux');
run('here', q{ALTER SERVER live OPTIONS (SET keepalives_idle '3600')});
cmp_ok(seconds_to_keepalive('batch'), '>', 3000, 'it keeps configured ones');
sql($far, "ALTER ROLE batch SET tcp_keepalives_$_") foreach 'idle = 7200', 'interval = 75', 'count = 9';
cmp_ok(seconds_to_keepalive('source'), '<=', 10, 'the source watches the batch too');
sql($far, 'ALTER ROLE batch SET tcp_keepalives_idle = 3600');
cmp_ok(seconds_to_keepalive('source'), '>', 3000, 'unless its role has other keepalives');

# With round robin, successive transactions get different connections.
my $dir = PostgreSQL::Test::Utils::tempdir_short();
my $port = PostgreSQL::Test::Cluster::get_free_port();
append_to_file("$dir/users", qq{"batch" "secret"\n});
append_to_file("$dir/pgbouncer.ini", <<"END");
[databases]
* = host=127.0.0.1 port=@{[ $far->port ]}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = $port
unix_socket_dir = $dir
auth_type = scram-sha-256
auth_file = $dir/users
pool_mode = transaction
server_round_robin = 1
END
start_pgbouncer($dir, $port);
run('here', "ALTER SERVER $_ OPTIONS (SET port '$port')") foreach qw(live archive);

# Each list has more than one page, and exceeds work_mem.
my $tables = "$plain; CREATE TABLE other (LIKE item INCLUDING ALL)";
tables(archive => $tables, live => "$tables; INSERT INTO item SELECT generate_series(1, 25000); INSERT INTO other SELECT -id FROM item");
my $second = caller_session();
run($second, q{SELECT zk_lock_acquire('second')});
$second->send(call_of('copy', table => 'other', more => q{resource => 'second'}));
like(batch('move'), qr/moved 25000 rows/, 'a move behind the pooler');
like($second->wait, qr/copied 25000 rows/, 'and a copy beside it');
is(join(' ', count_in('live', 'item'), map { count_in('archive', $_) } qw(item other)), '0 25000 25000', 'take all their rows');

run('live', 'CREATE TABLE note (id int REFERENCES other); INSERT INTO note VALUES (-7)');
like(batch('purge', table => 'other'), qr/ERROR:  23503: .*left 1 row/, 'a purge finds its bad row there');
is(run($second, q{SELECT sum(n) FROM generate_series(1, 5) i,
	links.dblink('live', 'SELECT count(*) FROM pg_cursors -- ' || i) c (n int)}), 0, 'no cursor is left');
is(run('here', 'SELECT count(*) FROM pg_ls_tmpdir()'), 0, 'nor a temporary file');
$second->quit;

# This server accepts the connection and never answers. Only the cancel can end the call.
my $listener = IO::Socket::INET->new(LocalAddr => '127.0.0.1', Listen => 1) or die "cannot listen: $!";
run('here', "ALTER SERVER live OPTIONS (SET port '@{[ $listener->sockport ]}', ADD connect_timeout '0');
	CREATE USER MAPPING FOR CURRENT_USER SERVER live");
my $crowded = session_in('here');
run($crowded, "LOAD '" . shared_library('descriptors') . q{'; SELECT zk_lock_acquire('crowded')});
$crowded->send(call_of('purge', more => q{resource => 'crowded'}));
my $connection = $listener->accept;
run('here', 'SELECT pg_cancel_backend(' . $crowded->backend . ')');
like($crowded->wait($PostgreSQL::Test::Utils::timeout_default), qr/ERROR:  57014: canceling statement/,
	'a cancel ends connecting with a high descriptor');
close $connection;
$crowded->quit;

stop_rig();
done_testing();
