# Who else may answer at a port in zklock.hosts: it is said who, there is no storm, and a good member
# beside it is found.

use strict;
use warnings;

use IO::Socket::INET;
use POSIX ();
use Test::More;
use Time::HiRes qw(time);
use PostgreSQL::Test::Utils qw(slurp_file);
use ZkProcess qw(write_file);
use ZkTest;

etcd_only('strangers in zklock.hosts');

my $etcd = coordinator()->start;
my $good = $etcd->direct_hosts(1) =~ s{^etcd://}{}r;
my $node = zk_server('a', $etcd);
my $dir = PostgreSQL::Test::Utils::tempdir();
my @processes;

# A program that serves something, until the end of the test.
sub serve
{
	my (@command) = @_;
	my $pid = fork // die "fork: $!";
	if ($pid == 0)
	{
		chdir $dir;
		open STDIN, '<', '/dev/null';
		open STDOUT, '>>', "$dir/log";
		open STDERR, '>&', \*STDOUT;
		exec @command or POSIX::_exit(127);
	}
	push @processes, $pid;
	return $pid;
}
END
{
	my $code = $?;
	kill 'KILL', @processes;
	waitpid $_, 0 foreach @processes;
	$? = $code;
}

sub free_port { return IO::Socket::INET->new(Listen => 1, LocalAddr => '127.0.0.1')->sockport; }

sub answers
{
	my ($port) = @_;
	poll_until(sub { IO::Socket::INET->new(PeerAddr => "127.0.0.1:$port") }) // die 'nothing listens: ' . slurp_file("$dir/log");
	return $port;
}

sub trouble { return sql($node, q{SELECT coalesce(trouble, '') FROM zk_session}); }

# The stranger alone, and then beside a good member.
sub check
{
	my ($what, $address, $pattern, %opt) = @_;
	my $scheme = $opt{scheme} // 'etcd';
	$node->append_conf('postgresql.conf', "zklock.hosts = '$scheme://$address'\n" . ($opt{conf} // ''));
	$node->restart;
	my $text;
	ok(defined poll_until(sub { ($text = trouble()) =~ $pattern }), "$what: said") or diag $text;
	my $before = sql($node, 'SELECT requests + connects FROM zk_session');
	sleep 2;
	cmp_ok(sql($node, 'SELECT requests + connects FROM zk_session') - $before, '<', 20, "$what: no storm");
	return if $scheme ne 'etcd';
	$node->append_conf('postgresql.conf', "zklock.hosts = 'etcd://$address,$good'");
	$node->reload;
	ok(eval { wait_for_lease($node); 1 }, "$what: the good member beside it is found") or diag $@;
	return;
}

# ---------------------------------------------------------------------
# Others than etcd

{
	# bound, so that nobody else listens there
	my $bound = IO::Socket::INET->new(Proto => 'tcp', LocalAddr => '127.0.0.1');
	check('nothing', '127.0.0.1:' . $bound->sockport, qr/refused/);
}
{
	my $port = free_port();
	serve('python3', '-m', 'http.server', $port, '--bind', '127.0.0.1');
	check('a web server', '127.0.0.1:' . answers($port), qr/no etcd|not etcd|HTTP|closed the connection|reset/);
}
SKIP:
{
	my $zk = eval { ZkEnsemble->new(tick => 500)->start };
	skip 'no ZooKeeper', 3 unless $zk;
	check('a ZooKeeper', $zk->hosts, qr/no etcd|not etcd|closed the connection|reset/);
	$zk->stop;
}
{
	my $tls = coordinator(etcd => { tls => 1, name => 'tls' })->start;
	check('an etcd with TLS', $tls->hosts =~ s{^etcds://}{}r, qr/expects TLS|closed the connection/);
	$tls->stop;
}

# A member with TLS whose first words end in the middle.
{
	my $tls = coordinator(proxy => 1, etcd => { tls => 1, name => 'halfway' })->start;
	my $member = $tls->hosts =~ s{^etcds://}{}r;
	my $port = free_port();
	serve('perl', '-MIO::Socket::INET', '-e', <<'END', $port, $member);
my ($port, $member) = @ARGV;
my $listener = IO::Socket::INET->new(Listen => 5, LocalAddr => "127.0.0.1:$port") or die;
my @open;
while (my $client = $listener->accept)
{
	sysread $client, my $hello, 4096 or next;
	my $server = IO::Socket::INET->new($member) or die;
	syswrite $server, $hello;
	sysread $server, my $answer, 100;
	syswrite $client, $answer;
	push @open, $client, $server;
}
END
	check('a TLS handshake that stops half way', '127.0.0.1:' . answers($port), qr/no connection within \d+ ms/,
		scheme => 'etcds', conf => "zklock.ssl_ca_file = '" . $tls->tls_file('ca.crt') . q{'});
	my $worker = worker_of($node);
	my $ticks = sub { my @f = split ' ', slurp_file("/proc/$worker/stat") =~ s/^.*\) //sr; return $f[11] + $f[12]; };
	my $before = $ticks->();
	sleep 2;
	cmp_ok(($ticks->() - $before) / POSIX::sysconf(POSIX::_SC_CLK_TCK()), '<', 0.5, 'a TLS handshake that stops half way: the worker sleeps meanwhile');
	$node->append_conf('postgresql.conf', "zklock.hosts = 'etcds://127.0.0.1:$port,$member'");
	$node->reload;
	ok(eval { wait_for_lease($node); 1 }, 'a TLS handshake that stops half way: the good member beside it is found') or diag $@;

	# The good one breaks off, and the other one is next. It has a quarter of the timeout, and then the good one is asked
	# again: a lock is kept, and who asks for one has it as soon as that.
	my $holder = ZkTest::Session->new($node);
	my $token = $holder->query(q{SELECT zk_lock_acquire('through')});
	my ($offset, $lapses) = (-s $node->logfile, sql($node, 'SELECT lapses FROM zk_session'));
	$tls->proxy(1, 'cut');
	my $time = qr/(\d+):(\d+):([\d.]+) \S+ [^\[\n]*\[\d+\] LOG:[^\n]*/;
	my $times = qr/${time}connection to etcd lost.*?\n\S+ ${time}connected again/s;
	ok(defined poll_until(sub { slurp_file($node->logfile, $offset) =~ $times }), 'a TLS handshake that stops half way: it is next, and left');
	my @at = slurp_file($node->logfile, $offset) =~ $times;
	my $away = ((($at[3] - $at[0]) * 60 + $at[4] - $at[1]) * 60 + $at[5] - $at[2] + 86400) % 86400;
	cmp_ok($away, '>=', 2, 'a TLS handshake that stops half way: it had its time');
	cmp_ok($away, '<', 5, 'a TLS handshake that stops half way: and not twice');
	like($node->safe_psql('postgres', q{SELECT zk_lock_acquire('another')}), qr/^\d+$/, 'a TLS handshake that stops half way: who asks for a lock gets it');
	is($holder->query(q{SELECT zk_fencing_token('through')}), $token, 'a TLS handshake that stops half way: who has one keeps it');
	is(sql($node, 'SELECT lapses FROM zk_session'), $lapses, 'a TLS handshake that stops half way: the lease did not lapse');
	$holder->quit;
	$tls->stop;
}

# ---------------------------------------------------------------------
# Other members than there should be

{
	my ($peer, $client) = map { free_port() } 1, 2;
	my ($member) = $etcd->member_list;
	$etcd->etcdctl('member', 'add', 'learner', '--learner', "--peer-urls=http://127.0.0.1:$peer");
	serve('env', map({ "-u$_" } grep { /^ETCD/ } keys %ENV), 'etcd', '--name', 'learner', '--data-dir', "$dir/learner",
		'--listen-client-urls', "http://127.0.0.1:$client", '--advertise-client-urls', "http://127.0.0.1:$client",
		'--listen-peer-urls', "http://127.0.0.1:$peer", '--initial-advertise-peer-urls', "http://127.0.0.1:$peer",
		'--initial-cluster', "$member->{name}=$member->{peerURLs}[0],learner=http://127.0.0.1:$peer", '--initial-cluster-state', 'existing');
	check('a learner', '127.0.0.1:' . answers($client), qr/learner/);
	my ($learner) = grep { $_->{name} eq 'learner' || !$_->{name} } $etcd->member_list;
	$etcd->v3_ok('cluster/member/remove', { ID => $learner->{ID} });
	kill 'KILL', pop @processes;
}
{
	my $other = coordinator(etcd => { name => 'other' })->start;
	my $address = $other->hosts =~ s{^etcd://}{}r;
	$node->append_conf('postgresql.conf', "zklock.hosts = 'etcd://$good'");
	$node->restart;
	wait_for_lease($node);
	my $holder = ZkTest::Session->new($node);
	$holder->query(q{SELECT zk_lock_acquire('here')});
	my $offset = -s $node->logfile;
	$node->append_conf('postgresql.conf', "zklock.hosts = 'etcd://$address'");
	$node->reload;
	ok(defined poll_until(sub { slurp_file($node->logfile, $offset) =~ /A different etcd cluster is responding/ }), 'a member of another cluster: the log says so');
	like($holder->query(q{SELECT zk_lock_acquire('there')}), qr/ZK001/, 'and what was held here is lost');
	$holder->query('SELECT zk_lock_release_all()');
	ok(defined nodes_become($etcd, 'here', 0), 'and its key does not stay');
	$node->append_conf('postgresql.conf', "zklock.hosts = 'etcd://$good'");
	$node->restart;
	$other->stop;
}
{
	my $port = free_port();
	serve('etcd', 'grpc-proxy', 'start', "--endpoints=$good", "--listen-addr=127.0.0.1:$port");
	$node->append_conf('postgresql.conf', "zklock.hosts = 'etcd://127.0.0.1:" . answers($port) . "'");
	$node->restart;
	# This is not supported. The proxy does grant locks, so they must exclude other holders.
	my $direct = zk_server('b', $etcd);
	my $one = ZkTest::Session->new($node);
	my $two = ZkTest::Session->new($direct);
	like($one->query(q{SELECT zk_lock_acquire('by proxy')}), qr/^\d+$/, 'by way of grpc-proxy: a lock is granted');
	like($two->query(q{SELECT zk_lock_acquire('by proxy', timeout => '3 s')}), qr/55P03/, 'by way of grpc-proxy: one holder at most');
	$_->quit foreach $one, $two;
	$direct->stop('immediate');
	$node->append_conf('postgresql.conf', "zklock.hosts = 'etcd://$good'");
	$node->restart;
}

# ---------------------------------------------------------------------
# Certificates that are not those of who should answer

{
	my $run = sub { system("cd $dir && @_ >>$dir/log 2>&1") == 0 or die "@_: " . slurp_file("$dir/log"); };
	my $key = '-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes';
	$run->("openssl req -x509 $key -days 2 -subj /CN=ca -keyout ca.key -out ca.crt");
	my $certificate = sub {
		my ($name, $san, @dates) = @_;
		write_file("$dir/$name.ext", "subjectAltName=$san\n");
		$run->("openssl req $key -subj /CN=$name -keyout $name.key -out $name.csr");
		$run->("openssl x509 -req -in $name.csr -CA ca.crt -CAkey ca.key -CAcreateserial -extfile $name.ext -out $name.crt @dates");
		my $port = free_port();
		serve('openssl', 's_server', '-accept', "127.0.0.1:$port", '-cert', "$name.crt", '-key', "$name.key", '-alpn', 'h2', '-quiet');
		return '127.0.0.1:' . answers($port);
	};
	my %more = (scheme => 'etcds', conf => "zklock.ssl_ca_file = '$dir/ca.crt'");
	# openssl makes none that was over before it began
	my $expired = $certificate->('expired', 'IP:127.0.0.1', '-days', 0);
	poll_until(sub { system("openssl x509 -checkend 0 -noout -in $dir/expired.crt >>$dir/log") != 0 }) // die 'it does not expire';
	check('an expired certificate', $expired, qr/certificate was not accepted: certificate has expired/, %more);
	check('a certificate for another address', $certificate->('elsewhere', 'IP:127.0.0.2,DNS:localhost'), qr/certificate was not accepted: .*mismatch/, %more);
	# the handshake passes, and then openssl does not speak HTTP/2
	check('a certificate for this address, of no etcd', $certificate->('right', 'IP:127.0.0.1'), qr/^(?!.*certificate).*\S/, %more);
}

# ---------------------------------------------------------------------
# What the setting itself refuses

foreach my $hosts ('etcd://127.0.0.1:1,etcds://127.0.0.1:2', 'etcd://127.0.0.1:1/chroot', 'etcd://', 'ftp://127.0.0.1:2379')
{
	my ($code, undef, $error) = $node->psql('postgres', "ALTER SYSTEM SET zklock.hosts = '$hosts'", on_error_die => 0);
	like($error, qr/ERROR:  invalid value for parameter "zklock.hosts"/, "zklock.hosts = '$hosts' is refused");
}
$node->stop('immediate');
done_testing();
