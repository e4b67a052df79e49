# zk_cluster_locks and zk_cluster_jobs, read by a member of pg_monitor on another server.

use strict;
use warnings;

use List::Util qw(min);
use Test::More;
use ZkTest;
use ZkWire;

my $zk = coordinator(tick => 2000, proxy => 1)->start;
my $node_a = zk_server('a', $zk, hosts => $zk->direct_hosts(1), conf => "zklock.session_timeout = 30s\nmax_connections = 150");
my $node_b = zk_server('b', $zk, conf => 'zklock.session_timeout = 30s');
sql($node_b, 'CREATE ROLE monitor LOGIN IN ROLE pg_monitor');
my $monitor = ZkTest::Session->new($node_b, user => 'monitor');
my $holder = ZkTest::Session->new($node_a, name => 'nightly');

sub names
{
	my ($call) = @_;
	return $monitor->query(qq{SELECT string_agg(name, ' ' ORDER BY name COLLATE "C") FROM $call});
}

sub counts
{
	my ($call) = @_;
	return $monitor->query("SELECT count(*), count(DISTINCT name) FROM $call");
}

answer_becomes($monitor, 'SELECT count(*) FROM zk_cluster_locks()', 0, 'no locks at first');
is(counts('zk_cluster_jobs()'), '0|0', 'no jobs at first');

# Holders and waiters
my $token = $holder->query(q{SELECT zk_lock_acquire('bill')});
$holder->query(q{SELECT zk_lock_acquire('rw', 'read'), zk_semaphore_acquire('pool', 2), zk_semaphore_acquire('pool', 2)});
my @others = map { ZkTest::Session->new($node_b) } 1 .. 6;
$others[0]->query(q{SELECT zk_lock_acquire('rw', 'read')});
$others[1]->send(q{SELECT zk_lock_acquire('rw', 'write')});
$others[$_]->send(q{SELECT zk_lock_acquire('bill')}) foreach 2, 3;
$others[$_]->send(q{SELECT zk_semaphore_acquire('pool', 2)}) foreach 4, 5;
answer_becomes($monitor, 'SELECT name, mode, server, waiters FROM zk_cluster_locks() ORDER BY 1, 3',
	"bill|exclusive|a|2\npool/leases|lease|a|2\npool/leases|lease|a|2\nrw|read|a|1\nrw|read|b|1", 'a row for each holder, with the number of waiters');
is($monitor->query(q{SELECT pid, database, username, application, token, age BETWEEN '0' AND '5 min',
	asked_at + age BETWEEN now() AND clock_timestamp() FROM zk_cluster_locks('bill')}),
	join('|', $holder->backend, 'postgres', sql($node_a, 'SELECT current_user'), 'nightly', $token, 't', 't'), 'the columns of a holder');
like(counts(q{zk_cluster_locks('rw', 1)}), qr/truncated after 1 row\n.*^1\|1\z/ms, 'the limit counts holders');
$_->kill_client foreach @others;
$holder->query('SELECT zk_lock_release_all()');
answer_becomes($monitor, 'SELECT count(*) FROM zk_cluster_locks()', 0, 'released locks are not listed');

$holder->query(q{SELECT count(zk_semaphore_acquire('wide', 200)) FROM generate_series(1, 130)});
like(counts(q{zk_cluster_locks('wide')}), qr/NOTICE:  00000: only the first 128 holders of semaphore "wide".*^128\|1\z/ms, 'more holders than one read returns');
$holder->query('SELECT zk_lock_release_all()');
answer_becomes($monitor, 'SELECT count(*) FROM zk_cluster_locks()', 0, 'released leases are not listed');

my @readers = map { ZkWire->new($node_a) } 1 .. 130;
$_->query(q{SELECT zk_lock_acquire('shared', 'read')}) foreach @readers;
like($monitor->query(q{SELECT count(*), count(waiters) FROM zk_cluster_locks('shared')}),
	qr/NOTICE:  00000: only the first 128 holders of lock "shared".*^128\|0\z/ms, 'behind more readers than that, the waiters are unknown');
$_->close foreach @readers;
answer_becomes($monitor, 'SELECT count(*) FROM zk_cluster_locks()', 0, 'their locks end with their connections');

# On ZooKeeper the other client needs the directory.
$zk->create(lock_directory('foreign')) unless on_etcd();
my $foreign = hold_lock($zk, 'foreign', '192.0.2.1');
is($monitor->query('SELECT name, server, pid IS NULL, waiters FROM zk_cluster_locks()'), 'foreign|192.0.2.1|t|0', 'a lock of another client');
$foreign->release;

# Prefixes. The same names serve as locks and as jobs.
my $deep = join '/', ('d') x 128;
my @names = sort 'a', 'a b', 'a%', 'a%2Fb', 'a-b', 'a/-', 'a/b', 'a/b/c', 'a/bc', 'ab', 'leases', 'x/y/z', '%' x 255, $deep;
$holder->query(join '', map { "SELECT zk_tick_claim('$_', '2020-01-01 00:00+00');" } @names);
foreach my $function (qw(zk_cluster_locks zk_cluster_jobs))
{
	foreach my $prefix ('', 'a', 'a%', 'a_', 'a/', 'a/b', 'a/b/', 'a/b/c/', 'a/leases', 'x', 'x/y', 'none/', '%' x 255, $deep)
	{
		is(names("$function('$prefix')"), join(' ', grep { index($_, $prefix) == 0 } @names), "$function: prefix \"" . substr($prefix, 0, 10) . '"');
	}
	like(names("$function($_)"), qr/22004/, "$function($_)") foreach 'NULL', q{'', NULL};
	like(names("$function($_)"), qr/22023/, "$function($_)")
	  foreach q{'', 0}, q{'', -1}, q{'/zklock'}, q{'../'}, q{'.zklock/'}, q{'a//'}, q{E'a\n'}, q{repeat('x', 256)};
}
$holder->query('SELECT zk_lock_release_all()');

# Jobs
$holder->query(q{SELECT zk_tick_claim('mail', '2020-01-01 00:00+00', retry => true); SELECT zk_tick_done('mail');
	SELECT zk_tick_claim('mail', '2020-01-02 00:00+00', retry => true); SELECT zk_lock_release('mail')});
$monitor->query(q{SET TimeZone = 'UTC'; SET DateStyle = ISO});
is($monitor->query(q{SELECT last_tick, unfinished_tick, server, pid FROM zk_cluster_jobs('mail')}),
	'2020-01-01 00:00:00+00|2020-01-02 00:00:00+00|a|' . $holder->backend, 'an unfinished claim');
is($monitor->query(q{SELECT last_tick, unfinished_tick FROM zk_cluster_jobs('ab')}), '2020-01-01 00:00:00+00|', 'a finished tick');
$holder->query(q{SELECT zk_tick_reset('mail')});
is(names(q{zk_cluster_jobs('mail')}), '', 'a job that was reset is not listed');
$zk->create(ROOT . '/.zklock/ticks/mangled', '{"over":');
$zk->create(ROOT . '/.zklock/ticks/m%zz', '');
like($monitor->query(q{SELECT name, last_tick FROM zk_cluster_jobs('m')}), qr/WARNING:  55000: the tick record of job "mangled".*\nmangled\|\z/s,
	'a damaged record is listed with a warning, and a key that is no name is skipped');

# Many pages, and the limit. 128 names fill two pages exactly.
$holder->query(q{SELECT count(zk_tick_claim('many/' || CASE WHEN i <= 128 THEN 'flat/' ELSE i % 70 || '/' END || i, '2020-01-01'))
	FROM generate_series(1, 400) i});
foreach my $function (qw(zk_cluster_locks zk_cluster_jobs))
{
	is(counts("$function('many/')"), '400|400', "$function: each name once");
	is(counts("$function('many/flat/')"), '128|128', "$function: full pages");
	is(counts("$function('many/', 400)"), '400|400', "$function: no notice for a list that fits");
	is(counts("$function('many/', 2147483647)"), '400|400', "$function: the highest limit");
	like(counts("$function('many/', $_)"), qr/NOTICE:  00000: the list was truncated after $_ rows.*^$_\|$_\z/ms, "$function: cut after $_")
	  foreach 64, 399;
}

sub requests_for
{
	my ($call) = @_;
	my $before = $monitor->query('SELECT requests FROM zk_session');
	counts($call);
	return $monitor->query('SELECT requests FROM zk_session') - $before;
}
cmp_ok(requests_for(q{zk_cluster_locks('many/flat/', 1)}), '<', 100, 'a short list reads one page');

# A directory is read once for all its pages. Heartbeats count too, so the lowest figure is used.
# ZooKeeper needs a request for each record, and etcd one for each page.
my $needed = on_etcd() ? 7 : 1 + 400;
cmp_ok(min(map { requests_for(q{zk_cluster_jobs('many/')}) } 1 .. 5), '<=', $needed + 1, 'seven pages take no repeated request');

# A listing that was cut short leaves nothing that hides a later name.
counts(q{zk_cluster_jobs('many/', 1)});
$holder->query(q{SELECT zk_tick_claim('many/zzz', '2020-01-01')});
is(counts(q{zk_cluster_jobs('many/')}), '401|401', 'a new name is on the last page');
$holder->query(q{SELECT zk_lock_release('many/zzz'); SELECT zk_tick_reset('many/zzz')});

# Concurrent listings of one directory are at different pages.
my @listers = map { ZkTest::Session->new($node_b, user => 'monitor') } 1 .. 3;
$_->send(q{SELECT string_agg(DISTINCT (SELECT count(DISTINCT name) || '/' || count(*) FROM zk_cluster_jobs('many/', 1000 + i)), ' ')
	FROM generate_series(1, 5) i}) foreach @listers;
is($_->wait, '400/400', 'a concurrent listing has each name once') foreach @listers;
$_->quit foreach @listers;

# With a slow network the requests of one page are in flight together, and no more.
$zk->proxy(1, 'delay', 100);
$monitor->send(q{SELECT count(*) FROM zk_cluster_jobs('many/')});
my $observer = ZkTest::Session->new($node_b);
my $most = 0;
poll_until(
	sub {
		my $now = $observer->query('SELECT requests_in_flight FROM zk_session');
		$most = $now if $now > $most;
		return $monitor->answered;
	}, 60);
is($monitor->wait, 400, 'a slow listing is complete');
ok($most >= 1 && $most <= 64 + 5, "at most one page and the session's own requests are in flight ($most)");
$zk->proxy(1, 'delay', 0);

$zk->proxy(1, 'lose_reply', on_etcd() ? 'read' : 12);
my $after_loss;
poll_until(sub { ($after_loss = counts(q{zk_cluster_locks('many/')})) !~ /ZK003/ });
is($after_loss, '400|400', 'a lost reply gives an error or the whole list');
like($zk->proxy(1, 'status'), qr/fired=1/, 'the reply was lost');

if (on_etcd())
{
	# Each kind fills more than a page, so each becomes the cursor.
	foreach my $junk ('j', "j\0", 'j' x 900, "j\xff" x 450, "\xff" x 900)
	{
		$zk->txn([], [ map { EtcdCli::put_op(ROOT . "/$junk$_", '') } 1 .. 70 ]);
	}
	$zk->put(ROOT . "/long//$_", '') foreach 1 .. 200;
	is(counts('zk_cluster_locks()'), '401|401', 'keys of other programs are skipped');
	is($monitor->query(q{SELECT waiters FROM zk_cluster_locks('long')}), 199, 'a queue that is longer than a page');

	$zk->put(ROOT . "/.zklock/ticks/large$_", 'x' x 1_000_000) foreach 1 .. 6;
	like(counts(q{zk_cluster_jobs('large')}), qr/^6\|6\z/m, 'values that are too large for one reply');
}
else
{
	$zk->zkcli_sh('setAcl', $_, 'world:anyone:cda') foreach lock_directory('many/flat/1'), ROOT . '/.zklock/ticks/many%2Fflat%2F1';
	like(counts("zk_cluster_$_('many/')"), qr{WARNING:  42501: ZooKeeper denies access to "many/flat/1".*^399\|399\z}ms,
		"$_: an ACL hides one name, with a warning")
	  foreach qw(locks jobs);
	like($observer->query("SELECT $_('many/flat/1')"), qr{ERROR:  42501: ZooKeeper rejected a request to list the queue of lock "many/flat/1"},
		"$_: an ACL hides the queue")
	  foreach qw(zk_lock_queue zk_lock_break);

	# The contender is another client's, because a zklock server gives up a node that it may not read.
	$zk->create(lock_directory('many/other'));
	my $hidden = hold_lock($zk, 'many/other', '192.0.2.1');
	like(counts(q{zk_cluster_locks('many/')}), qr/^400\|400\z/m, 'a readable contender is listed');
	$zk->zkcli_sh('setAcl', $hidden->{path}, 'world:anyone:cda');
	like(counts(q{zk_cluster_locks('many/')}), qr{WARNING:  42501: ZooKeeper denies access to "many/other".*^399\|399\z}ms,
		'an ACL hides a contender, with a warning');
	$hidden->release;

	$zk->zkcli_sh('setAcl', ROOT, 'world:anyone:cda');
	like(counts('zk_cluster_locks()'), qr/ERROR:  42501: ZooKeeper rejected a request to list ""\nDETAIL: .*\nHINT: /, 'an ACL hides the root');
}

$zk->proxy(1, 'freeze');
like(names("zk_cluster_$_()"), qr/ZK003: $coordinator did not answer a query about its $_/, "$_: an error when the coordinator is silent") foreach qw(locks jobs);
$zk->proxy(1, 'pass');

$_->quit foreach $monitor, $holder, $observer;
$_->stop foreach $node_a, $node_b;
done_testing();
