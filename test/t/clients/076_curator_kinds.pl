# The other locks of Curator: InterProcessSemaphoreMutex is a semaphore of one lease, and
# InterProcessMultiLock takes several mutexes.

use strict;
use warnings;

use Test::More;
use ZkPeers;
use ZkTest;

zookeeper_only('Curator: kinds of locks that we do not have');

my $missing = peer_missing('Curator');
plan skip_all => $missing if defined $missing;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk);
my $curator = ZkPeers->start('Curator', $zk->hosts);
my ($c, $c2) = map { $curator->client } 1 .. 2;
my ($z, $z2) = map { ZkTest::Session->new($node) } 1 .. 2;

sub expect
{
	my ($client, $what, $test) = @_;
	my $answer = $client->answer // { what => 'no answer' };
	is($answer->{what} . ($answer->{text} ? " $answer->{text}" : ''), $what, $test);
	return;
}

sub nodes { my ($path) = @_; return scalar $zk->ls(lock_directory($path)); }

# InterProcessSemaphoreMutex and zk_semaphore_acquire(name, 1): both ways, several times
foreach my $round (1 .. 5)
{
	$c->acquire('semaphoremutex', 'sm');
	expect($c, 'acquired', 'Curator holds a semaphore mutex');
	is($z->query(q{SELECT zk_semaphore_try_acquire('sm', 1)}), '', 'a try at a semaphore of one lease: taken');
	$z->send(q{SELECT zk_semaphore_acquire('sm', 1, '30 s')});
	poll_until(sub { nodes('sm/leases') == 2 }) // die 'does not queue';
	ok(!$z->answered, 'zklock waits');
	$c->release;
	expect($c, 'released', 'Curator lets go');
	like($z->wait, qr/^\d+$/, 'zklock holds');
	$c2->acquire('semaphoremutex', 'sm');
	poll_until(sub { nodes('sm/leases') == 2 }) // die 'does not queue';
	# an answer to a request that the same ZooKeeper session sent afterwards
	$c->participants('semaphore', 'sm');
	is(scalar @{ $c->answer->{nodes} }, 2, 'there are two');
	ok(!$c2->take, 'Curator waits');
	is($z2->query(q{SELECT zk_semaphore_try_acquire('sm', 1)}), '', 'and another try says taken');
	is($z->query(q{SELECT zk_semaphore_release('sm')}), 't', 'zklock lets go');
	expect($c2, 'acquired', 'Curator holds');
	$c2->release;
	expect($c2, 'released', 'and lets go');
}
poll_until(sub { nodes('sm/leases') + nodes('sm/locks') == 0 });
is(nodes('sm/leases') + nodes('sm/locks'), 0, 'no node is left');

# Threads of Curator and tries and waits of zklock, all for one lease
{
	my @z = map { ZkTest::Session->new($node) } 1 .. 4;
	my @c = map { $curator->client } 1 .. 4;
	my ($grants, $most) = (0, 0);
	my %inside;
	my $asked = 0;

	$_->send(q{SELECT zk_semaphore_acquire('turns', 1, '60 s')}) foreach @z;
	$_->acquire('semaphoremutex', 'turns') foreach @c;
	my $done = poll_until(
		sub {
			my @leave = keys %inside;
			foreach my $i (grep { !$inside{"z$_"} } 0 .. $#z)
			{
				next unless $z[$i]->answered;
				my $answer = $z[$i]->wait(0);
				$z[$i]->send($asked++ % 2 ? q{SELECT zk_semaphore_try_acquire('turns', 1)} : q{SELECT zk_semaphore_acquire('turns', 1, '60 s')}), next
				  if $answer eq '' || $answer eq 't';
				die $answer unless $answer =~ /^\d+$/;
				$inside{"z$i"} = 1;
				$grants++;
			}
			foreach my $i (grep { !$inside{"c$_"} } 0 .. $#c)
			{
				my $told = $c[$i]->take or next;
				die $told->{text} if $told->{what} eq 'error';
				$c[$i]->acquire('semaphoremutex', 'turns'), next if $told->{what} eq 'released';
				$inside{"c$i"} = 1;
				$grants++;
			}
			$most = keys %inside if keys %inside > $most;
			foreach (@leave)
			{
				/^z/ ? $z[ substr $_, 1 ]->send(q{SELECT zk_semaphore_release('turns')}) : $c[ substr $_, 1 ]->release;
				delete $inside{$_};
			}
			return $grants >= 150;
		});
	ok(defined $done, 'a hundred and fifty turns') or diag "$grants";
	is($most, 1, 'a_semaphore_mutex_and_tries_of_zklock_never_hold_together');
	$_->kill_client foreach @z;
}
$curator->stop;
$curator = ZkPeers->start('Curator', $zk->hosts);
($c, $c2) = map { $curator->client } 1 .. 2;

# beside a lock it is nothing
$c->acquire('semaphoremutex', 'other');
expect($c, 'acquired', 'Curator holds a semaphore mutex');
like($z->query(q{SELECT zk_lock_try_acquire('other')}), qr/^\d+$/, 'documented: a lock of that name has nothing to do with it');
$c->release;
expect($c, 'released', 'Curator lets go');
$z->query('SELECT zk_lock_release_all()');

# InterProcessMultiLock: all of them or none
my $both = 'multi/one,' . lock_directory('multi/two');
foreach my $round (1 .. 5)
{
	like($z->query(q{SELECT zk_lock_acquire('multi/two')}), qr/^\d+$/, 'zklock holds one of two');
	$c->acquire('multi', $both);
	poll_until(sub { contenders($zk, 'multi/two') == 2 }) // die 'does not queue';
	ok(!$c->take, 'Curator waits for both');
	is($z2->query(q{SELECT zk_lock_try_acquire('multi/one')}), '', 'with the first one taken');
	$z->query(q{SELECT zk_lock_release('multi/two')});
	expect($c, 'acquired', 'Curator holds both');
	is($z->query(qq{SELECT zk_lock_try_acquire('multi/$_')}), '', "to zklock, $_ is taken") foreach qw(one two);
	$z->send(q{SELECT zk_lock_acquire('multi/one')});
	poll_until(sub { contenders($zk, 'multi/one') == 2 }) // die 'does not queue';
	ok(!$z->answered, 'zklock waits');
	$c->release;
	expect($c, 'released', 'Curator lets go of both');
	like($z->wait, qr/^\d+$/, 'zklock is next');
	$z->query('SELECT zk_lock_release_all()');
	poll_until(sub { nodes('multi/one') + nodes('multi/two') == 0 });
}
is(nodes('multi/one') + nodes('multi/two'), 0, 'no node is left');

# and zk_locks_acquire: each waits for the other with nothing in hand, and then has both
foreach my $round (1 .. 5)
{
	like($z->query(q{SELECT zk_locks_acquire('{multi/two,multi/one}')}), qr/^\{\d+,\d+\}$/, 'zklock holds both');
	$c->acquire('multi', $both);
	poll_until(sub { contenders($zk, 'multi/one') == 2 }) // die 'does not queue';
	is(nodes('multi/two'), 1, 'Curator waits for the first one only');
	is($z->query('SELECT zk_lock_release_all()'), 2, 'zklock lets go of both');
	expect($c, 'acquired', 'Curator holds both');
	is($z2->query(q{SELECT zk_locks_try_acquire('{multi/one,multi/two}')}), '', 'a try of zklock says taken');
	$z->send(q{SELECT zk_locks_acquire('{multi/two,multi/one}')});
	poll_until(sub { contenders($zk, 'multi/one') == 2 }) // die 'does not queue';
	is(nodes('multi/two'), 1, 'zklock waits for the first one only');
	$c->release;
	expect($c, 'released', 'Curator lets go of both');
	like($z->wait, qr/^\{\d+,\d+\}$/, 'zklock is next');
	$z->query('SELECT zk_lock_release_all()');
}

# All at once, and whoever holds has both
{
	my @z = map { ZkTest::Session->new($node) } 1 .. 4;
	my @c = map { $curator->client } 1 .. 4;
	my ($grants, $most) = (0, 0);
	my %inside;
	my @names = map { $_ % 2 ? '{multi/one,multi/two}' : '{multi/two,multi/one}' } 0 .. $#z;
	$z[$_]->send("SELECT zk_locks_acquire('$names[$_]', timeout => '60 s')") foreach 0 .. $#z;
	$_->acquire('multi', $both) foreach @c;
	my $done = poll_until(
		sub {
			my @leave = keys %inside;
			foreach my $i (grep { !$inside{"z$_"} && $z[$_]->answered } 0 .. $#z)
			{
				my $answer = $z[$i]->wait(0);
				$z[$i]->send("SELECT zk_locks_acquire('$names[$i]', timeout => '60 s')"), next if $answer eq '2';
				die $answer unless $answer =~ /^\{\d+,\d+\}$/;
				$inside{"z$i"} = ++$grants;
			}
			foreach my $i (grep { !$inside{"c$_"} } 0 .. $#c)
			{
				my $told = $c[$i]->take or next;
				die $told->{text} if $told->{what} eq 'error';
				$c[$i]->acquire('multi', $both), next if $told->{what} eq 'released';
				$inside{"c$i"} = ++$grants;
			}
			$most = keys %inside if keys %inside > $most;
			foreach (@leave)
			{
				/^z/ ? $z[ substr $_, 1 ]->send('SELECT zk_lock_release_all()') : $c[ substr $_, 1 ]->release;
				delete $inside{$_};
			}
			return $grants >= 150;
		});
	ok(defined $done, 'a hundred and fifty turns at both') or diag "$grants";
	is($most, 1, 'a_multi_lock_and_several_locks_of_zklock_never_hold_together');
	$_->kill_client foreach @z;
}

$_->quit foreach $z, $z2;
$curator->stop;
$node->stop;
done_testing();
