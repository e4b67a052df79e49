# A batch can be stopped at any time, also while the other server hangs, and leaves nothing behind.
#
# Either coordinator will do.

use strict;
use warnings;

use IO::Socket::INET;
use Test::More;
use Time::HiRes qw(time);
use ZkBatchRig qw(start_rig stop_rig caller_session run call_of batch tables ids await hold_at await_hold remote_transactions set_standby trigger);
use ZkTest;

my ($home, $far) = start_rig("wal_level = replica\nmax_wal_senders = 4");

my $plain = 'CREATE TABLE item (id int PRIMARY KEY, v text)';
my $filled = "$plain; INSERT INTO item SELECT n, 'old' FROM generate_series(1, 4) n";
my $session = caller_session();
my $jobs = 0;
my $called_at;

sub start_job
{
	my ($who, $command, $timeout) = @_;
	my $job = 'job' . ++$jobs;
	run('here', "SELECT zk_job_schedule('$job', '1 day', first_at => now(), timeout => @{[ $timeout // 'NULL' ]})");
	$called_at = time;
	$who->send("CALL zk_job_run_due('$job', \$job\$$command\$job\$)");
	return $job;
}

sub backend_in { my ($database) = @_; return run('live', "SELECT pid FROM pg_stat_activity WHERE usename = 'batch' AND datname = '$database'"); }
sub all_gone { return await('the end of the connections', sub { run('live', q{SELECT count(*) FROM pg_stat_activity WHERE usename = 'batch'}) eq '0' }); }

# A server that accepts connections, and never answers
my $listener = IO::Socket::INET->new(LocalAddr => '127.0.0.1', Listen => 100) or die "cannot listen: $!";
run('here', "CREATE SERVER silent FOREIGN DATA WRAPPER dblink_fdw OPTIONS (host '127.0.0.1', port '@{[ $listener->sockport ]}');
	CREATE USER MAPPING FOR batch SERVER silent OPTIONS (user 'batch', password 'secret'); GRANT USAGE ON FOREIGN SERVER silent TO batch");

sub stop_destination
{
	my ($source, $timeout) = @_;
	tables(live => $source, archive => $plain);
	my $release = hold_at('live', 'DELETE', 1);
	my $job = start_job($session, call_of('move'), $timeout);
	await_hold('live');
	kill 'STOP', my $pid = backend_in('archive');
	my $client = sprintf '%04X', run('live', "SELECT client_port FROM pg_stat_activity WHERE pid = $pid");
	$release->();
	await('a message that the destination does not read',
		sub { $session->answered || PostgreSQL::Test::Utils::slurp_file('/proc/net/tcp') =~ /:$client 01 \w+:(?!0{8})/ });
	return ($job, sub { kill 'CONT', $pid });
}

# Each starts a job that hangs, with the given timeout. It returns the job's name, and a function that ends the hang.
my %hangs = (
	'a lock wait' => sub {
		tables(live => $filled, archive => $plain);
		my $release = hold_at('archive', 'INSERT', 1);
		my $job = start_job($session, call_of('move'), $_[0]);
		await_hold('archive');
		return ($job, sub { all_gone() if $far->pg_version >= 14; $release->(); });
	},
	'a stopped server' => sub { return stop_destination($filled, @_) },

	# The row is larger than the buffers of both sockets.
	'sending a chunk' => sub {
		my @hang = stop_destination("$plain; INSERT INTO item VALUES (1, repeat('x', 30000000))", @_);
		my $port = sprintf '%04X', $far->port;
		await('a full socket', sub { $session->answered || PostgreSQL::Test::Utils::slurp_file('/proc/net/tcp') =~ /:$port 01 (?!0000)/ });
		return @hang;
	},
	'connecting' => sub {
		my $job = start_job($session, call_of('move', to => 'silent'), $_[0]);
		my $connection = $listener->accept;
		return ($job, sub { close $connection });
	});

sub cancel { my ($who) = @_; return run('here', 'SELECT pg_cancel_backend(' . $who->backend . ')'); }
foreach my $hang (sort keys %hangs)
{
	foreach my $case ([ 'a cancel', qr/ERROR:  57014.*destination table "item" on server/s ], [ 'a lost lock', qr/ERROR:  ZK001/ ], [ 'the timeout', qr/ERROR:  ZK001/ ])
	{
		my ($cause, $error) = @$case;
		my ($answer, $committed, $has_hung);
		my $in_time = ever_faster_than(1, sub {
			my ($job, $end) = $hangs{$hang}->($cause eq 'the timeout' ? q{'4 s'} : undef);
			my $start = $cause eq 'the timeout' ? $called_at + 4 : time;
			cancel($session) if $cause eq 'a cancel';
			run('here', "SELECT zk_lock_break('$job')") if $cause eq 'a lost lock';
			$answer = $session->wait($PostgreSQL::Test::Utils::timeout_default);
			$has_hung ||= !defined $answer;
			my $seconds = time - $start;
			$end->();
			$answer //= $session->wait;
			all_gone();
			$committed .= ids('archive') . run('live', 'SELECT 1 WHERE NOT EXISTS (TABLE item)') if $hang ne 'connecting';
			return $seconds;
		});
		ok($in_time && !$has_hung, "$hang: $cause ends the call within a second, and its connections");
		like($answer, $error, "$hang: $cause is the error");
		is($committed, '', "$hang: the abandoned transactions have not committed") if $hang ne 'connecting';
	}
}

# Between chunks
foreach my $from (qw(live here))
{
	tables($from => $filled, archive => $plain);
	my $caller = batch('move', from => $from, more => q{chunk_rows => 2, chunk_delay => '1 h'}, send => 1);
	my $snapshots = 'SELECT count(*) FROM pg_stat_activity WHERE usename = \'batch\' AND coalesce(backend_xmin, backend_xid) IS NOT NULL';
	ok(poll_until(sub { ids($from) eq '3 4' && remote_transactions() == 0 && !run('here', $snapshots) && !run('live', $snapshots) }),
		"from $from: a delay holds no snapshot and no remote transaction");
	cancel($caller);
	like($caller->wait, qr/ERROR:  57014/, 'and can be canceled');
	is($caller->query('SELECT count(*), links.dblink_get_connections() FROM pg_cursors'), '0|', 'which leaves no cursor and no connection');
	like(batch('move', from => $from, more => q{chunk_delay => '1 h'}), qr/moved 2 rows/, 'no delay follows the last chunk');
}
SKIP:
{
	skip 'PostgreSQL 13 has no idle_session_timeout', 1 if $far->pg_version < 14;
	tables(live => $filled, archive => $plain);
	run('live', q{ALTER ROLE batch SET idle_session_timeout = '500 ms'});
	like(batch('move', more => q{chunk_rows => 2, chunk_delay => '1 s'}), qr/moved 4 rows/, 'idle_session_timeout does not end a delay');
	run('live', 'ALTER ROLE batch RESET idle_session_timeout');
}

# The limits run side by side: the destination lacks its standby, a lock stays taken, and a server stays silent.
tables(live => "$filled; CREATE TABLE slow AS TABLE item; CREATE TABLE locked AS TABLE item", archive => $plain, here => $filled);
run('here', <<'END');
CREATE TABLE asleep AS TABLE item;
CREATE FUNCTION doze() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(600); RETURN NULL; END';
CREATE TRIGGER doze AFTER DELETE ON asleep EXECUTE FUNCTION doze()
END
run('live', 'ALTER ROLE batch IN DATABASE archive SET synchronous_commit = on; ALTER ROLE batch IN DATABASE live SET synchronous_commit = local');
set_standby($far, 'missing');
run('live', 'SET synchronous_commit = local; BEGIN; LOCK locked');
my %sessions = map { ($_ => caller_session()) } qw(standby silent locked slow asleep);
my $job = start_job($sessions{standby}, call_of('move', from => 'here'));
start_job($sessions{silent}, call_of('purge', from => 'silent'));
start_job($sessions{locked}, call_of('purge', table => 'locked'));
start_job($sessions{slow}, call_of('purge', table => 'slow', more => q{chunk_rows => 1, chunk_delay => '21 s'}));
start_job($sessions{asleep}, call_of('purge', table => 'asleep', from => 'here'));
like($sessions{locked}->wait, qr/55P03: source table "locked" on server "live"/, 'a wait for a lock is limited');
run('live', 'COMMIT');
like($sessions{silent}->wait(180), qr/08001: source table "item" on server "silent".*timeout expired/s, 'so is connecting');
like($sessions{standby}->wait(180), qr/57014: destination table "item" on server "archive" has not completed a step of the batch within 60 seconds/, 'and a chunk');
is(ids('here', '(SELECT id FROM item FOR UPDATE NOWAIT) s'), '1 2 3 4', 'which leaves its rows in the source, unlocked');
like(run('here', "SELECT last_error FROM zk_jobs WHERE name = '$job'"), qr/destination table "item" on server "archive"/, 'zk_jobs names the side and the table');
like($sessions{asleep}->wait(180), qr/57014: source table "asleep" .* within 60 seconds\nHINT:  A trigger can be slow/,
	'a chunk with a slow trigger has that limit too');
is(ids('here', 'asleep'), '1 2 3 4', 'and leaves its rows');
like($sessions{slow}->wait(180), qr/purged 2 rows of .* so far.*purged 4 rows of source table "slow" on server "live"\n.*^done/ms,
	'a longer call reports its progress, and has no limit');
set_standby($far, '');

# The first host never answers a SYN, because its queue of connections is full.
my $dead = IO::Socket::INET->new(LocalAddr => '127.0.0.1', Listen => 1) or die "cannot listen: $!";
my @queued;
while (my $connection = IO::Socket::INET->new(PeerAddr => '127.0.0.1', PeerPort => $dead->sockport, Timeout => 1)) { push @queued, $connection; }
run('here', "CREATE SERVER pair FOREIGN DATA WRAPPER dblink_fdw
		OPTIONS (host '127.0.0.1,127.0.0.1', port '@{[ $dead->sockport ]},@{[ $far->port ]}', dbname 'live', connect_timeout '2');
	CREATE USER MAPPING FOR batch SERVER pair OPTIONS (user 'batch', password 'secret'); GRANT USAGE ON FOREIGN SERVER pair TO batch");
tables(live => $filled);
like(batch('purge', from => 'pair'), qr/purged 4 rows/, 'a batch reaches the second host');

SKIP:
{
	skip 'transaction_timeout needs PostgreSQL 17', 3 if $home->pg_version < 17;
	my $limit = q{SET transaction_timeout = '2 s'};
	foreach my $from (qw(live here))
	{
		tables($from => $filled, archive => $plain);
		like(batch('move', from => $from, more => q{chunk_rows => 2, chunk_delay => '2.5 s'}, before => $limit), qr/moved 4 rows/,
			"transaction_timeout does not limit a call from $from, or its delay");
	}
	tables(live => "$filled; " . trigger('AFTER DELETE', 'PERFORM pg_sleep(600); RETURN NULL'));
	like($session->query("SELECT zk_lock_acquire('limit'); $limit;" . call_of('purge', more => q{resource => 'limit'})), qr/25P04/, 'but a chunk');
	$session = caller_session();
}

# A copy from a standby
tables(live => $filled, here => $plain);
$far->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby', $ENV{ZKLOCK_TARGET_PREFIX} ? (install_path => $ENV{ZKLOCK_TARGET_PREFIX}) : ());
$standby->init_from_backup($far, 'base', has_streaming => 1);
$standby->start;
run('here', "ALTER SERVER live OPTIONS (SET port '@{[ $standby->port ]}')");
like(batch('copy', to => 'here'), qr/copied 4 rows/, 'a copy reads a standby');
like(batch('move', to => 'here'), qr/25006: .* read-only database/, 'a move does not');
$standby->stop;

$_->quit foreach $session, values %sessions;
stop_rig();
done_testing();
