# The guard and a backend's holds in rare situations: a request during a lapse, covered holds, deferred
# guards and notifications in savepoints. As in 922, the timer is off and the test sets the lease.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkSharedState qw(start_server steps);
use ZkTest;

my $node = start_server(coordinator(tick => 2000)->start);
sql($node, <<'END');
CREATE TABLE work (what text);
CREATE FUNCTION lapse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF set_lease(-1) THEN NULL; END IF; RETURN NULL; END $$;
CREATE TABLE deferred (lapses boolean);
CREATE CONSTRAINT TRIGGER first AFTER INSERT ON deferred INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.lapses) EXECUTE FUNCTION lapse();
CREATE CONSTRAINT TRIGGER guard AFTER INSERT ON deferred INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('x')
END

my $lost = 'ERROR ZK001';
my $write = q{INSERT INTO work VALUES ('written')};
my ($acquire, $release, $held) = map { "SELECT zk_lock_$_('x')" } qw(acquire release is_held);
my $lapse = 'other: SELECT set_lease(-1)';

sub check
{
	my ($name, $steps, $expected) = @_;
	return steps($name, [ 'SELECT ignore_timer()', @$steps ], $expected);
}

# A request for a lock that the backend holds waits until the lease is current.
my $briefly = q{SELECT zk_lock_acquire('x', timeout => '20 ms')};
my @waiting = ($lapse, "send: $acquire", 'until: Extension');
check('a request for a lapsed lock times out', [ $lapse, $briefly ], 'ERROR ZK003');
check('and adds no hold', [ $lapse, "fails: $briefly", 'resume:', 'SELECT zk_lock_release_all()' ], 1);
check('it fails if the lock is lost meanwhile', [ @waiting, q{other: SELECT mark_lost('x')}, 'answer:' ], $lost);

# The lock is lost and acquired anew, so that the new hold covers the lost one.
my @covered = ('resume:', q{other: SELECT zk_lock_break('x')}, $acquire);
check('a statement that fails during a reported lapse keeps the report of an earlier loss',
	[ @covered, 'stop:', $lapse, $held, "fails: $write", 'resume:', $release, $acquire, $release, $write ], 'ok');
check('a covered loss returns in a later transaction of the statement', [ @covered, <<'END' ], $lost);
DO $$ DECLARE result boolean; BEGIN
	result := zk_lock_release('x');
	COMMIT;
	result := zk_lock_is_held('y');
	ROLLBACK;
	RAISE NOTICE '%', (SELECT 'it goes on');
END $$
END
check('a helper that has only read can commit right after its release', [ @covered, 'BEGIN; SELECT 1', $release, 'COMMIT' ], 'ok');
check("after an earlier COMMIT, a helper's release brings back the loss",
	[ @covered, 'BEGIN; COMMIT', "BEGIN; $write", $release, 'SELECT 1' ], $lost);
check('DISCARD SEQUENCES does not count as a commit', [ @covered, "BEGIN; $write; DISCARD SEQUENCES", $release, 'SELECT 1' ], $lost);
my $claim = q{patiently: SELECT zk_tick_claim('NAME', '2020-01-01Z', retry => true) > 0};
check('a covered hold does not keep the claim of an earlier hold',
	[ 'resume:', $release, $claim =~ s/NAME/x/r, $release, $acquire, @covered, $claim =~ s/NAME/y/r, q{SELECT zk_tick_done('x')} ],
	'f');

# A deferred guard uses a lock that was released after the write.
my $fire = 'SET CONSTRAINTS ALL IMMEDIATE';
check('a deferred guard accepts a released lock', [ 'BEGIN; INSERT INTO deferred VALUES (false)', $release, $fire ], 'ok');
check('but not after a lapse', [ 'BEGIN; INSERT INTO deferred VALUES (true)', $release, $fire ], $lost);

# The notifications of each savepoint need about 0.25 s of the lease. 0.4 s are left beyond the margin.
my $notify = q{SAVEPOINT s; SELECT count(pg_notify('c', gen_random_uuid() || repeat('x', 7000))) FROM generate_series(1, 3500); RELEASE s};
check('the notifications of all savepoints add to the margin',
	[ q{SET zklock.commit_margin = '10s'}, "BEGIN; $write", $notify, $notify, 'SELECT set_lease_at_commit(10400)', 'COMMIT' ],
	"another library commits, $lost");

# A backend gets no lock without its timer.
my $session = ZkTest::Session->new($node);
my $count = q{SELECT count(*) FROM zk_locks WHERE name = 'timed'};
my $request = q{SELECT zk_lock_acquire('timed') > 0};
sub limit_signals
{
	my ($limit) = @_;
	return system('prlimit', '--pid', $session->backend, "--sigpending=$limit:") == 0 || die 'prlimit failed';
}

# There are fewer signals than attempts, so a failed attempt must return its signal.
my ($usual) = slurp_file('/proc/' . $session->backend . '/limits') =~ /^Max pending signals +(\w+)/m;
limit_signals(0);
is(scalar(grep { $session->query($request) =~ /ERROR:  53000: zklock could not create a timer/ } 1 .. 40), 40,
	'without a timer, each request fails');
is(sql($node, $count), 0, 'and leaves no entry');
limit_signals($usual);
is($session->query($request), 't', 'the backend gets the lock when it can create a timer');
$session->quit;

$session = ZkTest::Session->new($node);
like($session->query("SELECT ignore_timer(); $request"), qr/ERROR:  53000: zklock could not find an unused signal/,
	'a request fails if other code uses all signals');
answer_becomes($node, $count, 0, 'and leaves no entry');
$session->quit;

$node->stop;
done_testing();
