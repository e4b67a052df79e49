# Several locks in one call: all of them or none, in one order whoever asks, within one timeout, and
# nothing of a call that failed stays behind, also in a transaction that has written.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use PostgreSQL::Test::Utils;
use ZkTest;

my $zk = coordinator(tick => 500, proxy => 1)->start;
my $node = zk_server('a', $zk, conf => "zklock.session_timeout = 4s\nlc_messages = 'C'");
my $far = zk_server('b', $zk, hosts => $zk->direct_hosts(1));
sql($node, 'CREATE TABLE work (what text); CREATE TABLE counter (n int); INSERT INTO counter VALUES (0)');

my ($one, $two) = map { ZkTest::Session->new($node, name => "session $_") } 1, 2;
my $other = ZkTest::Session->new($far, name => 'other');
# a try right after a release may come before it
sub is_free { my ($lock, $what) = @_; return is($other->query("SELECT zk_lock_acquire('$lock', timeout => '2 s') > 0, zk_lock_release('$lock')"), 't|t', $what); }

# ---------------------------------------------------------------------
# {a, b} against {b, a}, many times, on two servers. Those on the first add to a number, each in two
# transactions: one that was let in beside another would lose an addition.

{
	use constant ROUNDS => 250;
	$_->safe_psql('postgres', <<'END') foreach $node, $far;
CREATE PROCEDURE take_turns(names text[], rounds int, count_them boolean) LANGUAGE plpgsql AS $$
DECLARE
	before int;
BEGIN
	FOR i IN 1 .. rounds LOOP
		PERFORM zk_locks_acquire(names, timeout => '30 s');
		IF count_them THEN
			SELECT n INTO before FROM counter;
			COMMIT;
			UPDATE counter SET n = before + 1;
			COMMIT;
		END IF;
		PERFORM zk_lock_release(name) FROM unnest(names) name;
		COMMIT;
	END LOOP;
END $$;
END
	my %turns = map { ($_ => ZkTest::Session->new(/far/ ? $far : $node)) } 'a,b', 'b,a', 'far a,b', 'far b,a';
	foreach my $who (sort keys %turns)
	{
		my ($names) = $who =~ /(\S+)$/;
		$turns{$who}->send(sprintf q{CALL take_turns('{%s}', %d, %s)}, $names, ROUNDS, $who =~ /far/ ? 'false' : 'true');
	}
	is($turns{$_}->wait // 'no end', '', "$_: all turns") foreach sort keys %turns;
	is(sql($node, 'SELECT n FROM counter'), 2 * ROUNDS, 'several_locks_in_any_order_exclude_and_never_wait_in_a_circle');
	ok(defined nodes_become($zk, $_, 0), "no node of $_ is left") foreach 'a', 'b';
	$_->quit foreach values %turns;
}

# ---------------------------------------------------------------------
# The order is that of the bytes in UTF-8, also where the database has others

SKIP:
{
	my ($a, $yu) = ("\xD0\xB0", "\xD1\x8E");    # which are C1 and C0 in KOI8-R
	sql($node, q{CREATE DATABASE koi ENCODING 'KOI8R' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0});
	sql($node, 'CREATE EXTENSION zklock', 'koi');
	my $koi = ZkTest::Session->new($node, database => 'koi');
	$koi->query(q{SET client_encoding = 'UTF8'});
	is($koi->query("SELECT '$yu' < '$a' COLLATE \"C\""), 't', 'in KOI8-R another one is first');
	$other->query("SELECT zk_lock_acquire('order/$a')");
	$koi->send("SELECT zk_locks_acquire(ARRAY['order/$yu', 'order/$a'])");
	my $asked = sub { sql($node, q{SELECT string_agg(name, ',') FROM zk_locks WHERE name ~ '^order/' AND pid = } . $koi->backend) };
	ok(defined poll_until(sub { $asked->() ne '' }), 'a database in KOI8-R asks');
	is($asked->(), "order/$a", 'locks_are_asked_for_in_the_order_of_utf8_in_every_database');
	$other->query('SELECT zk_lock_release_all()');
	like($koi->wait // 'none', qr/^\{\d+,\d+\}$/, 'and gets both');
	$koi->quit;
}

# ---------------------------------------------------------------------
# A call that fails leaves nothing

$other->query(q{SELECT zk_lock_acquire('n2')});
foreach my $case (
	[ 'a timeout', q{SELECT zk_locks_acquire(ARRAY['n3', 'n2', 'n1'], timeout => '1 s')}, qr/ERROR:  55P03: could not obtain lock "n2" within 1000 ms\nDETAIL:  It is held by server "b"/ ],
	[ 'a timeout of zero', q{SELECT zk_xact_locks_acquire(ARRAY['n3', 'n2', 'n1'], timeout => '0')}, qr/ERROR:  55P03: lock "n2" is taken/ ],
	[ 'statement_timeout', q{SET LOCAL statement_timeout = 300; SELECT zk_xact_locks_acquire(ARRAY['n1', 'n2'])}, qr/ERROR:  57014/ ],
	[ 'a try', q{SELECT zk_locks_try_acquire(ARRAY['n1', 'n2', 'n3'])}, qr/^$/ ],
	[ 'a try for the transaction', q{SELECT zk_xact_locks_try_acquire(ARRAY['n1', 'n2', 'n3'])}, qr/^$/ ])
{
	my ($what, $sql, $answer) = @$case;
	# the transaction goes on with its row, and then it is over
	$one->query("BEGIN; INSERT INTO work VALUES ('$what'); SAVEPOINT s");
	like($one->query($sql), $answer, "$what: the answer");
	$one->query('ROLLBACK TO s') unless $what =~ /try/;
	is_free($_, "$what: $_ is free, in a transaction that wrote") foreach 'n1', 'n3';
	is($one->query('SELECT count(*) FROM work'), 1, "$what: which goes on");
	$one->query('ROLLBACK');
}
is(scalar contenders($zk, 'n2'), 1, 'nobody else stands in the queue of the taken one');

# What was held before stays, once
$one->query(q{SELECT zk_lock_acquire('n1')});
like($one->query(q{SELECT zk_locks_acquire(ARRAY['n1', 'n2'], timeout => '1 s')}), qr/55P03/, 'one of them is held already: another is taken');
is($one->query(q{SELECT zk_lock_is_held('n1'), zk_lock_release('n1'), zk_lock_is_held('n1')}), 't|t|f', 'it is held as before, once');
poll_until(sub { $two->query('SELECT count(*) FROM zk_locks WHERE pid = ' . $one->backend) eq '0' }) // die 'who gave up stays';

# While it waits it holds what it has, for others too
$one->send(q{SELECT zk_locks_acquire(ARRAY['n1', 'n2'])});
ok(defined nodes_become($zk, 'n2', 2), 'the first is granted, and the second waited for');
is($two->query(q{SELECT zk_lock_try_acquire('n1')}), '', 'to others the first is taken');
is($two->query(q{SELECT string_agg(name || ' ' || state, ',' ORDER BY name) FROM zk_locks WHERE pid = } . $one->backend), 'n1 held,n2 waiting', 'as zk_locks says');
$other->query(q{SELECT zk_lock_release('n2')});
like($one->wait // 'none', qr/^\{\d+,\d+\}$/, 'then it has both');
$one->query('SELECT zk_lock_release_all()');

# One timeout for all: the first comes after a second of two
{
	my ($answer, $took);
	my $attempt = sub {
		$other->query(q{SELECT zk_lock_acquire('n1'), zk_lock_acquire('n2')});
		my $start = time;
		$one->send(q{SELECT zk_locks_acquire(ARRAY['n1', 'n2'], timeout => '2 s')});
		$other->query(q{SELECT pg_sleep(1), zk_lock_release('n1')});
		$answer = $one->wait // 'none';
		$took = time - $start;
		$other->query('SELECT zk_lock_release_all()');
		return $took;
	};
	ok(ever_faster_than(2.6, $attempt), 'there is not one timeout for each');
	like($answer, qr/could not obtain lock "n2" within 2000 ms/, 'the second is not there in time');
	cmp_ok($took, '>', 1.9, 'one_timeout_for_all');
}

# Nobody has any of them, but the way is long: their batches take longer than the timeout
{
	$zk->proxy(1, 'delay', 70);
	like($one->query(q{SELECT zk_locks_acquire(array_agg('late/' || i), timeout => '2 s') FROM generate_series(1, 1000) i}),
		qr/ERROR:  55P03: could not obtain (?:all 1000 locks|lock "late.*") within 2000 ms/, 'too_many_for_the_time_is_a_timeout_and_not_a_lack_of_answers');
	$zk->proxy(1, 'delay', 0);
}

# ---------------------------------------------------------------------
# A lock that is lost while the call waits for the next one is asked for again; the call does not
# stand in the queue of that one meanwhile, where who has got the first may have to wait for it.

{
	$other->query(q{SELECT zk_lock_acquire('n2')});
	$one->send(q{SELECT zk_locks_acquire(ARRAY['n1', 'n2', 'n0'])});
	ok(defined nodes_become($zk, 'n2', 2), 'waits for the last');
	$two->send(q{SELECT zk_lock_acquire('n1')});
	ok(defined nodes_become($zk, 'n1', 2), 'and somebody for the one before');
	lose($zk, 'n1');
	like($two->wait // 'none', qr/^\d+$/, 'that is lost: the next one gets it');
	ok(defined nodes_become($zk, 'n2', 1), 'whoever_lost_one_of_several_leaves_the_queue_of_the_others');
	ok(defined nodes_become($zk, 'n1', 2), 'and queues for that one again');
	$two->query(q{SELECT zk_lock_release('n1')});
	ok(defined nodes_become($zk, 'n2', 2), 'granted: then for the next');
	$other->query(q{SELECT zk_lock_release('n2')});
	like($one->wait // 'none', qr/^\{\d+,\d+,\d+\}$/, 'and has all');
	is($one->query(q{SELECT zk_lock_is_held(name) FROM unnest('{n0,n1,n2}'::text[]) name}), "t\nt\nt", 'which are held');
	is($one->query('SELECT zk_lock_release_all()'), 3, 'once each');
}

# The same when the session ends, and with it all that was granted
{
	$other->query(q{SELECT zk_lock_acquire('n2')});
	$one->send(q{SELECT zk_locks_acquire(ARRAY['n1', 'n2'])});
	ok(defined nodes_become($zk, 'n2', 2), 'waits');
	ok(expire_session($zk, 'a'), "the $coordinator session is ended");
	ok(defined nodes_become($zk, 'n1', 1), 'it asks anew');
	ok(defined nodes_become($zk, 'n2', 2), 'and waits');
	$other->query(q{SELECT zk_lock_release('n2')});
	like($one->wait // 'none', qr/^\{\d+,\d+\}$/, 'and has both');
	is($one->query(q{SELECT zk_fencing_token('n1') > 0, zk_fencing_token('n2') > 0}), 't|t', 'which are held');
}

# Lost, and acquired again with another one
{
	lose($zk, 'n1', $node);
	like($one->query('SELECT 1'), qr/ZK001/, 'lost: statements fail');
	$other->query(q{SELECT zk_lock_acquire('n0')});
	is($one->query(q{SELECT zk_locks_try_acquire(ARRAY['n1', 'n0'])}), '', 'lost: another one is taken');
	like($one->query('SELECT 1'), qr/ZK001/, 'lost: which acknowledges nothing');
	$other->query(q{SELECT zk_lock_release('n0')});
	like($one->query(q{SELECT zk_locks_acquire(ARRAY['n1', 'n0'])}), qr/^\{\d+,\d+\}$/, 'lost: acquired again with another one');
	is($one->query('SELECT 1'), 1, 'which does');
	is($one->query('SELECT zk_lock_release_all()'), 3, 'and holds each once');
}

# As doc/lock-rules.md has it
{
	my ($example) = slurp_file('doc/lock-rules.md') =~ /^```sql several\n(.*?)^```$/ms;
	like($one->query($example // 'no example'), qr/^\{\d+,\d+\}$/, 'the example of the documentation');
	$one->query('SELECT zk_lock_release_all()');
}

# ---------------------------------------------------------------------
# Caps are looked at before anything is asked for

{
	sql($node, q{CREATE ROLE jobs LOGIN; GRANT EXECUTE ON FUNCTION zk_locks_acquire(text[], text, interval), zk_lock_release_all() TO jobs; ALTER ROLE jobs SET zklock.max_locks_per_backend = 100});
	my $jobs = ZkTest::Session->new($node, user => 'jobs');
	my $ask = q{SELECT cardinality(zk_locks_acquire(array_agg('cap/' || i))) FROM generate_series(1, %d) i};
	my $acquired = sub { sql($node, q{SELECT coalesce(sum(acquired), 0) FROM zk_lock_stats WHERE name ~ '^cap/'}) };
	like($jobs->query(sprintf $ask, 101), qr/ERROR:  53400: too many zklock locks for one backend/, 'one more than the cap');
	like($jobs->query(sprintf $ask, 10_000), qr/ERROR:  53400/, 'and ten thousand');
	is($acquired->(), 0, 'too_many_names_are_refused_before_the_first_is_asked_for');
	is($jobs->query(sprintf $ask, 100), 100, 'as many as the cap');
	like($jobs->query(q{SELECT zk_locks_acquire('{x,y}')}), qr/ERROR:  53400/, 'and then none');
	is($jobs->query(q{SELECT cardinality(zk_locks_acquire('{cap/1,cap/2}'))}), 2, 'but what is held');
	is($jobs->query('SELECT zk_lock_release_all()'), 102, 'all are given back');
	is($jobs->query(sprintf $ask, 100), 100, 'who_has_given_back_all_can_have_all_at_once');
	is($jobs->query(q{DO $$ BEGIN PERFORM zk_lock_release_all(); PERFORM zk_locks_acquire(array_agg('cap/new/' || i)) FROM generate_series(1, 100) i; END $$}),
		'', 'also in one statement');
	is($jobs->query('SELECT zk_lock_release_all()'), 100, 'which are held');
	$jobs->quit;
}

$_->quit foreach $one, $two, $other;
ok(!nodes_left($zk, $PostgreSQL::Test::Utils::timeout_default), 'no node is left');
$_->stop foreach $node, $far;
done_testing();
