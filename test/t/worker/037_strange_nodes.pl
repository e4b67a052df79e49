# Directories in which there is what should not be: nodes of the dead, nodes of others with
# unreadable data, thousands that are no contenders, and directories that are reaped
# while they are used. Waits are bounded and name who is in the way; who is deleted by an
# operator is in nobody's way.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use PostgreSQL::Test::Utils;
use ZkTest;

my $zk = coordinator(tick => 500, zookeeper => { java => ['-Dznode.container.checkIntervalMs=200'] })->start;
my $node = zk_server('a', $zk);
my $uuid = '01234567-89ab-cdef-0123-456789abcdef';

#
# Planted contenders. A node whose session is dead and which ZooKeeper has
# forgotten to remove (ZOOKEEPER-3471, -4837) cannot be had on order; one that is persistent looks the
# same and stays as long.
#

my @planted = (
	[ 'of a zklock server that died', "_c_$uuid-lock-", '{"server":"lost:5432","pid":77,"database":"shop","user":"joe","since":"2020-01-01 00:00:00Z"}',
		qr/server "lost:5432", process 77, database "shop", user "joe".*since 2020-01-01 00:00:00Z/ ],
	[ 'of Curator', "_c_$uuid-lock-", '10.0.0.1', qr/another client: "10\.0\.0\.1"/ ],
	[ 'of kazoo', '0123456789abcdef0123456789abcdef__lock__', 'host-of-kazoo', qr/another client: "host-of-kazoo"/ ],
	[ 'of a reader', "_c_$uuid-__READ__", 'reader', qr/another client: "reader"/ ],
	[ 'with nothing in it', "_c_$uuid-lock-", '', qr/another client, which does not identify itself/ ],
	[ 'with bytes that are no text', "_c_$uuid-lock-", "\xff\xfe\x80\x01\xc3\x28 \xed\xa0\x80", qr/another client, which does not identify itself/ ],
	[ 'with half of our JSON', "_c_$uuid-lock-", '{"server":"lost', qr/another client: /],
	[ 'with ten thousand bytes', "_c_$uuid-lock-", 'x' x 10000, qr/another client: "x/ ],
);

foreach my $i (0 .. $#planted)
{
	my ($what, $name, $data, $holder) = @{ $planted[$i] };
	my $lock = "planted/of case $i";
	# on etcd all clients of others look alike: a lease in hex
	my $path = on_etcd() ? $zk->create(lock_directory($lock) . '/1234567890abcdef', $data)
	  : $zk->create(lock_directory($lock) . "/$name", $data, 'sp');

	my ($answer) = timed_query($node, "SELECT zk_lock_acquire('$lock', timeout => '700 ms')");
	like($answer, qr/ERROR:  55P03: could not obtain lock "\Q$lock\E" within 700 ms/, "planted, $what: the wait ends");
	like($answer, qr/DETAIL:  It is held by $holder/, "planted, $what: and names it");
	cmp_ok(length $answer, '<', 2000, "planted, $what: in a few words");
	my $waiter = ZkTest::Session->new($node);
	$waiter->send("SELECT zk_lock_acquire('$lock')");
	ok(defined poll_until(sub { $zk->ls(lock_directory($lock)) == 2 }), "planted, $what: a waiter");
	ok(!$waiter->answered, "planted, $what: waits");
	ok($zk->delete($path), "planted, $what: an operator deletes it");
	like($waiter->wait, qr/^\d+$/, "planted, $what: the waiter is in");
	$waiter->quit;
}

# A negative number shows that the directory's counter has wrapped.
unless (on_etcd())
{
	my $name = q{planted/it's "$HOME" `id`};
	my $path = $zk->create(lock_directory($name) . "/_c_$uuid-lock--2147483648", '', 'p');
	my ($word) = (timed_query($node, "SELECT zk_lock_acquire(\$n\$$name\$n\$, timeout => '20 s')"))[0] =~ /54000: .* are exhausted.*zkCli\.sh delete ([^\n]*)/s;
	is(readpipe('printf %s ' . ($word // '')), lock_directory($name), 'the hint for exhausted numbers quotes the path for the shell');
	$zk->delete($path);
}

# A contender with the number that comes next, as a node of the ensemble has one that kept a creation
# which no quorum took (ZOOKEEPER-1549). To plant it uses up number 0.
SKIP:
{
	skip 'on ZooKeeper only: a revision of etcd cannot be planted', 1 if on_etcd();
	my $path = $zk->create(lock_directory('planted/twice') . "/_c_$uuid-lock-0000000001", '10.0.0.1', 'p');
	my $acquire = sub { return (timed_query($node, "SELECT zk_lock_acquire('planted/twice', timeout => '$_[0]')"))[0]; };
	like($acquire->('20 s'),
		qr/ERROR:  54000: two contenders for lock "planted\/twice" have the same sequence number\n.*HINT:  Try again.*Digests/s,
		'a_number_given_twice: refused, and not as a counter that is used up');
	ok(defined nodes_become($zk, 'planted/twice', 1), 'a number given twice: ours is gone');
	like($acquire->('700 ms'), qr/ERROR:  55P03: .*"10\.0\.0\.1"/s, 'a number given twice: the next one waits behind it');
	$zk->delete($path);
}

# On etcd any bytes can be a key, and whatever lies there contends.
my @keys = !on_etcd() ? () : (
	[ 'of nothing', '' ],
	[ 'of bytes that are no text', "\xff\xfe\x80" ],
	[ 'with a byte of zero', "a\0b" ],
	[ 'of 255 bytes', 'x' x 255 ],
	[ 'of 256 bytes', 'x' x 256 ],
	[ 'of ten thousand bytes', 'x' x 10_000 ],
	[ 'with slashes', 'a/b//c' ],
	[ 'with spaces, and an end of a line', " a b\t\n" ],
	[ 'like one of ours', '0123456789abcdef-0' ]);

foreach my $i (0 .. $#keys)
{
	my ($what, $name) = @{ $keys[$i] };
	my $lock = "planted/key $i";
	$zk->create(lock_directory($lock) . "/$name", '10.0.0.1');
	my ($answer) = timed_query($node, "SELECT zk_lock_acquire('$lock', timeout => '700 ms')");
	like($answer, qr/ERROR:  55P03: .*DETAIL:  It is held by another client: "10\.0\.0\.1"/s, "a key $what: the wait ends, and names whose it is");
	is(sql($node, "SELECT coalesce(zk_lock_try_acquire('$lock'), 0)"), 0, "a key $what: a try finds the lock taken");
	is(sql($node, "SELECT position, holds, server FROM zk_lock_queue('$lock')"), '1|t|10.0.0.1', "a key $what: the queue has it");
	# Who waits alone for all sees the nearest one only, a reader sees all.
	my %waiter = map { ($_ => ZkTest::Session->new($node)) } qw(exclusive read);
	$waiter{$_}->send("SELECT zk_lock_acquire('$lock', '$_'), zk_lock_release('$lock')") foreach sort keys %waiter;
	ok(defined poll_until(sub { sql($node, "SELECT count(*) FROM zk_locks WHERE name = '$lock' AND ahead > 0") eq '2' }), "a key $what: two waiters");
	ok(!(grep { $_->answered } values %waiter), "a key $what: they wait");
	is(sql($node, "SELECT zk_lock_break('$lock', '100 ms')"), 'deleted', "a key $what: an operator takes it away");
	like($waiter{$_}->wait // 'nothing', qr/^\d+\|t$/, "a key $what: the waiter has the lock, mode $_") foreach sort keys %waiter;
	$_->quit foreach values %waiter;
}

# An ephemeral one of a client that lives, and of which its owner dies.
{
	my $foreign = hold_lock($zk, 'planted/ephemeral', 'alive');
	my $waiter = ZkTest::Session->new($node);
	$waiter->send(q{SELECT zk_lock_acquire('planted/ephemeral')});
	ok(defined poll_until(sub { $zk->ls(lock_directory('planted/ephemeral')) == 2 }), 'ephemeral: a waiter');
	ok(!$waiter->answered, 'ephemeral: waits');
	ok($zk->close_session($foreign->{session}, $foreign->{password}), 'ephemeral: the session of its owner is closed');
	like($waiter->wait, qr/^\d+$/, 'ephemeral: the waiter is in');
	$foreign->release;
	$waiter->quit;
}

#
# Thousands of children that are no contenders: of no consequence, except for the lists. (On etcd
# whatever is there contends.)
#

unless (on_etcd())
{
	my $strange = lock_directory('crowded');
	$zk->create($strange, '', 'p');
	my ($code) = $zk->zkcli([ 'fill', "$strange/not a contender-", 5000 ], timeout => 60);
	is($code, 0, 'five thousand foreign nodes');
	$zk->create("$strange/$_", "\xff\xfe", '')
	  foreach "_c_$uuid-lock-", "_c_$uuid-lock-123", 'lock-00000000x1', "\xc3\xbcml\xc3\xa4ut", "\xe2\x80\xae", 'x' x 300;
	my $session = ZkTest::Session->new($node);
	my $start = time;
	foreach my $i (1 .. 10)
	{
		like($session->query(q{SELECT zk_lock_acquire('crowded')}), qr/^\d+$/, "crowded: acquired, $i");
		is($session->query(q{SELECT zk_lock_release('crowded')}), 't', "crowded: released, $i");
	}
	my $took = time - $start;
	note sprintf 'crowded: ten times in %.2f s', $took;
	# the worker reads the lists; whoever uses another lock does not wait for it longer than for one list
	my $other = ZkTest::Session->new($node);
	$session->send(q{DO $$ BEGIN FOR i IN 1..50 LOOP PERFORM zk_lock_acquire('crowded'), zk_lock_release('crowded'); END LOOP; END $$});
	my ($turns, $longest) = (0, 0);
	until ($session->answered)
	{
		my $before = time;
		my $answer = $other->query(q{SELECT zk_lock_acquire('next door') > 0, zk_lock_release('next door')});
		die $answer unless $answer eq 't|t';
		$turns++;
		$longest = time - $before if time - $before > $longest;
	}
	cmp_ok($turns, '>', 10, "crowded: $turns uses of another lock meanwhile");
	note sprintf 'crowded: none of which took longer than %.3f s', $longest;
	is($session->wait, '', 'crowded: all worked');
	$_->quit foreach $session, $other;
	ok(defined poll_until(sub { !grep { /^_c_(?!$uuid)/ } $zk->ls($strange) }), 'crowded: nothing of ours is left');
	is(scalar $zk->ls($strange), 5006, 'and all of theirs is');
}

#
# Parents that are reaped all the time, in between. (On etcd there are none.)
#

unless (on_etcd())
{
	my @sessions = map { ZkTest::Session->new($node) } 1 .. 4;
	my $reaped = sub { my $n = () = slurp_file($zk->_log_file(1)) =~ /Attempting to delete candidate container/g; return $n; };
	my $before = $reaped->();
	my $rounds = 0;
	my @errors;
	my $until = time + 120;
	while ($reaped->() < $before + 60 && time < $until)
	{
		$rounds++;
		# pauses around the time of a reaper's round, so that it comes in between
		$sessions[$_]->send(qq{DO \$\$ BEGIN FOR i IN 1..20 LOOP
			PERFORM zk_lock_acquire('reaped/of $_/deep/down/x'), zk_lock_release('reaped/of $_/deep/down/x');
			PERFORM zk_lock_acquire('reaped/all/x'), zk_lock_release('reaped/all/x');
			IF i % 10 = 0 THEN PERFORM pg_sleep(random() * 0.5); END IF;
			END LOOP; END \$\$}) foreach 0 .. 3;
		push @errors, grep { $_ ne '' } map { $_->wait // 'no answer' } @sessions;
	}
	cmp_ok($reaped->() - $before, '>=', 60, 'reaped: many directories were');
	is("@errors", '', "reaped: $rounds rounds of 160 acquires worked");
	$_->quit foreach @sessions;
	ok(defined poll_until(sub { !$zk->lsr(lock_directory('reaped')) }), 'reaped: in the end there is nothing left');
}

$node->stop;
done_testing();
