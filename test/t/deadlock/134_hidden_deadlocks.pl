# Deadlocks that are hard to see are found all the same: among very many who read, behind more waits
# than one note has room for, through waits that PostgreSQL has put into another order, by whoever has got
# a part of what it wants, through a server that could say nothing for a while. And those that
# the documentation says are not seen end by their timeouts.

use strict;
use warnings;

use Test::More;
use ZkActors;
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $conf = "deadlock_timeout = 300ms\nautovacuum = off\nmax_connections = 180\nmax_prepared_transactions = 1\nzklock.max_locks_per_role = 0";
my %node = act_on($zk, map { $_ => zk_server($_, $zk, conf => $conf) } qw(a b));

# A safe snapshot
{
	my ($v, $h) = (actor('a', 'SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; ' . row(1)), { session => ZkTest::Session->new($node{a}), server => 'a' });
	$h->{session}->query(q{SELECT zk_lock_acquire('report'); BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY DEFERRABLE});
	ask($h, 'SELECT count(*) FROM work', $v, take('report'));
	like($v->{session}->wait, qr/ERROR:  40P01/, 'a safe snapshot: whoever waits for the lock ends');
	$v->{session}->query('ROLLBACK');
	like($h->{session}->wait, qr/^\d+$/, 'and the report begins');
	$_->{session}->quit foreach $h, $v;
}

# Whoever wants several locks at once has a part of them.
{
	my ($h, $v) = (actor('a', 'SELECT 1'), actor('b', take('several/2')));
	ask($h, q{SELECT zk_xact_locks_acquire(ARRAY['several/1', 'several/2'], timeout => '60 s')}, $v, take('several/1'));
	is_deadlock('several at once', $v, $h, $v);
}

# CALL, beside backend-level locks
{
	my @actors = map { { session => ZkTest::Session->new($node{$_}), server => $_ } } qw(a b);
	$actors[$_]{session}->query("SELECT zk_lock_acquire('called/$_')") foreach 0, 1;
	ask($actors[0], q{CALL zk_lock_wait('called/1', timeout => '60 s')}, $actors[1], q{CALL zk_lock_wait('called/0', timeout => '60 s')});
	like($actors[1]{session}->wait, qr/ERROR:  40P01/, 'CALL zk_lock_wait: whoever asked last ends');
	is($actors[0]{session}->wait(1), undef, 'backend-level locks survive that');
	$actors[1]{session}->query('SELECT zk_lock_release_all()');
	like($actors[0]{session}->wait, qr/^\d+$/, 'until they are released');
	$_->{session}->quit foreach @actors;
}

# PostgreSQL's own check rearranges a queue, and lets one go on, who then waits for a lock of zklock.
{
	sql($node{a}, 'CREATE TABLE one (i int); CREATE TABLE two (i int)');
	my $never = q{SET LOCAL deadlock_timeout = '1 h'};
	my ($d1, $d2, $e1, $e2) = map { actor('a', $_) } "$never; LOCK TABLE one IN ACCESS SHARE MODE",
	  "$never; LOCK TABLE two IN ACCESS SHARE MODE", q{SET LOCAL deadlock_timeout = '2 s'; } . take('e1'), $never;
	my $q = actor('b', take('of q'));
	ask($e2, 'LOCK TABLE two IN ACCESS EXCLUSIVE MODE', $d1, 'LOCK TABLE two IN ACCESS SHARE MODE',
		$e1, 'LOCK TABLE one IN ACCESS EXCLUSIVE MODE');
	begin($d2, 'LOCK TABLE one IN ACCESS SHARE MODE');
	my ($free) = grep { defined $_->{session}->wait(10) } $d2, $d1;
	ok($free, 'the queue of a table is rearranged');
	ask($free, take('of q'), $q, take('e1'));
	is_deadlock('waits that were rearranged', $q, $d1, $d2, $q, $e1, $e2);
}

# More readers than one answer has room for; one of the last closes the cycle.
{
	my $writer = actor('b', take('other'));
	my @readers = map { actor('a', take('read by many', 'read')) } 1 .. 140;
	ask($readers[-1], take('other'), $writer, take('read by many', 'write'));
	is_deadlock('many who read', $writer, $readers[-1], $writer, @readers[ 0 .. $#readers - 1 ]);
}

# More waits than one note has room for: 30 who wait for locks, each of whom keeps up three holders
# with long names; the last one of these is in the cycle.
{
	my $name = 'x' x 60;
	my ($q, $z) = (actor('b', take("$name/m")), actor('b', take("$name/z")));
	my @waiters = map { actor('a', row($_)) } 1 .. 30;
	my @stuck = map { my $i = $_; map { actor('a', take("$name/of $i/$_")) } 1 .. 3 } 1 .. 30;
	begin($stuck[$_], row(1 + int $_ / 3)) foreach 0 .. $#stuck;
	begin($_, take("$name/z")) foreach @waiters[ 0 .. 28 ];
	ask($waiters[29], take("$name/m"));
	ok(defined poll_until(sub { told() > 1 }), 'a server needs more than one note') or diag join ' ', told();
	ask($q, take("$name/of 30/3"));
	$z->{session}->query('ROLLBACK');
	is_deadlock('many notes', $q, $q, $z, @waiters, @stuck);
}

# Two cycles, which have the youngest request in common: one victim ends both.
{
	my ($h1, $h2, $v) = (actor('a', take('x', 'read')), actor('b', take('x', 'read')), actor('a', take('y') . '; ' . row(1)));
	ask($h1, take('y'), $h2, take('y'), $v, take('x', 'write'));
	is_deadlock('two cycles at once', $v, $h1, $h2, $v);
}

# Beside the holder in the cycle there is another one, which tries again and again for the same advisory
# lock: a cycle through him is over each time that it is looked at again.
{
	my ($m, $v) = (actor('a', 'SELECT pg_advisory_xact_lock(7)'), actor('b', take('y')));
	my ($restless, $h) = map { actor('a', take('x', 'read')) } 1, 2;
	begin($restless, <<'END');
DO $$
BEGIN
	SET LOCAL lock_timeout = '100ms';
	LOOP
		BEGIN
			PERFORM pg_advisory_xact_lock(7);
			RETURN;
		EXCEPTION WHEN lock_not_available THEN
			NULL;
		END;
	END LOOP;
END $$
END
	ask($h, 'SELECT pg_advisory_xact_lock(7)', $m, take('y'), $v, take('x', 'write'));
	is(outcome($v), '40P01', 'beside_a_wait_that_comes_and_goes: one 40P01');
	leave($restless, $h, $m, $v);
}

# The worker of one is stopped for a while, or ended.
foreach my $how ('STOP', 'TERM')
{
	my ($h, $v) = (actor('a', take('x')), actor('b', take('y')));
	ask($h, take('y'));
	my $worker = worker_of($node{a});
	kill $how, $worker;
	begin($v, take('x'));
	is($v->{session}->wait(3), undef, 'a server whose worker is stopped tells nothing') if $how eq 'STOP';
	kill 'CONT', $worker;
	is_deadlock("a worker and SIG$how", $v, $h, $v);
}

# What is not seen
{
	my ($h, $v) = (actor('a', q{SELECT zk_semaphore_acquire('pool', 1)}), actor('b', take('y')));
	ask($h, take('y', 'exclusive', '4 s'));
	begin($v, q{SELECT zk_semaphore_acquire('pool', 1, '60 s')});
	is(outcome($h), '55P03', 'a semaphore: the timeout ends it');
	leave($h, $v);
}
{
	my $prepared = actor('a', row(1));
	$prepared->{session}->query(q{PREPARE TRANSACTION 'forgotten'});
	my ($h, $v) = (actor('a', take('x')), actor('b', take('y')));
	ask($h, row(1), $v, take('x', 'exclusive', '3 s'));
	is($v->{session}->wait =~ /ERROR:  (\w+)/ && $1, '55P03', 'a prepared transaction is waited for by nobody who would be told');
	sql($node{a}, q{ROLLBACK PREPARED 'forgotten'});
	leave($h, $v, $prepared);
}
is(nodes_left($zk, $PostgreSQL::Test::Utils::timeout_default), 0, 'no lock is left');

done_testing();
