# The connection for watches fails while calls work, as it can behind a TCP balancer. A free lock must
# still reach its waiter long before the periodic check, which comes every 15 seconds.
#
# This file runs alone: it checks that a handover takes at most half the session timeout.

use strict;
use warnings;

use IO::Select;
use IO::Socket::INET;
use POSIX ();
use Test::More;
use Time::HiRes qw(time);
use EtcdWire;
use ZkProcess qw(write_file);
use ZkTest;

etcd_only('watches of etcd');

my $dir = PostgreSQL::Test::Utils::tempdir();
my $etcd = coordinator(etcd => { args => [ '--bcrypt-cost', 4 ] })->start;

# The balancer obeys files in $dir. "forget": pass nothing on the watch connections that exist, and remove
# the file. "block": pass nothing on any watch connection. "refuse": make etcd refuse new watches.
sub balance
{
	my ($listener, $target) = @_;
	my $select = IO::Select->new($listener);
	my (%peer, %link);
	local $SIG{PIPE} = 'IGNORE';
	my $parent = getppid;
	while (getppid == $parent)
	{
		my @ready = $select->can_read(0.05);
		if (-e "$dir/forget")
		{
			$_->{dead} = 1 foreach grep { $_->{watches} } values %link;
			unlink "$dir/forget";
		}
		foreach my $socket (@ready)
		{
			if ($socket == $listener)
			{
				my @pair = (scalar $listener->accept, IO::Socket::INET->new($target));
				@peer{@pair} = reverse @pair;
				@link{@pair} = ({ client => $pair[0], wire => EtcdWire->new }) x 2;
				$select->add(@pair);
				next;
			}
			my $link = $link{$socket} or next;
			my $bytes;
			if (!sysread $socket, $bytes, 65536)
			{
				my @pair = ($socket, $peer{$socket});
				$select->remove(@pair);
				delete @link{@pair};
				delete @peer{@pair};
				close $_ foreach @pair;
				next;
			}
			if ($socket == $link->{client})
			{
				$link->{watches} = 1 if grep { ($_->{asks} // '') eq 'watch' } $link->{wire}->client($bytes);
				# the role has no permission for that prefix
				$bytes =~ s{/zklock/}{/denied/}g if $link->{watches} && -e "$dir/refuse";
			}
			$link->{dead} = 1 if $link->{watches} && -e "$dir/block";
			syswrite $peer{$socket}, $bytes unless $link->{dead};
		}
	}
	return;
}

my $listener = IO::Socket::INET->new(Listen => 16, LocalAddr => '127.0.0.1') or die "listen: $!";
my $balancer = fork // die "fork: $!";
if ($balancer == 0)
{
	eval { balance($listener, $etcd->hosts =~ s{^etcd://}{}r); 1 } or print STDERR $@;
	POSIX::_exit(0);
}

$etcd->add_user('zk', 'secret', '/zklock/');
$etcd->enable_auth('root');
write_file("$dir/credentials", "zk:secret\n");
chmod 0600, "$dir/credentials";
my $conf = "zklock.session_timeout = 6s\nzklock.credentials_file = '$dir/credentials'";
my $direct = zk_server('direct', $etcd, conf => $conf);
my $node = zk_server('balanced', $etcd, conf => $conf, hosts => 'etcd://127.0.0.1:' . $listener->sockport);
my ($holder, $waiter) = map { ZkTest::Session->new($_) } $direct, $node;
$waiter->query(q{SELECT zk_lock_acquire('held')});

# The slowest of three handovers. The periodic check cannot make all of them fast.
sub slowest_handover
{
	my ($fault) = @_;
	my $slowest = 0;
	foreach my $round (1 .. 3)
	{
		$holder->query(q{SELECT zk_lock_acquire('job')});
		write_file("$dir/$fault", '');
		poll_until(sub { !-e "$dir/forget" }) // die 'the balancer does not run';
		$waiter->send(q{SELECT zk_lock_acquire('job')});
		nodes_become($etcd, 'job', 2) // die 'no waiter';
		$holder->query(q{SELECT zk_lock_release('job')});
		my $released = time;
		$waiter->wait // die 'no handover';
		$slowest = time - $released if time - $released > $slowest;
		$waiter->query(q{SELECT zk_lock_release('job')});
	}
	return $slowest;
}

sub logged
{
	my ($pattern) = @_;
	return scalar(() = log_since($node, 0) =~ /zklock: watches on etcd failed: .*$pattern/g);
}

# T/2 is 3 s; the rest is for a busy machine.
cmp_ok(slowest_handover('forget'), '<', 4.5, 'a connection dies in silence: the lock is handed over');
cmp_ok(slowest_handover('block'), '<', 4.5, 'every connection for watches is silent: likewise');
is(logged('does not answer'), 1, 'the log names the cause once');
unlink "$dir/block";

cmp_ok(slowest_handover('refuse'), '<', 4.5, 'etcd refuses watches: likewise');
ok(defined poll_until(sub { logged('permission denied') > 0 }), 'the log has the refusal');
like(sql($node, 'SELECT trouble FROM zk_session'), qr/watches on etcd failed/, 'and so has zk_session');
is(logged('permission denied'), 1, 'it is logged once');

is($waiter->query(q{SELECT zk_lock_is_held('held'), connects, lapses FROM zk_session}), 't|1|0', 'calls and held locks were not affected');
$_->stop('immediate') foreach $direct, $node;
kill 'KILL', $balancer;
waitpid $balancer, 0;
done_testing();
