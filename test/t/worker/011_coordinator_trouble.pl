# What is wrong with the coordinator is said, with one code, in time; and it cures
# itself when the trouble is over.

use strict;
use warnings;

use IO::Socket::INET;
use POSIX ();
use Test::More;
use Time::HiRes qw(time);
use ZkTest;

my $zk = coordinator(tick => 500, zookeeper => { quorum => 1 })->start;
my ($host, $port) = $zk->hosts =~ /^(.*):(\d+)$/;
my $scheme = on_etcd() ? 'etcd://' : '';
$host =~ s/^$scheme//;
my $node = zk_server('a', $zk);

# Start again with other settings, whatever they are worth.
sub restart_with
{
	my (%conf) = @_;
	$node->append_conf('postgresql.conf', "zklock.$_ = '$conf{$_}'") foreach sort keys %conf;
	$node->restart;
	return;
}

# A lock cannot be had: the error has the code for it, and says why. 238_time_limits.pl checks the time.
sub is_unavailable
{
	my ($what, $why) = @_;
	foreach my $call ("zk_lock_acquire('x', timeout => '1500 ms')", "zk_lock_try_acquire('x')")
	{
		my (undef, undef, $stderr) = $node->psql('postgres', "\\set VERBOSITY verbose\nSELECT $call");
		like($stderr, qr/ERROR:  ZK003: could not reach $coordinator for lock "x"/, "$what: $call: code");
		like($stderr, qr/DETAIL:.*$why/, "$what: $call: reason");
	}
	is($node->safe_psql('postgres', q{SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'zklock worker'}),
		1, "$what: the worker is alive");
	return;
}

# nothing listens there; then it does
restart_with(hosts => "${scheme}127.0.0.1:1");
is_unavailable('refused', 'refused');
{
	my (undef, undef, $stderr) = $node->psql('postgres', "SELECT zk_lock_acquire('x', timeout => '4 s')");
	is(scalar(() = $stderr =~ /NOTICE:  lock "x" cannot be acquired until $coordinator answers\nDETAIL:  .*refused/mg), 1,
		'refused: a longer wait hears of it on the way') or diag $stderr;
}

# something else listens there
unless (on_etcd())
{
	my $stranger = IO::Socket::INET->new(Listen => 5, LocalAddr => '127.0.0.1');
	my $address = '127.0.0.1:' . $stranger->sockport;
	restart_with(hosts => $address);
	my $trouble = sub { return sql($node, 'SELECT trouble FROM zk_session') };
	ok(defined poll_until(sub { $trouble->() =~ /^\Q$address\E does not answer; check the scheme/ }), 'accepted by nobody: and says so') or diag $trouble->();
	my $pid = fork // die "fork: $!";
	if ($pid == 0)
	{
		close $_ while $_ = $stranger->accept;
		POSIX::_exit(0);
	}
	ok(defined poll_until(sub { $trouble->() =~ /^\Q$address\E closes the connection; it may have no quorum, or too many clients/ }),
		'closed before the handshake: what that may mean') or diag $trouble->();
	kill 'KILL', $pid;
	waitpid $pid, 0;
}

# a name that nobody knows
restart_with(hosts => "${scheme}no-such-host.invalid:$port");
is_unavailable('misspelt', 'could not resolve host "no-such-host.invalid"');
my $unresolved = qr/zklock: no connection to $coordinator: .*could not resolve host "no-such-host\.invalid"/;
ok(defined poll_until(sub { log_since($node, 0) =~ $unresolved }), 'and the log says so') or diag log_since($node, 0);

# one of several is enough
restart_with(hosts => "${scheme}no-such-host.invalid:$port,127.0.0.1:1,$host:$port");
wait_for_lease($node);
pass('one good host among bad ones is enough');
restart_with(hosts => "${scheme}127.0.0.1:1,$host:$port");
wait_for_lease($node);
pass('an even number of addresses, one alive');

# a chroot has to exist, and works once it does
unless (on_etcd())
{
	restart_with(hosts => "$host:$port/no/such/chroot");
	is_unavailable('chroot', 'chroot');
	$zk->create('/no', '');
	$zk->create('/no/such', '');
	$zk->create('/no/such/chroot', '');
	wait_for_lease($node);
	$node->safe_psql('postgres', q{SELECT zk_lock_acquire('in the chroot')});
	is(scalar $zk->ls('/no/such/chroot/zklock'), 3, 'and then holds the locks');
}

# another chroot is another tree: the locks in the old one are given up, and not left there
# for as long as the ZooKeeper session lives
unless (on_etcd())
{
	my $holder = ZkTest::Session->new($node);
	my $path = '/no/such/chroot/zklock/moved';
	$holder->query(q{SELECT zk_lock_acquire('moved')});
	is(scalar $zk->ls($path), 1, 'held in the chroot');
	$node->safe_psql('postgres', "ALTER SYSTEM SET zklock.hosts = '$host:$port'");
	$node->reload;
	ok(defined poll_until(sub { !$zk->ls($path) }), 'chroot changed by a reload: no node is left behind');
	like($holder->query('SELECT 1'), qr/ZK001/, 'chroot changed: the holder is told');
	$holder->quit;
	$node->safe_psql('postgres', 'ALTER SYSTEM RESET zklock.hosts');
	$node->reload;
}

# a lock whose directory cannot have children is refused, and ZooKeeper is not hammered
restart_with(hosts => "$scheme$host:$port");
wait_for_lease($node);
unless (on_etcd())
{
	my $foreign = $zk->hold('/zklock/childless-', 'x');
	my ($name) = $foreign->{path} =~ m{([^/]+)$};
	my ($code, undef, $stderr) = $node->psql('postgres', "\\set VERBOSITY verbose\nSELECT zk_lock_acquire('$name', timeout => '5 s')");
	like($stderr, qr/ZK003: ZooKeeper refused lock.*children/s, 'an ephemeral node in the place of the directory: refused, and why');
	$foreign->release;
}

# a root of several components is made
restart_with(hosts => "$scheme$host:$port", root => '/made/for/this');
wait_for_lease($node);
pass('the root is made');

# credentials
my $file = $node->data_dir . '/credentials';
my $offset = -s $node->logfile;
restart_with(root => '/zklock', credentials_file => $file);
is_unavailable('no credentials file', 'zklock.credentials_file could not be opened: No such file or directory');
is(scalar(() = log_since($node, $offset) =~ /LOG:  00000: zklock: .*credentials.* could not be opened: No such file or directory$/mg), 1,
	'no credentials file: one line in the log, however often it is looked for');
POSIX::mkfifo($file, 0600) or die "mkfifo: $!";
$node->restart;
is_unavailable('a FIFO for credentials, which nobody writes into', 'zklock.credentials_file is not a regular file');
unlink $file;
PostgreSQL::Test::Utils::append_to_file($file, "zklock:secret\n");
chmod 0644, $file;
$node->restart;
is_unavailable('credentials file open to all', 'accessible by others');
like($node->safe_psql('postgres', 'SELECT trouble FROM zk_session'), qr/mode 0600 .* or 0640 or 0440, root as owner and the server's group/, 'with the modes that work');
chmod 0000, $file;
$node->restart;
is_unavailable('credentials file that the server cannot read', 'Permission denied; it needs mode 0600');
chmod 0600, $file;
unless (on_etcd())
{
	restart_with(acl => 'creator', root => '/closed');
	wait_for_lease($node);
	pass('with credentials and acl = creator');
	$node->safe_psql('postgres', q{SELECT zk_lock_acquire('x')});
	# another server without them may not touch it
	my $stranger = zk_server('b', $zk, conf => "zklock.root = '/zklock'");
	$stranger->append_conf('postgresql.conf', "zklock.root = '/closed'");
	$stranger->restart;
	my ($code, undef, $stderr) = $stranger->psql('postgres', "\\set VERBOSITY verbose\nSELECT zk_lock_acquire('x', timeout => '1500 ms')");
	like($stderr, qr/ERROR:  ZK003: .*DETAIL:.*not authenticated/s, 'without credentials: refused, and said so');
	$stranger->stop;
	restart_with(acl => 'open');
}
restart_with(root => '/zklock', credentials_file => '');

# a name server that does not answer stops nobody: the worker goes on absorbing barriers.
# (A resolver in a black hole is not to be had here; a frozen coordinator is.)
wait_for_lease($node);
my $control = ZkTest::Session->new($node);
$zk->freeze_all;
is($control->query("$_ DATABASE besides"), '', "frozen: $_ DATABASE") foreach qw(CREATE DROP);
# not "taken", of a lock that nobody holds, as long as the lease lasts
{
	my $answer = $control->query(q{SELECT zk_lock_acquire('free', timeout => '300 ms')});
	like($answer, qr/ERROR:  ZK003: $coordinator did not answer the request for lock "free" within 300 ms\nDETAIL:  .* took [\d.]+ ms\.\nHINT:  Use a timeout of at least one second/, 'frozen a moment ago, short timeout: ZK003, not 55P03, and no word of one that is down');
}
$control->quit;
poll_until(sub { ($node->psql('postgres', q{SELECT zk_lock_try_acquire('x')}))[0] != 0 });
is_unavailable('frozen', '(does not a|no answer|not answered|refused|timed out|Socket)');
$zk->thaw_all;
wait_for_lease($node);
pass('thawed: locks are there again');

# more locks than there is room for
restart_with(max_locks => 16);
wait_for_lease($node);
{
	my $session = ZkTest::Session->new($node);
	my $error;
	for my $i (1 .. 17)
	{
		my $answer = $session->query("SELECT zk_lock_acquire('many/lock $i')");
		$error = "$i: $answer" if !defined $error && $answer !~ /^\d+$/;
	}
	like($error, qr/^17: .*ERROR:  54000: too many zklock locks.*HINT:.*zklock\.max_locks/s, 'the seventeenth of sixteen');
	is($session->query('SELECT zk_lock_release_all()'), 16, 'and the sixteen are still held');
	ok(defined poll_until(sub { $session->query(q{SELECT zk_lock_try_acquire('many/again')}) =~ /^\d+$/ }),
		'room again when they are released');
	$session->quit;
}

# not preloaded: the hint is the line to write, whatever is in it already
$node->safe_psql('postgres', 'CREATE ROLE nobody LOGIN; GRANT EXECUTE ON FUNCTION zk_lock_acquire TO nobody');
my %line = ('' => 'zklock', 'auto_explain, passwordcheck' => 'zklock, auto_explain, passwordcheck');
foreach my $others (sort keys %line)
{
	$node->append_conf('postgresql.conf', "shared_preload_libraries = '$others'");
	$node->restart;
	my ($code, undef, $stderr) = $node->psql('postgres', "\\set VERBOSITY verbose\nSELECT zk_lock_acquire('x')");
	like($stderr, qr/ERROR:  55000: zklock must be loaded via shared_preload_libraries.*HINT:.*"shared_preload_libraries = '$line{$others}'"/s,
		"'$others', not preloaded: 55000 and the line to write");
	(undef, undef, $stderr) = $node->psql('postgres', q{SELECT zk_lock_acquire('x')}, extra_params => [ '-U', 'nobody' ]);
	like($stderr, qr/HINT:  Ask a superuser to add zklock at the start/, 'others are not told what is in it');
}

# other encodings: names are UTF-8 everywhere
$node->append_conf('postgresql.conf', "shared_preload_libraries = 'zklock'\nzklock.max_locks = 100");
$node->restart;
wait_for_lease($node);
$node->safe_psql('postgres', q{CREATE DATABASE latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0});
$node->safe_psql('postgres', q{CREATE DATABASE nothing ENCODING 'SQL_ASCII' LOCALE 'C' TEMPLATE template0});
$node->safe_psql($_, 'CREATE EXTENSION zklock') foreach qw(latin nothing);
{
	my $utf8 = ZkTest::Session->new($node);
	like($utf8->query(qq{SET client_encoding = 'UTF8'; SELECT zk_lock_acquire(U&'gr\\00fcn')}), qr/^\d+$/, 'held from a UTF-8 database');
	my (undef, undef, $stderr) = $node->psql('latin', qq{\\set VERBOSITY verbose\nSET client_encoding = 'UTF8';\nSELECT zk_lock_acquire('gr' || chr(252) || 'n', timeout => '300 ms')});
	like($stderr, qr/55P03: could not obtain lock "gr\xc3\xbcn"/, 'it is the same lock from a LATIN1 database');
	(undef, undef, $stderr) = $node->psql('nothing', qq{\\set VERBOSITY verbose\nSELECT zk_lock_acquire(E'gr\\xc3\\xbcn', timeout => '300 ms')});
	like($stderr, qr/55P03: could not obtain lock/, 'and from SQL_ASCII, in UTF-8 bytes');
	(undef, undef, $stderr) = $node->psql('nothing', qq{\\set VERBOSITY verbose\nSELECT zk_lock_acquire(E'gr\\xfcn')});
	like($stderr, qr/22023: invalid lock name.*not valid UTF-8/s, 'other bytes are refused there');
	$utf8->quit;
}

$node->stop;
done_testing();
