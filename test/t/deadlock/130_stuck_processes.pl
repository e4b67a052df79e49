# What a server knows of its processes that hold locks and cannot go on before one of them is granted
# another one: zk_waits(), which is what deadlocks over several servers are found by. Each kind of wait of
# PostgreSQL's that can lie in between, and a process that stands still in the lock manager.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use PostgreSQL::Test::Utils;
use ZkTest;

my $zk = coordinator(tick => 500)->start;
# an index that is built waits for transactions, and autovacuum's would be others
my $node = zk_server('a', $zk, conf => "autovacuum = off");
sql($node, 'CREATE TABLE work (i int PRIMARY KEY, n int); INSERT INTO work SELECT i, 0 FROM generate_series(1, 20) i');
my $observer = ZkTest::Session->new($node);
my $owner = ZkTest::Session->new($node);
$owner->query(q{SELECT zk_lock_acquire('wanted')});

# Sessions that hold a lock each
my %name;
sub holder
{
	my ($name) = @_;
	my $session = ZkTest::Session->new($node);
	$session->query("SELECT zk_lock_acquire('lock of $name')");
	$name{ $session->backend } = $name;
	return $session;
}

# zk_waits(), with names for processes and without what is numbered anew each time
sub waits
{
	my $rows = $observer->query('SELECT pid, blocked_by, waits_for FROM zk_waits() ORDER BY blocked_by IS NULL, pid');
	$rows =~ s/^(\d+)\|(\d*)/($name{$1} || 'somebody') . ' > ' . ($2 && ($name{$2} || 'somebody'))/gem;
	$rows =~ s{\d+/\d+}{N}g;
	$rows =~ s/(?<=transaction |database |relation |tuple )\(?\d+(?:,\d+\))?/N/g;
	return join "\n", sort split /\n/, $rows;
}

sub waits_become
{
	my ($expected, $what) = @_;
	my $waits;
	poll_until(sub { $waits = waits(); $waits eq $expected });
	return is($waits, $expected, $what);
}

# A wait for the lock "wanted", in a transaction that has something
sub wait_with
{
	my ($session, $sql) = @_;
	$session->query($sql);
	$session->send(q{SELECT zk_lock_acquire('wanted')});
	poll_until(sub { $observer->query(q{SELECT count(*) FROM zk_locks WHERE ahead = 1 AND pid = } . $session->backend) eq '1' }) // die 'does not wait';
	return;
}

sub end_of
{
	my (@sessions) = @_;
	$_->kill_client foreach @sessions;
	my $pids = join ',', map { $_->backend } @sessions;
	$observer->query("SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE pid IN ($pids)");
	poll_until(sub { $observer->query("SELECT count(*) FROM pg_stat_activity WHERE pid IN ($pids)") eq '0' }) // die 'still there';
	return;
}
my $wanted = 'lock "wanted" (exclusive)';

{
	my $waiter = ZkTest::Session->new($node);
	$name{ $waiter->backend } = 'w';
	is(waits(), '', 'nobody waits');
	wait_with($waiter, 'SELECT 1');
	is(waits(), '', 'whoever waits and keeps nobody up is not told of');
	end_of($waiter);
	$waiter = holder('w');
	wait_with($waiter, 'SELECT 1');
	is(waits(), "w > |$wanted", 'a process that holds a lock waits for another one');
	end_of($waiter);
}

# Through whatever PostgreSQL lets processes wait for
my @ways = (
	[ 'a row', 'BEGIN; UPDATE work SET n = 1 WHERE i = 1', 'UPDATE work SET n = 2 WHERE i = 1', 'ShareLock on transaction N' ],
	[ 'a table', 'BEGIN; LOCK TABLE work IN SHARE MODE', 'UPDATE work SET n = 2 WHERE i = 1', 'RowExclusiveLock on relation N of database N' ],
	[ 'an advisory lock', 'SELECT pg_advisory_lock(42)', 'SELECT pg_advisory_lock(42)', 'ExclusiveLock on advisory lock [N]' ],
	[ 'an index that is built', 'BEGIN; SELECT 1 FROM work', 'CREATE INDEX CONCURRENTLY built ON work (n)', 'ShareLock on virtual transaction N' ],
	[ 'a safe snapshot', 'BEGIN ISOLATION LEVEL SERIALIZABLE; UPDATE work SET n = 1 WHERE i = 1', 'BEGIN ISOLATION LEVEL SERIALIZABLE, READ ONLY, DEFERRABLE; SELECT 1 FROM work', 'a safe snapshot' ]);
foreach my $way (@ways)
{
	my ($what, $has, $waits, $as) = @$way;
	my ($waiter, $holder) = (ZkTest::Session->new($node), holder('h'));
	$name{ $waiter->backend } = 'w';
	wait_with($waiter, $has);
	$holder->send($waits);
	poll_until(sub { waits() ne '' });
	(my $got = waits()) =~ s/advisory lock \[[\d,]+\]/advisory lock [N]/;
	is($got, "h > w|$as\nw > |$wanted", "through $what");
	end_of($waiter, $holder);
}
sql($node, 'DROP INDEX IF EXISTS built');

# A row that many want: all of them are stuck, in a queue of several locks
{
	my $waiter = ZkTest::Session->new($node);
	$name{ $waiter->backend } = 'w';
	wait_with($waiter, 'BEGIN; UPDATE work SET n = 1 WHERE i = 1');
	my @holders = map { holder("h$_") } 1 .. 15;
	$_->send('UPDATE work SET n = 2 WHERE i = 1') foreach @holders;
	my $stuck = sub { $observer->query('SELECT count(DISTINCT pid) FROM zk_waits()') };
	poll_until(sub { $stuck->() == 16 });
	is($stuck->(), 16, 'no matter how many are stuck behind one, all are told of');
	end_of($waiter, @holders);
}
is(waits(), '', 'nothing is left');

# A process stands still in the lock manager: one who looks waits for nobody, and keeps nobody.
{
	my $library = shared_library('lockmanager');
	my $file = PostgreSQL::Test::Utils::tempdir('stand') . '/still';
	sql($node, "CREATE FUNCTION stand_in_lock_manager(int, text) RETURNS void LANGUAGE C AS '$library'");
	my $still = ZkTest::Session->new($node);
	$observer->query(q{SELECT count(*) FROM zk_waits()});
	$still->send("SELECT stand_in_lock_manager(0, '$file')");
	poll_until(sub { -e $file }) // die 'does not stand there';
	$observer->send('SELECT count(*) FROM zk_waits()');
	my $answer = $observer->wait;
	unlink $file;
	like($answer // 'none', qr/ERROR:  55P03: could not read the lock table within 2000 ms/, 'it says that it cannot look');
	is($still->wait, '', 'it goes on');
	is(waits(), '', 'and one can look again');
}

done_testing();
