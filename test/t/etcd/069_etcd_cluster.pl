# The tests' own etcd: members that are started, stopped, frozen, cut off and restored, what is looked
# at and changed over the JSON gateway, and the proxy between them. zklock has no part in this.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use File::Temp qw(tempdir);
use EtcdCluster;
use IO::Select;
use IPC::Run ();
use POSIX ();
use ZkProcess qw(poll process_state);
use ZkTest qw(etcd_only);

etcd_only("the tests' own etcd");

my $etcd = EtcdCluster->new(nodes => 3, proxy => 1, quorum_proxy => 1, fsync => 1)->start;
my @pids = map { $etcd->pid($_) } $etcd->all;
like($etcd->hosts, qr{^etcd://127\.0\.0\.1:\d{5}(?:,127\.0\.0\.1:\d{5}){2}$}, 'hosts');
note 'etcd ' . EtcdCluster::version();

# Keys, leases, transactions
{
	my $revision = $etcd->put('/zklock/job//one', 'first');
	is($etcd->revision, $revision, 'revision');
	$etcd->put('/zklock/job//two', "bytes \xff\0");
	$etcd->put('/zklock/jobs//three', '');
	is_deeply([ $etcd->ls('/zklock/job/') ], [ 'one', 'two' ], 'ls: one lock');
	is_deeply([ $etcd->ls('/zklock') ], [ 'job', 'jobs' ], 'ls: all locks');
	is($etcd->get('/zklock/job//two'), "bytes \xff\0", 'get');
	is($etcd->get('/zklock/job//none'), undef, 'get: not there');
	is($etcd->stat('/zklock/job//one')->{czxid}, $revision, 'stat');
	ok($etcd->delete('/zklock/job//one') && !$etcd->delete('/zklock/job//one'), 'delete');

	my $answer = $etcd->txn([ EtcdCli::created('/zklock/a', 0) ],
		[ EtcdCli::put_op('/zklock/a', 'x'), EtcdCli::get_op('/zklock/job//two') ]);
	ok($answer->{succeeded}, 'txn');
	ok(!$etcd->txn([ EtcdCli::created('/zklock/a', 0) ], [ EtcdCli::put_op('/zklock/a', 'y') ])->{succeeded}, 'txn: refused');
	ok(!eval { $etcd->create('/zklock/a'); 1 }, 'create: it is there');

	my $foreign = $etcd->hold('/zklock/job//LEASE', 'somebody');
	my $lease = $foreign->{lease};
	is($foreign->{path}, "/zklock/job//$foreign->{session}", 'hold: named after its lease');
	is($etcd->stat($foreign->{path})->{ephemeralOwner}, $foreign->{session}, 'hold: on its lease');
	$etcd->set($foreign->{path}, 'changed');
	is($etcd->stat($foreign->{path})->{ephemeralOwner}, $foreign->{session}, 'set: still on its lease');
	is(scalar($etcd->leases), 1, 'leases');
	ok($etcd->keep_alive($lease), 'keep_alive');
	ok($etcd->close_session($foreign->{session}) && !$etcd->close_session($foreign->{session}), 'close_session');
	is($etcd->get($foreign->{path}), undef, 'close_session: the key is gone');
	ok(!$foreign->release, 'release: it was lost');
	ok(!$etcd->keep_alive($lease) && $etcd->time_to_live($lease) == -1, 'no lease any more');
	ok($etcd->hold('/zklock/job//LEASE')->release, 'release: it was held');
}

# What ZkTest makes of them: two contenders of a server, and one of somebody else.
{
	my $lease = $etcd->grant(60);
	my $incarnation = '0123456789abcdef';
	my $directory = ZkTest::lock_directory('looked/at');
	$etcd->put(ZkTest::ROOT() . "/.zklock/a-$incarnation", '', $lease);
	$etcd->put("$directory/$incarnation-7", '{"server":"a","mode":"write"}', $lease);
	$etcd->put("$directory/$incarnation-1", '{"server":"a","mode":"read"}', $lease);
	is_deeply([ ZkTest::queue($etcd, 'looked/at') ], [ "$incarnation-7", "$incarnation-1" ], 'queue');
	is_deeply([ ZkTest::queue($etcd, 'looked') ], [], 'queue: of a name above');
	is_deeply([ ZkTest::in_mode($etcd, 'looked/at', 'read') ], ["$incarnation-1"], 'in_mode');
	is(ZkTest::members($etcd, 'a'), "a-$incarnation", 'members');
	is(ZkTest::session_of($etcd, 'a'), sprintf('%x', $lease), 'session_of');
	is(ZkTest::nodes_left($etcd), 2, 'nodes_left');
	my $foreign = ZkTest::hold_lock($etcd, 'looked/at', 'x');
	is(scalar(ZkTest::contenders($etcd, 'looked/at')), 3, 'hold_lock');
	ok($foreign->release, 'hold_lock: release');
	$etcd->put("$directory/strange", '');
	ok(!eval { ZkTest::contenders($etcd, 'looked/at'); 1 }, 'contenders: one that is not ours');
	$etcd->delete("$directory/strange");
	ZkTest::lose($etcd, 'looked/at');
	is_deeply([ ZkTest::contenders($etcd, 'looked/at') ], ["$incarnation-1"], 'lose');
	ok(ZkTest::expire_session($etcd, 'a') && !ZkTest::expire_session($etcd, 'a'), 'expire_session');
	is_deeply([ ZkTest::contenders($etcd, 'looked/at') ], [], 'expire_session: nothing is left');
	is(ZkTest::members($etcd), '', 'expire_session: not even the member');
}

# Through the proxy
my $raw = sub {
	my ($node, $timeout) = @_;
	my $port = $etcd->{port}{$node}{front};
	return HTTP::Tiny->new(timeout => $timeout)->post("http://127.0.0.1:$port/v3/maintenance/status", { content => '{}' })->{success};
};
ok($raw->(1, 5), 'the proxy lets through');
$etcd->proxy(1, 'freeze');
ok(!$raw->(1, 1) && $raw->(2, 5), 'one that is frozen does not');
$etcd->proxy(1, 'pass');
ok($raw->(1, 5), 'and does again');

# What a client of gRPC asks is known to the proxy: etcdctl is one.
{
	my $front = '127.0.0.1:' . $etcd->{port}{2}{front};
	my $file = tempdir(CLEANUP => 1) . '/said';
	# Ask, and wait until that has ended or there is no more to see.
	my $ask = sub {
		my ($seen, $input, @command) = @_;
		ZkProcess::write_file("$file.input", $input);
		my $pid = fork // die "fork: $!";
		if ($pid == 0)
		{
			delete $ENV{ETCDCTL_API};    # 3 is the default, and etcdctl 3.6 warns of the variable
			open STDIN, '<', "$file.input";
			open STDOUT, '>', $file;
			open STDERR, '>&', \*STDOUT;
			exec 'etcdctl', '--endpoints', $front, @command or POSIX::_exit(127);
		}
		poll(sub { process_state($pid) =~ /^Z?$/ || $seen->() });
		kill 'KILL', $pid;
		waitpid $pid, 0;
		return ZkProcess::read_file($file);
	};
	my $wait = sub { return 0 };
	my $fired = sub { return $etcd->proxy(2, 'status') =~ /fired=(\d+)/ ? $1 : -1; };
	my $struck = sub {
		my ($verb, $kind, @ask) = @_;
		my $before = $fired->();
		$etcd->proxy(2, $verb, $kind);
		$ask->(sub { $fired->() > $before }, @ask);
		my $after = $fired->();
		$etcd->proxy(2, 'pass');
		return $after - $before;
	};
	like($ask->($wait, '', qw(put /wire/a 1)), qr/^OK/, 'etcdctl goes through the proxy');
	my $lease = sprintf '%x', $etcd->grant(60);
	my %asks = (
		create => [ '', qw(put /wire/b 1) ],
		delete => [ '', qw(del /wire/none) ],
		read => [ '', qw(get /wire/a) ],
		grant => [ '', qw(lease grant 60) ],
		heartbeat => [ '', qw(lease keep-alive --once), $lease ],
		revoke => [ '', qw(lease revoke 1234) ]);
	my %txns = (
		create => qq{create("/wire/t") = "0"\n\nput /wire/t 1\nget /wire/a\n\nget /wire/t\n\n},
		delete => qq{create("/wire/t") > "0"\n\ndel /wire/none\n\n\n},
		read => qq{create("/wire/a") > "0"\n\nget /wire/a\n\nget /wire/t\n\n});
	foreach my $kind (sort keys %asks)
	{
		is($struck->('lose_reply', $kind, @{ $asks{$kind} }), 1, "the proxy knows $kind");
		my ($other) = grep { $_ ne $kind } qw(create delete);
		is($struck->('lose_reply', $other, @{ $asks{$kind} }), 0, "and takes it for no $other");
	}
	is($struck->('lose_reply', $_, $txns{$_}, 'txn'), 1, "the proxy knows a transaction of kind $_") foreach sort keys %txns;
	is($etcd->get('/wire/b') . $etcd->get('/wire/t'), '11', 'what lost its answer is done');
	is($struck->('lose_request', 'create', '', qw(put /wire/c 1)), 1, 'a request is lost');
	is($etcd->get('/wire/c'), undef, 'and not done');

	my $watcher = open my $watch, '-|', "ETCDCTL_API=3 exec etcdctl --endpoints $front watch /wire/watched";
	my ($seen, $n) = ('', 0);
	my $see = sub {
		my ($pattern) = @_;
		return poll(
			sub {
				$etcd->put('/wire/watched', 'event ' . ++$n) if $pattern eq 'event 1';
				sysread $watch, $seen, 4096, length $seen if IO::Select->new($watch)->can_read(0.1);
				return $seen =~ /$pattern/;
			});
	};
	ok($see->('event 1'), 'an event');
	$etcd->proxy(2, 'drop_events');
	$etcd->put('/wire/watched', 'nobody sees it');
	# the member has sent it when it answers this
	$ask->($wait, '', qw(get /wire/watched));
	$etcd->proxy(2, 'pass');
	$etcd->put('/wire/watched', 'the last one');
	ok($see->('the last one') && $seen !~ /nobody/, 'events are dropped');
	kill 'KILL', $watcher;
	close $watch;
	$etcd->delete($_) foreach $etcd->lsr('/wire');
}

# Members
{
	my $leader = $etcd->leader;
	my ($next, $third) = $etcd->followers;
	is_deeply([ sort $leader, $next, $third ], [ 1, 2, 3 ], "leader $leader, followers $next, $third");
	$etcd->move_leader($next);
	is($etcd->leader, $next, 'move_leader');

	# a minority of one, with its clients
	$etcd->isolate($next);
	ok(poll(sub { ($etcd->mode($leader) // '') eq 'leader' || ($etcd->mode($third) // '') eq 'leader' }), 'isolate: the others elect one');
	ok(defined $etcd->v3('kv/put', { key => EtcdCli::b64('/lost') }, node => $next, timeout => 1)->{error}, 'isolate: no write there');
	ok(!defined $etcd->v3('kv/put', { key => EtcdCli::b64('/done') }, node => $third, timeout => 10)->{error}, 'isolate: one here');
	$etcd->rejoin($next);
	$etcd->wait_for_quorum;
	ok(!defined $etcd->v3('kv/range', { key => EtcdCli::b64('/done') }, node => $next)->{error}, 'rejoin');

	$leader = $etcd->leader;
	$etcd->freeze_node($leader);
	is(process_state($etcd->pid($leader)), 'T', 'freeze_node');
	$etcd->wait_for_quorum;
	isnt($etcd->leader, $leader, 'freeze_node: another leads');
	$etcd->thaw_node($leader);
	$etcd->wait_for_quorum;

  SKIP:
	{
		skip EtcdCluster::cannot_freeze_disk(), 3 if EtcdCluster::cannot_freeze_disk();
		my $frozen = $etcd->leader;
		$etcd->freeze_disk($frozen);
		ok(defined $etcd->v3('kv/put', { key => EtcdCli::b64('/frozen') }, node => $frozen, timeout => 2)->{error},
			'freeze_disk: nothing is written by way of this member');
		# itself it still says that it leads
		my @others = grep { $_ != $frozen } $etcd->all;
		ok(poll(sub { grep { ($etcd->mode($_) // '') eq 'leader' } @others }), 'freeze_disk: another leads');
		$etcd->thaw_disk($frozen);
		$etcd->wait_for_quorum;
		ok(!defined $etcd->v3('kv/put', { key => EtcdCli::b64('/thawed') }, node => $frozen, timeout => 10)->{error}, 'thaw_disk: it does again');
		$etcd->delete($_) foreach '/frozen', '/thawed';
	}

	my ($follower) = $etcd->followers;
	$etcd->kill_node($follower);
	$etcd->put('/zklock/meanwhile', '');
	$etcd->start_node($follower);
	$etcd->wait_for_quorum;
	is(scalar($etcd->lsr('/zklock')), 4, 'start_node: nothing is lost');

	$etcd->kill_node($follower);
	$etcd->empty_node($follower);
	$etcd->start_node($follower);
	$etcd->wait_for_quorum;
	ok($etcd->status($follower)->{dbSize}, 'empty_node: a new member');
}

# What an administrator does
{
	my $file = tempdir(CLEANUP => 1) . '/snapshot';
	my $saved = $etcd->revision;
	$etcd->save($file);
	$etcd->put('/zklock/later', '') foreach 1 .. 3;
	$etcd->restore($file);
	is($etcd->get('/zklock/later'), undef, 'restore: what came later is not there');
	is(scalar($etcd->lsr('/zklock')), 4, 'restore: the rest is');
	cmp_ok($etcd->revision, '<=', $saved, 'restore: the revision has gone back');

	$etcd->put('/zklock/a', $_) foreach 1 .. 5;
	$etcd->compact;
	like($etcd->v3('kv/range', { key => EtcdCli::b64('/zklock/a'), revision => '2' })->{error}, qr/compacted/, 'compact');
	$etcd->defrag(1);

	$etcd->enable_auth('secret');
	ok($etcd->get('/zklock/a'), 'enable_auth: root goes on');
	$etcd->add_user('zk', 'password', '/zklock/');
	is($etcd->v3('auth/authenticate', { name => 'zk', password => 'wrong' })->{code} // 0, 3, 'a wrong password');
	ok($etcd->v3_ok('auth/authenticate', { name => 'zk', password => 'password' })->{token}, 'the right one');
	$etcd->disable_auth;
}
$etcd->stop;
is_deeply([ grep { process_state($_) !~ /^Z?$/ } @pids ], [], 'stop: nothing runs');

# One member, whose database is full
{
	my $one = EtcdCluster->new(quota => 4_000_000, name => 'full')->start;
	is($one->leader, 1, 'a single member');
	my $error;
	poll(sub { $error = $one->v3('kv/put', { key => EtcdCli::b64('/x'), value => EtcdCli::b64('x' x 500_000) })->{error} });
	like($error, qr/database space exceeded/, 'quota');
	is_deeply([ $one->alarms ], ['NOSPACE'], 'alarms');
	$one->compact;
	$one->defrag(1);
	$one->disarm;
	is_deeply([ $one->alarms ], [], 'disarm');
	ok($one->put('/x', ''), 'and there is space');
}

SKIP:
{
	skip 'openssl is not installed', 3 if system('openssl version >/dev/null 2>&1');
	my $tls = EtcdCluster->new(tls => 'client', name => 'tls')->start;
	like($tls->hosts, qr{^etcds://}, 'TLS: hosts');

	# In TLS 1.3 the server accepts or rejects a certificate after the client's handshake has ended.
	# The client sends nothing, because a write to a rejected connection can fail before it reads the alert.
	my $settings_frame = qr/\x00\x00.\x04\x00{5}/s;
	my $alert = qr/alert (?:bad certificate|unknown ca|certificate required)/;
	my $connect = sub {
		my ($name) = @_;
		my $file = $tls->tls_file($name);
		my $output = '';
		my $client = IPC::Run::start([
			qw(openssl s_client -ign_eof -alpn h2 -verify_return_error -connect), "127.0.0.1:$tls->{port}{1}{client}",
			'-CAfile', $tls->tls_file('ca.crt'), '-cert', "$file.crt", '-key', "$file.key" ],
			'<', '/dev/null', '>&', \$output);
		poll(sub { $client->pump_nb; $output =~ /$settings_frame|$alert/ });
		$client->kill_kill;
		return $output;
	};
	like($connect->('client'), $settings_frame, 'TLS: our certificate');
	like($connect->('other'), $alert, 'TLS: one of somebody else');
}
done_testing();
