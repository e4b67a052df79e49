# A request that has time left waits for its role's allowance of new names, and leaves a reserve for
# tries and jobs. With 5 directories a second, the burst is 250, and the last 50 are the reserve.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use ZkManual qw(named_blocks);
use ZkTest;
use ZkTimes qw(watch_until was_paused);

zookeeper_only('etcd has no directories');

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => "zklock.new_directories_per_second = 5\nmax_connections = 100\nlog_lock_waits = on\n");
my $refused = qr/ERROR:  53400: too many new lock names/;

# Returns a session of a new role, which has its whole allowance.
sub new_role
{
	my ($role) = @_;
	sql($node, "CREATE ROLE $role LOGIN; SELECT zk_grant('$role', 'job')");
	return ZkTest::Session->new($node, user => $role);
}

# Returns the answer to the statement that the code returns. A try has 0.9 s, so it is repeated after ZK003.
sub patiently
{
	my ($session, $statement) = @_;
	my $answer;
	poll_until(sub { ($answer = $session->query($statement->())) !~ /ERROR:  ZK003/ });
	return $answer;
}

sub loop_of
{
	my ($n, $body) = @_;
	return "DO \$\$ DECLARE t bigint; BEGIN FOR i IN 1 .. $n LOOP $body; COMMIT; END LOOP; END \$\$";
}

sub names { my ($prefix, $n) = @_; return "ARRAY(SELECT $prefix || j FROM generate_series(1, $n) j)"; }

# Returns whether the role gets a new name by a try, and can claim the tick of a new job.
sub reserve_is_left
{
	my ($role) = @_;
	my $session = ZkTest::Session->new($node, user => $role);
	my $answer = patiently($session, sub { "SELECT zk_xact_lock_try_acquire('${role}_try'), zk_tick_claim('${role}_job', now())" });
	$session->quit;
	return like($answer, qr/^\d+\|\d+$/, "$role: a try and a tick pass meanwhile");
}

# Each batch needs at least 270 directories, so at least 4 s even with the whole burst.
my %batches = (
	single => loop_of(270, q{PERFORM zk_xact_lock_acquire('single/' || i)}),
	procedure => loop_of(270, q{CALL zk_lock_wait('procedure/' || i, token => t); PERFORM zk_lock_release_all()}),
	semaphore => loop_of(135, q{PERFORM zk_semaphore_acquire('semaphore/' || i, 2); PERFORM zk_lock_release_all()}),
	semaphore_wait => loop_of(135, q{CALL zk_semaphore_wait('semaphore_wait/' || i, 2, token => t); PERFORM zk_lock_release_all()}),
	several => 'DO $$ BEGIN PERFORM zk_xact_locks_acquire(' . names(q{'several/'}, 270) . q{, timeout => '3 min'); END $$},
	deep => q{DO $$ BEGIN PERFORM zk_xact_locks_acquire(ARRAY(SELECT 'deep' || j || repeat('/d', 29) FROM generate_series(1, 10) j), timeout => '3 min'); END $$});
my %session = map { $_ => new_role($_) } keys %batches;
my $start = time;
$session{$_}->send($batches{$_}) foreach keys %batches;

# Meanwhile: tries use up the whole allowance of another role, again before each check.
my $flood = new_role('flood');
my $floods = 0;
sub exhaust
{
	my $tries = sub { $floods++; loop_of(1000, "PERFORM zk_xact_lock_try_acquire('flood$floods-' || i || repeat('/d', 19))") };
	return patiently($flood, $tries) =~ $refused || die 'the tries are not refused';
}

$flood->query(q{SELECT zk_lock_acquire('held', 'write')});
foreach my $call (
	q{SELECT zk_lock_acquire('x', timeout => '100 ms')}, q{CALL zk_lock_wait('x', timeout => '100 ms')},
	q{SELECT zk_semaphore_acquire('x', 2, '100 ms')}, q{SELECT zk_locks_acquire('{x,y,z}', timeout => '100 ms')},
	q{BEGIN; SET LOCAL lock_timeout = 100; SELECT zk_xact_lock_acquire('x'); ROLLBACK})
{
	exhaust();
	like($flood->query($call), qr/$refused.*more than 200.*waited/s, "the timeout ends the wait with 53400: $call");
}
foreach my $call (q{zk_lock_try_acquire(n)}, q{zk_lock_acquire(n, timeout => '0')}, q{zk_semaphore_try_acquire(n, 2)},
	q{zk_locks_try_acquire(ARRAY[n, n || 'b'])})
{
	my $tries = sub {
		$floods++;
		return "BEGIN; SELECT count($call) FROM format('try$floods-%s', 1) p, generate_series(1, 100) i, concat(p, i, '/d/d/d') n; ROLLBACK";
	};
	like(patiently($flood, $tries),
		qr/$refused.*more than 250, at a rate above 5 per second\.\n/s, "$call does not wait");
}
exhaust();
like($flood->query(q{SELECT zk_lock_acquire('held', 'write')}), qr/^\d+$/, 'a lock that is held needs no allowance');
like($flood->query(q{BEGIN; SET LOCAL statement_timeout = 100; SELECT zk_lock_acquire('x'); ROLLBACK}),
	qr/ERROR:  57014.*while waiting for lock "x"/s, 'statement_timeout ends the wait');

# A name of this depth gets no share of the rate, so its wait lasts.
my $deep = 'x' . '/d' x 99;
sub begin_to_wait
{
	exhaust();
	$flood->send("SELECT zk_lock_acquire('$deep')");
	return $node->poll_query_until('postgres', "SELECT state = 'waiting' AND node IS NULL FROM zk_locks WHERE name = '$deep'") || die 'no wait';
}
my $why = qr/.*\n.*DETAIL: +The role has used up its allowance/;
ok(begin_to_wait(), 'zk_locks shows the wait');
my %manual = named_blocks('doc/troubleshooting.md');
like(sql($node, $manual{'allowance-waits'}), qr/^flood\|1$/m, "so does the manual's query");
ok(defined poll_until(sub { log_since($node, 0) =~ /still waiting for lock "$deep"$why/ }), 'log_lock_waits logs it');
$node->poll_query_until('postgres', "SELECT now() > wait_start + '4 s' FROM zk_locks WHERE name = '$deep'") or die 'the wait has ended';
sql($node, 'SELECT pg_cancel_backend(' . $flood->backend . ')');
like($flood->wait, qr/NOTICE: .* is delayed$why.*ERROR:  57014/s, 'the client gets a notice, and a cancel ends the wait');
is(sql($node, "SELECT count(*) FROM zk_locks WHERE name = '$deep'"), 0, 'its row is gone');
begin_to_wait();
lose($zk, 'held');
like($flood->wait, qr/ERROR:  ZK001/, 'and the loss of another lock');
$flood->query('SELECT zk_lock_release_all()');
is(contenders($zk, 'x') + contenders($zk, $deep), 0, 'no request is left');

# Tries take each directory as soon as the allowance has one.
exhaust();
$flood->send(loop_of(100_000, q{BEGIN PERFORM zk_xact_lock_try_acquire('greedy' || i); EXCEPTION WHEN configuration_limit_exceeded OR SQLSTATE 'ZK003' THEN PERFORM pg_sleep(0.01); END}));
my @starved = map { ZkTest::Session->new($node, user => 'flood') } 1 .. 3;
$starved[0]->send(q{SELECT zk_lock_acquire('held')});
$starved[1]->send(q{SELECT zk_semaphore_acquire('fresh', 2)});
$starved[2]->send(q{SELECT (zk_locks_acquire('{new1,new2,new3}'))[1]});
like($_->wait, qr/^\d+\z/m, 'tries do not starve a waiting request') foreach @starved;
sql($node, 'SELECT pg_cancel_backend(' . $flood->backend . ')');
like($flood->wait, qr/ERROR:  57014/, 'although they went on');
$_->quit foreach @starved;

poll_until(sub { scalar $zk->ls(lock_directory('single')) >= 200 }) // die 'the batch does not advance';
reserve_is_left($_) foreach sort keys %batches;
my $made = $zk->ls(lock_directory('single'));
cmp_ok($made, '<=', 200 + 5 * (time - $start) + 2, 'the rate is kept');
foreach my $role (sort keys %batches)
{
	is($session{$role}->wait =~ s/^.*NOTICE: .* is delayed\n.*\n.*\n?//mgr, '', "$role: the batch ends without an error");
}
cmp_ok(time - $start, '>', (270 - 200) / 5 - 1, 'after the time that the rate requires');

# A slow machine can keep a loop below the rate. With twenty directories for each name, it exceeds the rate.
foreach my $role (qw(single procedure semaphore semaphore_wait))
{
	my $is_slowed = sub { log_since($node, 0) =~ /role "$role" is slowed/ };
	next if $is_slowed->();
	$session{$role}->send($batches{$role} =~ s/\|\| i\b/|| i || repeat('\/d', 20)/r);
	poll_until($is_slowed);
	sql($node, 'SELECT pg_cancel_backend(' . $session{$role}->backend . ')');
	$session{$role}->wait;
}

# The timeout of a call for several locks can end while it waits, or just after. The first call uses up
# the allowance that has accumulated, for which a busy machine needs more than 200 ms.
# A pause of the machine can use up the timeout before the call waits.
foreach my $ms (2000, 200, 201, 202, 400)
{
	my $answer;
	poll_until(
		sub {
			my $began = time;
			$session{several}->send('SELECT zk_xact_locks_acquire(' . names("'late$began/'", 200) . ", timeout => '$ms ms')");
			watch_until(sub { $session{several}->answered });
			$answer = $session{several}->wait;
			return $answer =~ $refused || !was_paused($began, time);
		});
	like($answer, $refused, "several locks, $ms ms: 53400");
}

# More waiters than the reserve has directories. They must not all spend the same allowance.
my @crowd = (new_role('crowd'), map { ZkTest::Session->new($node, user => 'crowd') } 1 .. 29);
$crowd[0]->query(loop_of(190, q{PERFORM zk_xact_lock_acquire('crowd/' || i)}));
$_->send(loop_of(1000, q{PERFORM zk_xact_lock_acquire('crowd' || pg_backend_pid() || '-' || i || '/a/b/c')})) foreach @crowd;
$node->poll_query_until('postgres', q{SELECT count(*) = 30 FROM pg_stat_activity WHERE usename = 'crowd' AND wait_event_type = 'Extension'})
  or die 'the crowd does not wait';
reserve_is_left('crowd');
sql($node, q{SELECT zk_job_schedule('scheduled', '* * * * *', first_at => date_trunc('minute', now())); GRANT EXECUTE ON ALL ROUTINES IN SCHEMA public TO crowd});
like($node->safe_psql('postgres', q{SELECT outcome FROM zk_job_begin('scheduled')}, extra_params => [ '-U', 'crowd' ]), qr/^started$/, 'crowd: so does a scheduled job');
is(scalar(grep { $_->answered } @crowd), 0, 'crowd: no waiter has failed');
sql($node, q{SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'crowd'});
is(scalar(grep { $_->wait =~ /FATAL:  57P01/ } @crowd), 30, 'crowd: the waiters can be terminated');

sql($node, $manual{'raise-allowance'});
answer_becomes($node, 'SHOW zklock.new_directories_per_second', 300, 'the manual raises the limit');
my $try = q{LOOP BEGIN PERFORM zk_xact_lock_try_acquire('raised/' || i); EXIT; EXCEPTION WHEN SQLSTATE 'ZK003' THEN END; END LOOP};
is(new_role('raised')->query(loop_of(400, $try)), '', 'and the burst');

$_->quit foreach $flood, values %session, @crowd;
$node->stop;
is(scalar(() = log_since($node, 0) =~ /role "$_" is slowed to 5 new lock names per second/g), 1, "$_: the log reports the delay once")
  foreach sort keys %batches;
unlike(log_since($node, 0), qr/is slowed to .*\n(?:.*(?:HINT|LOCATION): .*\n)*.*(?:STATEMENT|CONTEXT): /, 'without the statement');
done_testing();
