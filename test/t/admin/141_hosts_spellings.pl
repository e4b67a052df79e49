# Spellings of zklock.hosts that come from other programs reach the same locks, and the address of the
# other coordinator gets a hint about the scheme.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $address = $zk->hosts =~ s{^etcd://}{}r;
my $holder = ZkTest::Session->new(zk_server('a', $zk));
my $node = zk_server('b', $zk);
$holder->query(q{SELECT zk_lock_acquire('shared')});

sub start_with
{
	my ($hosts) = @_;
	$node->append_conf('postgresql.conf', "zklock.hosts = '$hosts'");
	$node->restart;
	return;
}

sub reload_with
{
	my ($hosts) = @_;
	$node->append_conf('postgresql.conf', "zklock.hosts = '$hosts'");
	$node->reload;
	return;
}

foreach my $hosts (on_etcd()
	? ("http://$address,http://$address", " ETCD://$address/, $address ,")
	: ("$address, $address,", " ZooKeeper://$address/ "))
{
	start_with($hosts);
	wait_for_lease($node);
	is(sql($node, q{SELECT zk_lock_try_acquire('shared') IS NULL, '<' || current_setting('zklock.hosts') || '>'}),
		"t|<$hosts>", "'$hosts' sees the other server's lock, and SHOW keeps the spelling");
}

my $correct = $zk->hosts;
start_with(on_etcd() ? $address : "http://$address");
my $hint = qr{check the scheme in zklock\.hosts: etcd:// for etcd, none for ZooKeeper, and etcds:// or zookeepers:// with TLS};
session_becomes($node, 'trouble', $hint, 'the other coordinator: zk_session has the hint');
like((timed_query($node, q{SELECT zk_lock_acquire('x', timeout => '1 s')}))[0], qr/ZK003.*$hint/s, 'the error has it');

# A reload enables a disabled server only if all its settings are in effect, in whatever spelling.
start_with("$correct;");
reload_with(on_etcd() ? $address : "http://$address");
session_becomes($node, 'trouble', qr/zklock\.hosts now names another coordinator\. Restart/, 'another coordinator');
like((timed_query($node, q{SELECT zk_lock_try_acquire('x')}))[0], qr/ZK003: .*configuration error/,
	'the server stays disabled');
$node->append_conf('postgresql.conf', "zklock.deadlock_detection = no\nzklock.acquire_timeout = '120000'");
reload_with($correct);
wait_for_lease($node);
is(sql($node, q{SELECT trouble, current_setting('zklock.deadlock_detection') FROM zk_session}), '|off',
	'a correction that also changes a Boolean and a number enables the server');

if (on_etcd())
{
	my $tls = coordinator(etcd => { tls => 1, name => 'tls' })->start;
	my $with_tls = $tls->hosts;
	start_with($with_tls =~ s{^etcds://}{}r);
	session_becomes($node, 'trouble', $hint, 'etcd with TLS, without a scheme');
}
else
{
	my $offset = -s $node->logfile;
	start_with("$address/kafka ");
	session_becomes($node, 'trouble', qr{chroot "/kafka "}, 'a chroot that ends in a blank is quoted');
	like(log_since($node, $offset), qr{WARNING: .*chroot "/kafka " in zklock\.hosts ends in a blank}, 'and gets a warning');
}
$holder->quit;
done_testing();
