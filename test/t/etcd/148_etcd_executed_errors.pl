# etcd can execute a write and then answer with an error. The write must leave no key that nobody owns, and
# a tick that was recorded must go to its claimant. The proxy replaces the answers of a real etcd.

use strict;
use warnings;

use Test::More;
use ZkTest;

etcd_only('errors after a write was executed, such as NOSPACE');

my $etcd = coordinator(proxy => 1)->start;
my $node = zk_server('a', $etcd, conf => 'zklock.session_timeout = 8s');
my $session = ZkTest::Session->new($node);

sub errors_injected { return ($etcd->proxy(1, 'status') =~ /fired=(\d+)/)[0]; }

# Run the query while the next write that stores a value is executed and answered with this error.
sub query_with_error
{
	my ($error, $query) = @_;
	my $before = errors_injected();
	$etcd->proxy(1, 'fail_reply', 'create', $error);
	my $answer = $session->query($query);
	is(errors_injected(), $before + 1, "$error was injected into: $query");
	return $answer;
}

foreach my $request (
	[ exclusive => q{zk_lock_acquire('exclusive')} ],
	[ read => q{zk_lock_acquire('read', 'read')} ],
	[ 'permits/leases' => q{zk_semaphore_acquire('permits', 2)} ])
{
	my ($lock, $call) = @$request;
	like(query_with_error('nospace', "SELECT $call"), qr/ZK003: .*database space exceeded/s, "$lock: the request fails");
	ok(defined nodes_become($etcd, $lock, 0), "$lock: its key is deleted");
}
unlike(log_since($node, 0), qr/orphaned/, 'the requests deleted their keys themselves, without the sweep');

my $token = query_with_error('timeout', q{SELECT zk_lock_acquire('timeout')});
my @keys = $etcd->range(lock_directory('timeout') . '/');
is_deeply([ map { "$_->{create_revision}" } @keys ], [$token], 'after a timeout the request holds the lock by one key');
unlike(log_since($node, 0), qr/orphaned/, 'it adopted the key that it had created');

# The lock is held already, so the next write is the tick's.
$session->query(q{SELECT zk_lock_acquire('job')});
like(query_with_error('nospace', q{SELECT zk_tick_claim('job', '2020-01-01 00:00Z', true)}),
	qr/^\d+$/, 'a claim that was recorded returns its token');
is(query_with_error('nospace', q{SELECT zk_tick_done('job')}), 't', 'zk_tick_done returns true when it was recorded');
is(query_with_error('nospace', q{SELECT zk_tick_reset('job', '2020-02-01 00:00Z')}), '', 'a reset that was recorded succeeds');

# An error that denies the execution leaves an orphan, which the sweep finds.
like(query_with_error('denied', q{SELECT zk_lock_acquire('denied')}), qr/ERROR:  42501/, 'a request that is denied fails');
ok(defined nodes_become($etcd, 'denied', 0), 'its key is deleted nevertheless');

# A real alarm: the write is not executed.
$etcd->v3_ok('maintenance/alarm', { action => 'ACTIVATE', alarm => 'NOSPACE', memberID => $etcd->status(1)->{header}{member_id} });
like($session->query(q{SELECT zk_tick_claim('job', '2020-03-01 00:00Z')}),
	qr/ZK003: .*database space exceeded/s, 'a claim that was not recorded fails');
is($session->query(q{SELECT zk_tick_last('job') = '2020-02-01 00:00Z'}), 't', 'and its tick is still free');

$session->quit;
$node->stop;
done_testing();
