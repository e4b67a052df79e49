# Deadlocks over one, two and three servers, through locks of zklock and whatever PostgreSQL lets processes
# wait for: exactly one statement ends, with 40P01, that of the youngest request; all others go on, and
# nothing is left. What is no deadlock, and what cannot be seen, ends as it did before.

use strict;
use warnings;

use Test::More;
use ZkActors;
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $conf = "deadlock_timeout = 300ms\nautovacuum = off";
my %node = act_on($zk, map { $_ => zk_server($_, $zk, conf => $conf) } qw(a b c));

# One server
{
	my ($h, $v) = (actor('a', take('one')), actor('a', row(1)));
	ask($h, row(1), $v, take('one'));
	is_deadlock('a row and a lock', $v, $h, $v);
	like($v->{answer}, qr/DETAIL:  Process ${\$v->{session}->backend} of server "a" waits for lock "one" \(exclusive\); blocked by process ${\$h->{session}->backend} of server "a"\.\nProcess ${\$h->{session}->backend} waits for ShareLock on transaction \d+; blocked by process ${\$v->{session}->backend}\.\nHINT/,
		'the detail says who waits for whom');
}
{
	# The wait for the row closes the cycle, and comes last: PostgreSQL cannot see it.
	my ($h, $v) = (actor('a', take('late')), actor('a', row(1)));
	ask($v, take('late'), $h, row(1));
	is_deadlock('a wait for a row that comes later', $v, $h, $v);
}
{
	my $v = actor('a', 'SELECT count(*) FROM work');
	my $h = { session => ZkTest::Session->new($node{a}), server => 'a' };
	$h->{session}->query(q{SELECT zk_lock_acquire('migration')});
	ask($v, take('migration'), $h, 'CREATE INDEX CONCURRENTLY built ON work (n)');
	like($v->{session}->wait, qr/ERROR:  40P01/, 'an index that is built: whoever waits for the lock ends');
	is($h->{session}->wait, '', 'and it is built');
	$_->{session}->quit foreach $h, $v;
}

# Two servers
{
	my ($h, $v) = (actor('a', take('x')), actor('b', take('y')));
	ask($h, take('y'), $v, take('x'));
	is_deadlock('two locks', $v, $h, $v);
	like($v->{answer}, qr/DETAIL:  Process \d+ of server "b" waits for lock "x" \(exclusive\); blocked by process \d+ of server "a"\.\nProcess \d+ of server "a" waits for lock "y" \(exclusive\); blocked by process \d+ of server "b"\.\nHINT/,
		'the detail says it of both servers');
}
{
	my ($h, $r, $v) = (actor('a', take('x')), actor('a', row(2)), actor('b', take('y')));
	ask($r, take('y'), $h, row(2), $v, take('x'));
	is_deadlock('a row in between', $v, $h, $r, $v);
}
{
	my @a = (actor('a', take('x')), actor('a', 'SELECT pg_advisory_xact_lock(42)'));
	my @b = (actor('b', take('y')), actor('b', 'LOCK TABLE work IN SHARE MODE'));
	ask($a[1], take('y'), $a[0], 'SELECT pg_advisory_xact_lock(42)', $b[0], row(3), $b[1], take('x'));
	is_deadlock('an advisory lock and a table in between', $b[1], @a, @b);
}
{
	my ($first, $second) = (actor('a', take('x', 'read')), actor('b', take('y', 'read')));
	ask($first, take('y', 'write'), $second, take('x', 'write'));
	is_deadlock('readers, each of whom wants the other one\'s write', $second, $first, $second);
}
foreach my $mode (qw(write exclusive))
{
	# Whoever wants to read waits for the one before him who does not, and who waits for readers.
	my ($reader, $writer, $second) = (actor('a', take('x', 'read')), actor('b', 'SELECT 1'), actor('b', take('y')));
	ask($writer, take('x', $mode), $second, take('x', 'read'), $reader, take('y'));
	is_deadlock("a reader behind $mode behind a reader", $reader, $reader, $writer, $second);
}
{
	# The same, where the one in the middle came to a long queue of its own server's.
	my ($first, $reader, $second) = (actor('c', take('x')), actor('a', 'SELECT 1'), actor('c', take('y')));
	my @ahead = map { actor('b', 'SELECT 1') } 1 .. 6;
	my $middle = actor('b', 'SELECT 1');
	ask((map { $_, take('x') } @ahead), $reader, take('x', 'read'), $middle, take('x'), $second, take('x', 'read'));
	$first->{session}->query('ROLLBACK');
	is(outcome(@ahead), '', 'a long queue: those ahead have the lock in turn');
	is($reader->{session}->wait, 't', 'then somebody reads');
	ask($reader, take('y'));
	is_deadlock('a reader behind one who came to a long queue, behind a reader', $reader, $reader, $middle, $second);
	cmp_ok($reader->{took}, '<', BEFORE_RECHECK, 'found before anybody looks at the queue by the clock');
	leave($first, @ahead);
}

# Three
{
	my @actors = map { actor($_, take("of $_")) } qw(a b c);
	ask($actors[0], take('of b'), $actors[1], take('of c'), $actors[2], take('of a'));
	is_deadlock('three locks', $actors[2], @actors);
}
{
	my @holders = map { actor($_, take("of $_")) } qw(a b c);
	my @waiters = map { actor($_, row(4)) } qw(a b c);
	ask((map { $holders[$_], row(4) } 0 .. 2), $waiters[0], take('of b'), $waiters[1], take('of c'), $waiters[2], take('of a'));
	is_deadlock('a row on each', $waiters[2], @holders, @waiters);
}

# Many are stuck behind one row; the cycle leads through one of the last.
{
	my $r = actor('a', row(5));
	my @stuck = map { actor('a', take("h$_")) } 1 .. 14;
	my $v = actor('b', take('y'));
	ask($r, take('y'), (map { $_, row(5) } @stuck), $v, take('h12'));
	is_deadlock('many who want one row', $v, $r, @stuck, $v);
}

# Who does not look for deadlocks is found all the same.
{
	my ($h, $v) = (actor('a', "SET LOCAL deadlock_timeout = '1 h'; " . take('x')), actor('b', take('y')));
	ask($h, take('y'), $v, take('x'));
	is_deadlock('a member with a long deadlock_timeout', $v, $h, $v);
}

# The names of others' locks are for those who may see all.
{
	sql($node{b}, 'CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA public TO app; GRANT EXECUTE ON FUNCTION zk_xact_lock_acquire TO app');
	my ($h, $v) = (actor('a', take('secret/x')), actor('b', take('secret/y'), user => 'app'));
	my $log = -s $node{b}->logfile;
	ask($h, take('secret/y'), $v, take('secret/x'));
	is_deadlock('a role that may see little', $v, $h, $v);
	like($v->{answer}, qr/lock "secret\/x"/, 'it reads what it has asked for');
	unlike($v->{answer}, qr/lock "secret\/y"/, 'and not what others wait for');
	like(log_since($node{b}, $log), qr/DETAIL:  Process \d+ of server "b" waits for lock "secret\/x" .*\n.*lock "secret\/y"/, 'the log has it');
}

# Nor does a function of somebody who may see all show them to whoever calls it.
{
	sql($node{b}, <<'END');
CREATE FUNCTION take_x() RETURNS bigint LANGUAGE sql SECURITY DEFINER AS $$ SELECT public.zk_xact_lock_acquire('secret/x', timeout => '60 s') $$;
GRANT EXECUTE ON FUNCTION take_x TO app;
END
	my ($h, $v) = (actor('a', take('secret/x')), actor('b', take('secret/y'), user => 'app'));
	ask($h, take('secret/y'), $v, 'SELECT take_x()');
	is_deadlock('a function of a superuser', $v, $h, $v);
	unlike($v->{answer}, qr/lock "secret\/y"/, 'its caller does not read what others wait for');
}

# What is no deadlock
{
	# A backend-level lock outlives a 40P01, so its waiter is still there to be cancelled.
	my ($h, $v) = (actor('a', take('x')), actor('b', q{SELECT zk_lock_acquire('y')}));
	ask($h, take('y'), $v, "SELECT zk_xact_lock_acquire('x', 'exclusive', '20 s') > 0");
	sql($node{a}, 'SELECT pg_cancel_backend(' . $h->{session}->backend . ')');
	like($h->{session}->wait, qr/57014/, 'a member is cancelled');
	like($v->{session}->wait, qr/^t$|40P01/, 'and the other one goes on, unless it was told just then');
	$_->{session}->quit foreach $h, $v;
}
{
	my ($first, $second, $third) = (actor('a', take('x')), actor('b', take('y')), actor('c', take('z')));
	ask($second, take('x'), $third, take('y'));
	is($third->{session}->wait(3), undef, 'a chain without an end that closes it is left alone');
	is(sql($node{c}, 'SELECT blocking_waits_for FROM zk_lock_blockers'),
		"Process ${\$second->{session}->backend} waits for lock \"x\" (exclusive); blocked by process ${\$first->{session}->backend} of server \"a\".", 'zk_lock_blockers shows it');
	$first->{session}->query('ROLLBACK');
	is(outcome($second, $third), '', 'and all go on');
	$_->{session}->quit foreach $first, $second, $third;
}

# One server does not take part: the timeout ends it.
{
	$node{a}->append_conf('postgresql.conf', 'zklock.deadlock_detection = off');
	$node{a}->reload;
	my ($h, $v) = (actor('a', take('x')), actor('b', take('y')));
	ask($h, take('y'), $v, q{SELECT zk_xact_lock_acquire('x', 'exclusive', '3 s')});
	is(outcome($h, $v), '55P03', 'a server with zklock.deadlock_detection = off tells nothing');
	$_->{session}->quit foreach $h, $v;
}
cmp_ok(sql($node{b}, 'SELECT deadlocks FROM zk_lock_stats_total()'), '>=', 7, 'they are counted');
ok(defined poll_until(sub { !told() }), 'what servers told each other is gone') or diag join ' ', told();

done_testing();
