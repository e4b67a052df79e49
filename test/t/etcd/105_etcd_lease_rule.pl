# What the parts of the lease rule on etcd are for (see lease.h): for each part a chain of events,
# in an order that is forced, in which the rule without it loses a lock, gives it to two, or leaves
# a key behind.
#
# ZKLOCK_WITHOUT=TERM, or another part, takes that part out of the workers, if they were built with
# -DZKL_ETCD_LEASE_BREAKABLE, and runs its events only: then this test must fail, which test/long/without
# shows. ZKLOCK_PARTS='TERM FENCE' runs the events of these.
#
# One part is not here. LIFE: a renewal has to slip in between the two steps of a revocation, some
# microseconds inside etcd that nothing outside can stretch. The exhaustive search and the model of
# members find it (unit tests test_etcd_search, test_etcd_lease).

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use PostgreSQL::Test::Utils qw(slurp_file);
use ZkTest;

etcd_only('parts of the lease rule on etcd');

use constant T => 6;

my $without = $ENV{ZKLOCK_WITHOUT} // '';
my ($parts) = $without eq '' ? 0
  : slurp_file('src/etcd/lease.h') =~ /^#define ZKL_ETCD_BREAK_\Q$without\E\s+(0x\w+)/m or die "$without?";
my $number = 0;
my $etcd = coordinator(nodes => 3, proxy => 1, quorum_proxy => 1, etcd => { fsync => 1 })->start;

# A server with this lease, whose worker talks to this member.
sub server_at
{
	my ($member, %opt) = @_;
	my $cluster = $opt{cluster} // $etcd;
	local $ENV{ZKLOCK_ETCD_LEASE_BREAK} = $parts;
	my $node = zk_server('a' . ++$number, $cluster, conf => 'zklock.session_timeout = ' . ($opt{T} // T) . 's');
	move_to($cluster, $node, $member);
	wait_for_lease($node);
	return $node;
}

# Somebody holds a lock in a transaction, and at a server that reaches the other members somebody
# waits for it. Then something happens. The one must know before the other has it.
sub lead
{
	my ($node, $cluster, $others, $what, $cause) = @_;
	my $lock = 'lead ' . ++$number;
	my $waiting = zk_server('w' . $number, $cluster, hosts => $cluster->direct_hosts(@$others));
	my $holder = ZkTest::Session->new($node);
	my $waiter = ZkTest::Session->new($waiting);
	$holder->query("BEGIN; SELECT zk_xact_lock_acquire('$lock')") =~ /^\d+$/ or die 'no lock';
	$waiter->send("SELECT zk_lock_acquire('$lock', timeout => '10 min')");
	poll_until(sub { contenders($cluster, $lock) == 2 }) // die 'no waiter';
	$holder->send('SELECT pg_sleep(600)');
	$cause->();
	my ($known, $granted);
	poll_until(
		sub {
			$known //= time if $holder->answered;
			$granted //= time if $waiter->answered;
			return defined $granted && (defined $known || time > $granted + T);
		}, 60);
	ok(defined $granted, "$what: the lock goes to the next one");
	cmp_ok($known // 'inf', '<', $granted // 0, "$what: the holder knew before");
	like($holder->wait(0) // '', qr/ZK001/, "$what: by ZK001");
	$waiting->stop('immediate');
	$node->stop('immediate');
	return;
}

# Go on writing for a while by way of these members, so that there is something that disks have to
# take.
sub write_by_way_of
{
	my ($seconds, @members) = @_;
	my ($until, $done) = (time + $seconds, 0);
	while (time < $until)
	{
		foreach my $member (@members)
		{
			$done++ unless defined $etcd->v3('kv/put', { key => EtcdCli::b64('/others') }, node => $member, timeout => 1)->{error};
		}
		Time::HiRes::sleep(0.1);
	}
	return $done;
}

# ---------------------------------------------------------------------
my %events;

# A leader whose disk stands still loses its office and does not know it. When it wakes it finds
# leases over by its own clock that were renewed at its successor, and has them revoked, with all
# their keys. Ours are on another lease by then.
$events{TERM} = sub {
	my $leader = $etcd->leader;
	my @others = grep { $_ != $leader } $etcd->all;
	my $node = server_at($others[0], T => 10);
	my $holder = ZkTest::Session->new($node);
	my $worker = ZkTest::Session->new($node);
	my $waiter = ZkTest::Session->new($node);
	my $token = $holder->query(q{SELECT zk_lock_acquire('kept')});
	like($token, qr/^\d+$/, 'former leader: a lock');
	like($worker->query(q{BEGIN; SELECT zk_xact_lock_acquire('kept too')}), qr/^\d+$/, 'and a transaction with one');
	$waiter->send(q{SELECT zk_lock_acquire('kept', timeout => '10 min')});
	poll_until(sub { contenders($etcd, 'kept') == 2 }) // die 'no waiter';

	$etcd->move_leader($leader);
	my $lease = session_of($etcd, $node->name);
	$etcd->freeze_disk($leader);
	cmp_ok(write_by_way_of(13, @others), '>', 0, 'its disk stands still, and the others go on under another leader');

	# Not every version of etcd revokes the old lease when the leader wakes, so check the move itself.
	my $key = lock_directory('kept') . '/' . (queue($etcd, 'kept'))[0];
	ok(defined poll_until(sub { $etcd->stat($key)->{ephemeralOwner} ne $lease }), "the lock leaves the former leader's lease");
	$etcd->thaw_disk($leader);
	write_by_way_of(10, @others);

	is($holder->query(q{SELECT zk_fencing_token('kept')}), $token, 'it is awake again: the lock is kept');
	ok(!$waiter->answered, 'and waited for');
	is($worker->query('COMMIT; SELECT 1'), 1, 'the transaction commits');
	unlike(slurp_file($node->logfile), qr/lapsed|is lost| ended, /, 'no lapse, no loss');
	$node->stop('immediate');
};

# A heartbeat is answered by a leader that is none any more: its disk stands still, and it answers
# from memory. So it does any read that needs no quorum: the one behind the heartbeat has to be
# linearizable.
$events{CONFIRM} = $events{RANGE} = sub {
	my $leader = $etcd->leader;
	my @others = grep { $_ != $leader } $etcd->all;
	my $node = server_at($leader);
	shut_out($etcd, @others);
	lead($node, $etcd, \@others, 'a leader that is none any more',
		sub {
			if ($etcd->leader != $leader)
			{
				my $before = session_of($etcd, $node->name);
				$etcd->move_leader($leader);
				poll_until(sub { session_of($etcd, $node->name) ne $before }) // die 'no other lease';
			}
			# a hash is taken when all is on the disk: reads wait for what is not there yet
			$etcd->v3_ok('maintenance/hash', {}, node => $leader);
			$etcd->freeze_disk($leader);
			write_by_way_of(3, @others);
		});
	$etcd->thaw_disk($leader);
	$etcd->proxy($_, 'accept') foreach @others;
};

# Answers take their time, and the last one is the last sign of life: what it proves begins when it
# was asked for.
$events{STAMP} = sub {
	my ($member) = $etcd->followers;
	my @others = grep { $_ != $member } $etcd->all;
	my $node = server_at($member, T => 30);
	shut_out($etcd, @others);
	lead($node, $etcd, \@others, 'slow answers',
		sub {
			$etcd->proxy($member, 'delay_answers', 5000);
			# two beats with it
			my $until = sql($node, 'SELECT now() + lease_left FROM zk_session');
			poll_until(sub { sql($node, "SELECT now() + lease_left > '$until'::timestamptz + interval '5 s' FROM zk_session") eq 't' }) // die 'no beats';
			$etcd->proxy($member, 'freeze_at', 'heartbeat');
			poll_until(sub { $etcd->proxy($member, 'status') =~ /^(?:ok )?freeze / }) // die 'no heartbeat';
		});
	$etcd->proxy($member, 'delay', 0);
	$etcd->proxy($member, 'pass');
	$etcd->proxy($_, 'accept') foreach @others;
};

# A member whose election timeout is another answers a grant with another TTL, which is not the
# leader's.
$events{ASKED} = sub {
	my $cluster = EtcdCluster->new(nodes => 3, proxy => 1, name => 'unequal', args_of => { 3 => [ '--election-timeout', 20000 ] })->start;
	$cluster->move_leader(1) if $cluster->leader == 3;
	my $node = server_at(3, cluster => $cluster);
	# a lease that was granted there: the one that it began with may be another member's
	shut_out($cluster, 1, 2);
	my $before = session_of($cluster, $node->name);
	$cluster->move_leader($cluster->leader == 1 ? 2 : 1);
	poll_until(sub { (session_of($cluster, $node->name) // $before) ne $before }) // die 'no other lease';
	wait_for_lease($node);
	lead($node, $cluster, [ 1, 2 ], 'an answer with another TTL', sub { $cluster->proxy(3, 'freeze') });
	$cluster->stop;
};

# A move of keys that was not answered is executed when the leader that it was sent to wakes: it
# would put them on a lease that nobody renews.
$events{FENCE} = sub {
	my ($first, $member) = ($etcd->leader, $etcd->followers);
	my ($leader) = grep { $_ != $first && $_ != $member } $etcd->all;
	my $node = server_at($member, T => 40);
	my $holder = ZkTest::Session->new($node);
	my $token = $holder->query(q{SELECT zk_lock_acquire('moved')});
	my ($key) = map { lock_directory('moved') . "/$_" } contenders($etcd, 'moved');
	my $lease = session_of($etcd, $node->name);
	my $lease_of_key = sub { my $stat = $etcd->stat($key); return $stat ? $stat->{ephemeralOwner} : 'none'; };

	$etcd->proxy($member, 'hold_at', 'move');
	$etcd->move_leader($leader);
	poll_until(sub { $etcd->proxy($member, 'status') =~ /^(?:ok )?freeze / }) // die 'no move';
	my $lost = session_of($etcd, $node->name);
	isnt($lost, $lease, 'late move: with another leader the member key is on another lease');
	is($lease_of_key->(), $lease, 'and the lock is about to follow');

	# The leader stops, the move is passed on to it, and the connection breaks. The worker finds the
	# third member when there is another leader, so as not to ask the one that stopped. What a
	# process has not read for 5 s etcd throws away when it wakes: it may not sleep for long.
	$etcd->proxy($_, 'refuse') foreach $first, $leader;
	$etcd->freeze_node($leader);
	$etcd->proxy($member, $_) foreach 'pass', 'hang_up', 'refuse';
	$etcd->wait_for_quorum;
	$etcd->proxy($first, 'accept');
	poll_until(sub { my $l = $lease_of_key->(); $l ne $lease && $l ne $lost && $l ne 'none' }) // die 'not moved';
	$etcd->thaw_node($leader);
	my $late = poll_until(sub { $lease_of_key->() =~ /^(?:$lost|none)$/ }, 4);
	is($late, undef, 'by way of another member it does; the first leader wakes: it stays where it is');
	is($holder->query(q{SELECT zk_fencing_token('moved')}), $token, 'the lock is kept');
	unlike(slurp_file($node->logfile), qr/lapsed|is lost| ended, /, 'no lapse, no loss');
	$node->stop('immediate');
	$etcd->proxy($member, 'pass');
	$etcd->proxy($_, 'accept') foreach $leader, $member;
};

# A key that is made late, without another leader: the member that was asked to make it is cut off,
# with what it has passed on still on its way. The lock comes by way of another member and is given
# back, and then what was on its way arrives.
$events{BUMP} = sub {
	my ($member) = $etcd->followers;
	my $node = server_at($member);
	my $session = ZkTest::Session->new($node);
	$session->query(q{SELECT zk_lock_release('late') FROM zk_lock_acquire('late')});
	my $leader = $etcd->leader;
	$etcd->isolate($member);
	like($session->query(q{SELECT zk_lock_acquire('late', timeout => '20 s')}), qr/^\d+$/,
		'late creation: the member is cut off, and the lock comes by way of another one');
	is($session->query(q{SELECT zk_lock_release('late')}), 't', 'and is given back');
	ok(defined nodes_become($etcd, 'late', 0), 'its key is gone');
	$etcd->rejoin($member);
	is(poll_until(sub { contenders($etcd, 'late') > 0 }, 5), undef, 'what was on its way arrives: the key stays away');
	$node->stop('immediate');
};

# The member key is on another lease, and the connection breaks before the locks are: the next one
# finds them on the old lease, which nobody renews.
$events{KV_LEASE} = sub {
	my ($first, $member) = ($etcd->leader, $etcd->followers);
	my ($leader) = grep { $_ != $first && $_ != $member } $etcd->all;
	my $node = server_at($member, T => 20);
	my $holder = ZkTest::Session->new($node);
	my $token = $holder->query(q{SELECT zk_lock_acquire('left behind')});
	my ($key) = map { lock_directory('left behind') . "/$_" } contenders($etcd, 'left behind');
	my $lease = session_of($etcd, $node->name);
	my $is_over = sub { return !grep { sprintf('%x', $_) eq $lease } $etcd->leases; };

	$etcd->proxy($member, 'delay', 300);
	$etcd->move_leader($leader);
	poll_until(sub { session_of($etcd, $node->name) ne $lease }) // die 'no other lease';
	$etcd->proxy($member, 'cut');
	is($etcd->stat($key)->{ephemeralOwner}, $lease, 'half a move: the connection breaks when the lock is on the old lease yet');
	$etcd->proxy($member, 'delay', 0);
	ok(defined poll_until($is_over), 'that lease is over');
	is($holder->query(q{SELECT zk_fencing_token('left behind')}), $token, 'the lock is kept');
	unlike(slurp_file($node->logfile), qr/lapsed|is lost| ended, /, 'no lapse, no loss');
	$node->stop('immediate');
};

# The key of the second one in this queue is gone, and its server, which talks to this member, does
# not hear of it. Returns the next one's contender.
sub lose_unheard
{
	my ($member, $lock) = @_;
	poll_until(sub { contenders($etcd, $lock) == 2 }) // die 'no waiter';
	my (undef, $own) = queue($etcd, $lock);
	my $behind = hold_lock($etcd, $lock);

	my $key = lock_directory($lock) . "/$own";
	my $dropped = sub { return $etcd->proxy($member, 'status') =~ /fired=(\d+)/ ? $1 : die 'status?'; };
	my $is_lost = sub {
		my ($seconds, $change) = @_;
		my $before = $dropped->();
		$change->();
		return defined poll_until(sub { $dropped->() > $before }, $seconds);
	};
	$etcd->proxy($member, 'drop_events');
	# as soon as it watches its key
	poll_until(sub { $is_lost->(1, sub { $etcd->set($key, 'touched') }) }) // die 'no watch';
	ok($is_lost->(10, sub { $etcd->delete($key) }), 'lost event: a waiter does not hear that its key is gone');
	$etcd->proxy($member, 'pass');
	return $behind;
}

# Events of two keys come in any order, or not at all. A waiter's own key is gone, and it does not
# know; then the one before it goes. It has to look: the lock is the next one's.
$events{LOOK} = sub {
	my ($member) = $etcd->followers;
	my $node = server_at($member);
	my $waiter = ZkTest::Session->new($node);
	my $ahead = hold_lock($etcd, 'looked at');
	$waiter->send(q{SELECT zk_lock_acquire('looked at', timeout => '10 min')});
	my $behind = lose_unheard($member, 'looked at');
	ok($ahead->release, 'the one before it goes');
	poll_until(sub { $waiter->answered || contenders($etcd, 'looked at') == 2 }) // die 'nothing happens';
	ok(!$waiter->answered, 'and it does not take the lock of the one behind it');
	is((queue($etcd, 'looked at'))[0], $behind->{path} =~ s{^.*/}{}r, 'who has it now');
	ok($behind->release, 'and gives it back');
	like($waiter->wait // '', qr/^\d+$/, 'then it is its turn');
	$node->stop('immediate');
};

# The same, where the holder is another zklock server, which hands the lock over. The waiter sees that
# deletion on the watch of its own key, but no put.
$events{PUT} = sub {
	my ($member) = $etcd->followers;
	my $node = server_at($member);
	my $other = zk_server('h' . $number, $etcd, hosts => $etcd->direct_hosts($etcd->all));
	my ($holder, $waiter) = map { ZkTest::Session->new($_) } $other, $node;
	$holder->query(q{SELECT zk_lock_acquire('handed over')}) =~ /^\d+$/ or die 'no lock';
	$waiter->send(q{SELECT zk_lock_acquire('handed over', timeout => '10 min')});
	my $behind = lose_unheard($member, 'handed over');
	is($holder->query(q{SELECT zk_lock_release('handed over')}), 't', 'a zklock server releases');
	poll_until(sub { $waiter->answered || (queue($etcd, 'handed over'))[0] eq $behind->{path} =~ s{^.*/}{}r && contenders($etcd, 'handed over') == 2 })
	  // die 'nothing happens';
	ok(!$waiter->answered, 'the waiter without a key does not take the lock');
	ok($behind->release, 'the holder behind it releases');
	like($waiter->wait // '', qr/^\d+$/, 'then the waiter gets the lock');
	$_->stop('immediate') foreach $node, $other;
};

# A waiter in the middle of the queue is deleted, in a transaction that looks like a handover.
$events{ONLY} = sub {
	my ($member) = $etcd->followers;
	my $node = server_at($member);
	my $waiter = ZkTest::Session->new($node);
	my ($holder, $middle) = map { hold_lock($etcd, 'second') } 1, 2;
	$waiter->send(q{SELECT zk_lock_acquire('second', timeout => '10 min')});
	poll_until(sub { contenders($etcd, 'second') == 3 }) // die 'no waiter';
	$etcd->wait_for_watches($member, 2);
	$etcd->txn([], [ EtcdCli::delete_op($middle->{path}), EtcdCli::touch_op(lock_directory('second') . '/' . (queue($etcd, 'second'))[2]) ]);
	is($waiter->wait(2), undef, 'a handover from the middle of the queue grants nothing');
	ok($holder->release, 'the holder releases');
	like($waiter->wait // '', qr/^\d+$/, 'then the waiter gets the lock');
	$node->stop('immediate');
};

# The same as LOOK, where the one before it is of its own server. It has the lock without a look; what
# deletes the other one's key looks, and takes the lock from it. The next heartbeat would, too.
$events{HEIR} = sub {
	my ($member) = $etcd->followers;
	my $node = server_at($member, T => 300);
	my ($holder, $heir) = map { ZkTest::Session->new($node) } 1 .. 2;
	$holder->query(q{SELECT zk_lock_acquire('inherited')}) =~ /^\d+$/ or die 'no lock';
	$heir->send(q{BEGIN; SELECT zk_xact_lock_acquire('inherited', timeout => '10 min'); SELECT pg_sleep(600)});
	my $behind = lose_unheard($member, 'inherited');

	# A backend that wakes after the loss of its grant queues again, so etcd must not answer before it has the lock.
	$etcd->proxy($member, 'freeze');
	is($holder->query(q{SELECT zk_lock_release('inherited')}), 't', 'the one before it goes');
	answer_becomes($node, q{SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'}, 1, 'the waiter has the lock');
	$etcd->proxy($member, 'pass');
	like($heir->wait // '', qr/ZK001/, 'and whose key is gone does not keep the lock');
	is((queue($etcd, 'inherited'))[0], $behind->{path} =~ s{^.*/}{}r, 'which is of the one behind it');
	ok($behind->release, 'and is given back');
	$node->stop('immediate');
};

my %chosen = map { $_ => 1 } $without || split ' ', $ENV{ZKLOCK_PARTS} // join ' ', keys %events;
my %done;
foreach my $part (sort keys %events)
{
	next if !$chosen{$part} || $done{ $events{$part} }++;
  SKIP:
	{
		my $why = $part =~ /^(?:TERM|CONFIRM|RANGE)$/ ? EtcdCluster::cannot_freeze_disk() : undef;
		skip $why, 1 if $why;
		$etcd->wait_for_quorum;
		$events{$part}->();
	}
}
done_testing();
