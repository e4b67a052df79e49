# Clients of etcd that share locks with zklock take turns on one lock: etcdctl lock, Go's
# concurrency.Mutex, etcd's lock service, which jetcd and the libraries for C++, Rust and .NET call,
# and backends of two zklock servers. Whoever has it makes a directory and removes it: nobody finds
# it there.
#
# INTEROP_ROUNDS (200): grants in sum, as many for each kind. 3,000 take some five minutes.

use strict;
use warnings;

use IPC::Run qw(start);
use Test::More;
use PostgreSQL::Test::Utils qw(slurp_file);
use ZkPeers;
use ZkTest;

etcd_only('etcdctl, and what else there is for etcd');

my $rounds = $ENV{INTEROP_ROUNDS} // 200;
my $etcd = coordinator()->start;
# nobody is to lose a lease because the machine is busy
use constant TTL => 60;
my @servers = map { zk_server($_, $etcd, conf => 'zklock.session_timeout = ' . TTL . 's') } 'a', 'b';
my $dir = PostgreSQL::Test::Utils::tempdir('turns');
my $endpoint = $etcd->direct_hosts =~ s{^etcds?://}{}r;
use constant LOCK => '/zklock/turns/';

# Two clients of each kind.
my @kinds = qw(etcdctl service zklock);
my $go = peer_missing('Go on etcd');
push @kinds, 'Go' unless defined $go;
my $each = int($rounds / (2 * @kinds)) + 1;

sub write_file
{
	my ($name, $content) = @_;
	PostgreSQL::Test::Utils::append_to_file("$dir/$name", $content);
	return "$dir/$name";
}

# What is done under the lock, by the kind that is named.
my $section = write_file('section', <<"END");
mkdir $dir/in && echo \$1 >>$dir/grants || echo \$1 >>$dir/overlaps
sleep 0.002
rmdir $dir/in
END

# While another client holds: a try finds it taken, and the queue shows it.
{
	my $holder = $etcd->hold(LOCK . '/LEASE');
	my $session = ZkTest::Session->new($servers[0]);
	is($session->query(q{SELECT zk_lock_try_acquire('turns')}), '', 'held by a key as Go makes them: a try finds it taken');
	is($session->query(q{SELECT position || mode FROM zk_lock_queue('turns')}), '1exclusive', 'and the queue shows it');
	$holder->release;
	like($session->query(q{SELECT zk_lock_acquire('turns')}), qr/^\d+$/, 'gone: granted');
	$session->quit;
}

# The lock service, as its clients call it: a key on the lease that is named, and its name as the
# answer.
sub call_service
{
	my $lease = $etcd->grant(3600);
	foreach (1 .. $each)
	{
		my $key = $etcd->v3_ok('lock/lock', { name => EtcdCli::b64(LOCK), lease => $lease }, timeout => 120)->{key};
		system('sh', $section, 'service') == 0 or die "section: $?";
		$etcd->v3_ok('lock/unlock', { key => $key });
	}
	$etcd->revoke($lease);
	return;
}

my $loop = write_file('loop',
	"for i in \$(seq $each); do etcdctl --endpoints=$endpoint lock --ttl @{[TTL]} @{[LOCK]} sh $section etcdctl || exit 1; done\n");
my $script = write_file('script', <<"END");
SELECT zk_lock_acquire('turns');
COPY (SELECT 1) TO PROGRAM 'cat >/dev/null; sh $section zklock';
SELECT zk_lock_release('turns');
END
local $ENV{ETCDCTL_API} = 3;

# A prefix without a slash at its end: etcdctl waits for us, and we do not see it. Whoever asks for the queue is told;
# and of the one key that other clients have.
{
	my $log = $servers[0]->logfile;
	my $sees = sub { my ($key) = @_; sql($servers[0], q{SELECT count(*) FROM zk_lock_queue('beside')});
		my $n = () = slurp_file($log) =~ /another client has the key "\Q$key\E", which is not in the queue of lock "beside"/g; return $n; };
	my @below = map { "/zklock/beside/$_" } '0//0123456789abcdef-1', 'abc//0123456789abcdef-2', '0123x';
	$etcd->put($_, '') foreach @below;
	$sees->('');
	unlike(slurp_file($log), qr/not in the queue/, 'locks whose names go on below are no strangers');
	# etcdctl would wait for them
	$etcd->delete($_) foreach @below;
	my $output = '';
	my $holder = start([ 'etcdctl', "--endpoints=$endpoint", 'lock', '/zklock/beside' ], '<', \undef, '>', \$output, '2>', \$output);
	poll_until(sub { $holder->pump_nb; $output =~ /^\S+\n/m }) // die "etcdctl: $output";
	my ($key) = $output =~ /^(\S+)$/m;
	is($sees->($key), 1, 'a key beside the queue: the log says so');
	like(slurp_file($log), qr{HINT:.*with the prefix "/zklock/beside/"}, 'and what to do');
	is($sees->($key), 1, 'once');
	$holder->kill_kill;
	$etcd->put('/zklock/beside', 'of python-etcd3, say');
	is($sees->('/zklock/beside'), 1, 'one key for the lock: likewise');
}

my %command = (
	etcdctl => sub { return [ 'sh', $loop ] },
	Go => sub { return [ peer_program('Go on etcd'), $endpoint, TTL * 1000, LOCK, $each, 'sh', $section, 'Go' ] },
	zklock => sub {
		my ($server) = @_;
		return [ 'pgbench', '-n', '-t', $each, '-f', $script, '-h', $server->host, '-p', $server->port, 'postgres' ];
	},
	service => sub { return \&call_service },
);
my (@out, @runs);
# compiled before anybody begins
my @commands = map { my $kind = $_; map { [ $kind, $command{$kind}->($_) ] } @servers } @kinds;
foreach my $i (0 .. $#commands)
{
	push @runs, start($commands[$i][1], '<', \undef, '>', \$out[$i], '2>', \$out[$i]);
}
foreach my $i (0 .. $#runs) { ok($runs[$i]->finish, "$commands[$i][0] goes through") or diag $out[$i]; }

my @grants = split /\n/, slurp_file("$dir/grants");
foreach my $kind (@kinds) { is(scalar(grep { $_ eq $kind } @grants), 2 * $each, "every grant of $kind"); }
SKIP: { skip "Go: $go", 1 if defined $go; }
ok(!-e "$dir/overlaps", 'nobody holds beside another') or diag slurp_file("$dir/overlaps");
my $changes = grep { $grants[$_] ne $grants[ $_ - 1 ] } 1 .. $#grants;
cmp_ok($changes, '>', $each, "they took turns, $changes times in " . @grants);
nodes_become($etcd, 'turns', 0);
is(join(' ', contenders($etcd, 'turns')), '', 'no key is left');
$_->stop foreach @servers;
done_testing();
