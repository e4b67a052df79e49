# What happens to an etcd that people run: its database is full, its history is compacted under who waits,
# it is defragmented, it is restored from a snapshot.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils qw(slurp_file);
use ZkTest;

etcd_only('what is done to an etcd');

sub answer
{
	my ($node, $query) = @_;
	my ($code, $out, $error) = $node->psql('postgres', $query, extra_params => [ '-v', 'VERBOSITY=verbose' ], on_error_die => 0);
	return "$out$error";
}

# ---------------------------------------------------------------------
# The database is full: who holds goes on and can let go, and all others hear why they get nothing.

{
	my $etcd = coordinator(etcd => { quota => 6_000_000, name => 'full' })->start;
	my $node = zk_server('full', $etcd, conf => 'zklock.session_timeout = 5s');
	my $holder = ZkTest::Session->new($node);
	my $token = $holder->query(q{SELECT zk_lock_acquire('kept')});
	like($token, qr/^\d+$/, 'NOSPACE: a lock, while there is space');
	$holder->query(q{SELECT zk_lock_acquire('given back')});
	my $waiter = ZkTest::Session->new($node);
	$waiter->send(q{SELECT zk_lock_acquire('kept')});
	poll_until(sub { contenders($etcd, 'kept') == 2 }) // die 'no waiter';

	my $error;
	poll_until(sub { $error = $etcd->v3('kv/put', { key => EtcdCli::b64('/x'), value => EtcdCli::b64('x' x 500_000) })->{error} });
	like($error, qr/database space exceeded/, 'it is filled by others');
	ok(defined poll_until(sub { sql($node, 'SELECT trouble FROM zk_session') =~ /NOSPACE.*compact it, defragment it, and disarm the alarm/ }),
		'zk_session says so, and what to do');
	like(answer($node, q{SELECT zk_lock_acquire('new', timeout => '2 s')}), qr/ERROR:  ZK003: .*database space exceeded/s,
		'a new lock is refused, and the reason is said');
	my $before = sql($node, 'SELECT requests FROM zk_session');
	sleep 7;    # longer than the lease
	cmp_ok(sql($node, 'SELECT requests FROM zk_session') - $before, '<', 150, 'there is no storm');
	is($holder->query(q{SELECT zk_fencing_token('kept')}), $token, 'what is held is held on, for longer than a lease lasts');
	is($holder->query(q{SELECT zk_lock_release('given back')}), 't', 'and can be given back');
	ok(defined nodes_become($etcd, 'given back', 0), 'which takes its key away');
	is($holder->query(q{SELECT zk_lock_release('kept')}), 't', 'with somebody waiting, too');
	like($waiter->wait // '', qr/^\d+$/, 'who gets it, since he stood in the queue already');

	$etcd->compact;
	$etcd->defrag(1);
	$etcd->disarm;
	ok(defined poll_until(sub { answer($node, q{SELECT zk_lock_try_acquire('new')}) =~ /^\d+$/ }), 'compacted, defragmented, disarmed: there are locks again');
	ok(defined poll_until(sub { sql($node, q{SELECT coalesce(trouble, '') FROM zk_session}) eq '' }), 'and no trouble');
	$waiter->quit;
	$holder->quit;
	$node->stop('immediate');
	$etcd->stop;
}

# The manual ends the recovery with a write. Without it, a restart of etcd 3.4.23 executes the refused writes.
{
	my $etcd = coordinator(etcd => { name => 'disarmed' })->start;
	$etcd->put('/x', 1);
	$etcd->v3_ok('maintenance/alarm', { action => 'ACTIVATE', alarm => 'NOSPACE', memberID => $etcd->status(1)->{header}{member_id} });
	$etcd->delete('/x');
	like($etcd->v3('kv/put', { key => EtcdCli::b64('/refused'), value => EtcdCli::b64('x') })->{error}, qr/database space exceeded/, 'the alarm refuses a write');
	$etcd->disarm;
	$etcd->put('/disarmed', 1);
	$etcd->stop_node(1);
	$etcd->start_node(1);
	is($etcd->get('/refused'), undef, 'after the write of the manual, a restart does not execute the refused one');
	$etcd->stop;
}

# ---------------------------------------------------------------------
# The database comes near to its quota: whoever looks after it is told before it is full. Members before 3.6 do not say what
# their quota is, so gdb tells the worker.

SKIP:
{
	my $says = EtcdCluster::version() !~ /^3\.[0-5]\./;
	skip 'there is no gdb, to tell the quota', 1 unless $says || grep { -x "$_/gdb" } split /:/, $ENV{PATH};
	my $etcd = coordinator(etcd => { quota => 80_000_000, name => 'filling' })->start;
	my $node = zk_server('filling', $etcd);
	my $trouble = sub { return sql($node, q{SELECT coalesce(trouble, '') FROM zk_session}) };
	ok(defined poll_until(sub { sql($node, 'SELECT coordinator_version FROM zk_session') eq EtcdCluster::version() }), 'zk_session says which version of etcd it is');
	debug_worker($node, 'set variable zkl_worker.coordinator->conn.status.quota = 80000000') unless $says;
	is($trouble->(), '', 'a small database is no trouble');
	# its file may grow by 16 MB at a time
	$etcd->put('/x', 'x' x 1_000_000) until $etcd->status(1)->{dbSize} > 60_000_000;
	ok(defined poll_until(sub { $trouble->() =~ /^etcd's database uses (?:5[7-9]|[67]\d) MB of 76 MB.*: compact and defragment it$/ }), 'one that has three quarters of its quota is') or diag $trouble->();
	like(answer($node, q{SELECT zk_lock_acquire('x')}), qr/^\d+$/, 'while locks can be had');
	$etcd->compact;
	$etcd->defrag(1);
	ok(defined poll_until(sub { $trouble->() eq '' }), 'compacted, and defragmented: the trouble is over');
	$node->stop('immediate');
	$etcd->stop;
}

# ---------------------------------------------------------------------
# History is compacted to the newest revision while somebody holds and, at another server, somebody
# waits, and their watches begin anew after that.

{
	my $etcd = coordinator(proxy => 1, etcd => { name => 'compacted' })->start;
	my $node = zk_server('compacted', $etcd);
	my $holding = zk_server('holding', $etcd);
	my $holder = ZkTest::Session->new($holding);
	my $token = $holder->query(q{SELECT zk_lock_acquire('x')});
	my $waiter = ZkTest::Session->new($node);
	$waiter->send(q{SELECT zk_lock_acquire('x')});
	poll_until(sub { contenders($etcd, 'x') == 2 }) // die 'no waiter';
	foreach my $round (1 .. 3)
	{
		$etcd->put('/others', $_) foreach 1 .. 20;
		$etcd->compact;
		$etcd->defrag(1);
		$etcd->proxy(1, 'cut');
		wait_for_lease($_) foreach $node, $holding;
		is(contenders($etcd, 'x'), 2, "compaction, round $round: each has one key");
		is($holder->query(q{SELECT zk_fencing_token('x')}), $token, 'the lock is kept');
		ok(!$waiter->answered, 'and waited for');
	}
	# The holder is somebody else, whose deletion only a watch can tell.
	$holder->query(q{SELECT zk_lock_release('x')});
	like($waiter->wait // '', qr/^\d+$/, 'then it goes on');
	$waiter->query(q{SELECT zk_lock_release('x')});
	my $foreign = hold_lock($etcd, 'x', 'somebody');
	$waiter->send(q{SELECT zk_lock_acquire('x')});
	poll_until(sub { $etcd->ls(lock_directory('x')) == 2 }) // die 'no waiter';
	$etcd->proxy(1, 'cut');
	$etcd->put('/others', $_) foreach 1 .. 20;
	$etcd->compact;
	$foreign->release;
	$etcd->put('/others', $_) foreach 1 .. 20;
	$etcd->compact;
	like($waiter->wait // '', qr/^\d+$/, 'a deletion that was compacted before the watch was there again is not missed');
	$_->quit foreach $holder, $waiter;
	$_->stop('immediate') foreach $node, $holding;
	$etcd->stop;
}

# ---------------------------------------------------------------------
# Restored from a snapshot: revisions go back, and tokens with them, unless they are raised.

foreach my $flags ([], [ '--bump-revision', 1_000_000_000, '--mark-compacted' ])
{
	my $what = @$flags ? 'restored with --bump-revision' : 'restored';
  SKIP:
	{
		skip "$what: etcdctl " . EtcdCluster::version() . ' has no --bump-revision', 1
		  if @$flags && qx(ETCDCTL_API=3 etcdctl snapshot restore --help 2>&1) !~ /--bump-revision/ && EtcdCluster::version() =~ /^3\.[0-5]\./;
		my $etcd = coordinator(nodes => 3, etcd => { name => @$flags ? 'bumped' : 'restored' })->start;
		my $node = zk_server(@$flags ? 'bumped' : 'restored', $etcd);
		$node->safe_psql('postgres', <<'END');
CREATE TABLE ledger (entry text);
CREATE TRIGGER guard BEFORE INSERT ON ledger FOR EACH STATEMENT EXECUTE FUNCTION zk_fence_guard('ledger');
END
		# what PROCEDURE does: take the lock, show its token to the table, write
		my $write = q{DO $$ BEGIN PERFORM zk_lock_acquire('ledger'); PERFORM zk_fence_check('ledger', zk_fencing_token('ledger')); INSERT INTO ledger VALUES ('x'); PERFORM zk_lock_release('ledger'); END $$};
		my $holder = ZkTest::Session->new($node);
		$holder->query(q{SELECT zk_lock_acquire('before')});
		# one who waits looks at his queue as soon as he can, maybe before the session is looked at
		my $waiter = ZkTest::Session->new($node);
		$waiter->send(q{SELECT zk_lock_acquire('before')});
		poll_until(sub { contenders($etcd, 'before') == 2 }) // die 'no waiter';
		my $file = PostgreSQL::Test::Utils::tempdir_short() . '/snapshot';
		$etcd->save($file);
		$etcd->put('/others', $_) foreach 1 .. 50;
		is($node->psql('postgres', $write, on_error_die => 0), 0, "$what: a write under a lock");
		$holder->query(q{SELECT zk_lock_acquire('after')});
		my $mark = sql($node, q{SELECT max(token) FROM zk_fence});
		my $offset = -s $node->logfile;
		$etcd->restore($file, @$flags);
		wait_for_lease($node);
		like($holder->query(qq{SELECT zk_lock_is_held('$_')}) // '', qr/^(?:f|.*ZK001)/s, "$what: the lock of $_ the snapshot is lost") foreach qw(before after);
		$holder->query('SELECT zk_lock_release_all()');
		like($waiter->wait // '', qr/^\d+$/, "$what: who waits gets his turn");
		$waiter->query('SELECT zk_lock_release_all()');
		ok(defined poll_until(sub { contenders($etcd, 'before') == 0 }), "$what: no key of before is left");
		like(slurp_file($node->logfile, $offset), qr/ended, 2 held locks are lost/, "$what: and the log says so");
		my $answer = answer($node, $write);
		if (@$flags)
		{
			is($answer, '', "$what: tokens are above the marks, and writes go on");
			cmp_ok(sql($node, q{SELECT max(token) FROM zk_fence}), '>', $mark, "$what: the mark has risen");
		}
		else
		{
			like($answer, qr/ZK002.*$mark/s, "$what: a token below the mark is refused, and the mark is named");
			is(sql($node, q{SELECT max(token) FROM zk_fence}), $mark, "$what: the mark stays");
		}
		$node->stop('immediate');
		$etcd->stop;
	}
}
done_testing();
