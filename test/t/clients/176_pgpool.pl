# doc/examples/pgpool.conf in front of a primary and a standby: locks and the work under them stay
# on the primary, and neither a lost lock nor a terminated holder starts a failover.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use ZkProcess;
use ZkTest;
use ZkWire;

my ($program) = grep { -x } map { "$_/pgpool" } (split /:/, $ENV{PATH}), '/usr/sbin';
plan skip_all => 'no Pgpool-II (package pgpool2)' unless $program;

my $zk = coordinator(tick => 500)->start;
my $primary = zk_server('primary', $zk, conf => "listen_addresses = '127.0.0.1'\nwal_level = replica\nmax_wal_senders = 5");
sql($primary, <<'END');
CREATE TABLE work (what text);
CREATE TABLE guarded (what text);
CREATE TRIGGER guard BEFORE INSERT ON guarded EXECUTE FUNCTION zk_fence_guard('job');
CREATE ROLE pgpool LOGIN IN ROLE pg_monitor;
CREATE FUNCTION start_job() RETURNS bigint LANGUAGE sql RETURN zk_xact_lock_acquire('job');
END
$primary->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($primary, 'base', has_streaming => 1);
$standby->append_conf('postgresql.conf', "zklock.server_name = 'standby'");
$standby->start;

# The keeper ends all processes of Pgpool-II, however the test ends.
my $home = PostgreSQL::Test::Utils::tempdir_short();
my ($keeper, $keeper_pipe) = start_keeper($home);

sub Pgpool::connstr
{
	my ($self, $database) = @_;
	return "host=127.0.0.1 port=$self->{port} dbname=$database";
}

sub Pgpool::port { my ($self) = @_; return $self->{port}; }

# Starts Pgpool-II with the example and these changes. Every query that may be balanced goes to the standby.
sub start_pgpool
{
	my (%changes) = @_;
	my ($port, $pcp_port) = map { PostgreSQL::Test::Cluster::get_free_port() } 1, 2;
	my $dir = "$home/$port";
	mkdir $dir or die "$dir: $!";
	my %settings = (
		listen_addresses => '127.0.0.1', port => $port, pcp_listen_addresses => '', pcp_port => $pcp_port,
		(map { $_ => $dir } qw(socket_dir unix_socket_directories pcp_socket_dir wd_ipc_socket_dir logdir)),
		pid_file_name => "$dir/pgpool.pid", pool_passwd => '', num_init_children => 4,
		backend_hostname0 => '127.0.0.1', backend_port0 => $primary->port, backend_weight0 => 0,
		backend_hostname1 => $standby->host, backend_port1 => $standby->port, %changes);
	my $example = slurp_file(TEST_DIR . '/../doc/examples/pgpool.conf');
	$example =~ s/^$_ = .*\n//m foreach keys %settings;
	write_file("$dir/pgpool.conf", $example . join '', map { "$_ = '$settings{$_}'\n" } sort keys %settings);
	write_file("$dir/pcp.conf", '');
	start_kept($dir, "$dir/log", 'env', '-C', $dir, $program, '-n', '-f', "$dir/pgpool.conf", '-F', "$dir/pcp.conf");
	poll(sub { (read_file("$dir/log") // '') =~ /successfully started/ }) or die 'Pgpool-II does not start: ' . read_file("$dir/log");
	return bless { port => $port, dir => $dir }, 'Pgpool';
}

my $which_server = q{SELECT current_setting('zklock.server_name')};
my $pgpool = start_pgpool();
my $pgpool_with_list = start_pgpool(write_function_list => 'nextval,setval,.*zk_.*,start_job');
foreach my $router ([ 'example', $pgpool ], [ 'with a list of functions', $pgpool_with_list ])
{
	foreach my $request (q{SELECT zk_xact_lock_acquire('job')}, q{SELECT public.zk_lock_try_acquire('try')},
		q{SELECT * FROM zk_semaphore_acquire('permits', 2)}, q{CALL zk_lock_wait('job')}, 'SELECT start_job()')
	{
		my $name = "$router->[0], $request";
		my ($out, $err) = run_command([ 'psql', '-XAtq', '-d', $router->[1]->connstr('postgres'), map { ('-c', $_) } $which_server, $request, $which_server ]);
		like($out, qr/\Astandby\n\d+\nprimary\z/, "$name: the lock and later reads go to the primary") or diag $err;
		ok(defined poll_until(sub { sql($primary, 'SELECT count(*) FROM zk_locks') == 0 }), "$name: no lock outlives the client");
	}
}

# In raw mode, Pgpool-II sends a Sync of its own before each statement of a pipeline.
foreach my $router ([ raw => start_pgpool(backend_clustering_mode => 'raw', load_balance_mode => 'off') ], [ example => $pgpool ])
{
	my $client = ZkWire->new($router->[1], tcp => 1);
	foreach my $step ([ q{SELECT zk_lock_acquire('job')}, 0 ], [ q{SET DateStyle = 'ISO';}, 0 ], [ q{SELECT zk_lock_release('job')}, 0 ],
		[ q{SELECT zk_lock_acquire('job')}, 1 ], [ 'SELECT zk_lock_release_all()', 1 ])
	{
		my ($statement, $rows) = @$step;
		$client->parse('', $statement);
		$client->bind('', '');
		$client->execute('', $rows);
		my $answer = $client->extended('SELECT 1');
		ok(!$answer->{error} && !$answer->{ended}, "$router->[0]: a pipeline with $statement, and a limit of $rows rows") or diag $answer->{message};
	}
}

# Later releases than 4.3.5 accept one report of a parameter in the answer to that Sync.
my $direct = ZkWire->new($primary);
$direct->query(q{SELECT zk_lock_acquire('job')});
is($direct->extended("SET $_;")->{parameters}, 1, "a holder gets one report for SET $_")
  foreach 'application_name = step', 'DateStyle = German', q{TimeZone = 'Asia/Tokyo'};
$direct->query('SELECT zk_lock_release_all()');

my $break = q{SELECT zk_lock_break('job')};
foreach my $case ([ 'DEFAULT', $break ], [ 'terminate', $break ], [ 'DEFAULT', q{SELECT pg_terminate_backend(pid) FROM zk_locks WHERE name = 'job'} ])
{
	my ($idle_loss, $ending) = @$case;
	my $holder = ZkTest::Session->new($pgpool);
	$holder->query($_) foreach "SET zklock.idle_loss = $idle_loss", 'BEGIN', q{SELECT zk_xact_lock_acquire('job')}, q{INSERT INTO work VALUES ('old holder')};
	like(sql($primary, $ending), qr/^(?:released|t)$/, $ending);
	sql($primary, q{SELECT zk_xact_lock_acquire('job')});
	like($holder->query('COMMIT'), qr/ERROR|FATAL|connection/, 'the old holder cannot commit');
	is(rows($primary, 'old holder'), 0, 'its row is not there');
	my $next = ZkTest::Session->new($pgpool);
	is($next->query(q{INSERT INTO work VALUES ('next') RETURNING what}), 'next', 'a new client can write');
	$_->quit foreach $holder, $next;
}
is(read_file("$pgpool->{dir}/pgpool_status"), "up\nup\n", 'both servers are still attached');

# A list of writing functions that lacks zklock's sends the request to the standby.
my $misrouting = start_pgpool(write_function_list => 'nextval,setval');
my $misrouted = ZkTest::Session->new($misrouting);
like($misrouted->query(q{BEGIN; SELECT zk_xact_lock_acquire('job')}), qr/ERROR:  25006: cannot acquire zklock locks during recovery/,
	'the standby refuses a misrouted request');

# Pgpool-II 4.3 aborts the transaction on the primary too. Version 4.6 does not, so there only a guard
# stops a client that ignores the error.
SKIP:
{
	skip 'this Pgpool-II does not pass an error of the standby on to the primary', 1
	  unless join('', run_command([ $program, '--version' ])) =~ /version 4\.3\./;
	$misrouted->query($_) foreach q{INSERT INTO work VALUES ('misrouted')}, 'COMMIT';
	is(rows($primary, 'misrouted'), 0, 'the rest of that transaction does not commit');
}
$misrouted->quit;
$misrouted = ZkTest::Session->new($misrouting);
like($misrouted->query(q{BEGIN; SELECT zk_xact_lock_acquire('job')}), qr/ERROR:  25006/, 'another request is refused');
$misrouted->query($_) foreach q{INSERT INTO guarded VALUES ('misrouted')}, 'COMMIT';
is(sql($primary, 'SELECT count(*) FROM guarded'), 0, 'a guarded table takes no row from that transaction');
$misrouted->quit;

# With the health check that the example suggests, Pgpool-II follows a failover.
my $checking = start_pgpool(slurp_file('doc/examples/pgpool.conf') =~ /^#(health_check_\w+) = '?(\w+)/mg);
$primary->stop;
$standby->promote;
my @write = ('psql', '-XAtq', '-d', $checking->connstr('postgres') . ' connect_timeout=10',
	'-c', q{INSERT INTO work SELECT 'promoted' FROM zk_xact_lock_acquire('job') RETURNING what});
ok(defined poll_until(sub { (run_command(\@write))[0] eq 'promoted' }), 'a client locks and writes after a failover');

close $keeper_pipe;
waitpid $keeper, 0;
$standby->stop;
done_testing();
