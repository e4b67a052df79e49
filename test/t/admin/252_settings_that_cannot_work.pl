# Valid settings that cannot work are reported with their remedy, before they cost a lock.

use strict;
use warnings;

use File::Copy qw(copy);
use Test::More;
use PostgreSQL::Test::Utils;
use ZkProcess qw(write_file);
use ZkTest;

etcd_only('TLS');

my $timeout = $PostgreSQL::Test::Utils::timeout_default;
my $etcd = coordinator(etcd => { tls => 'client' })->start;
my $dir = PostgreSQL::Test::Utils::tempdir();
my %file = (ca => 'ca.crt', cert => 'client.crt', key => 'client.key');

sub install
{
	my ($name, $as) = @_;
	copy($etcd->tls_file($name), "$dir/$as") or die "$name: $!";
	chmod 0600, "$dir/$as";
	return;
}

sub write_credentials
{
	write_file("$dir/credentials", "zk:secret\n");
	chmod 0600, "$dir/credentials";
	return;
}

install($_, $_) foreach values %file;
write_credentials();
my $node = zk_server('a', $etcd,
	conf => join "\n", "zklock.credentials_file = '$dir/credentials'", map { "zklock.ssl_${_}_file = '$dir/$file{$_}'" } keys %file);

sub reload_with
{
	my ($line) = @_;
	$node->append_conf('postgresql.conf', $line);
	$node->reload;
	return;
}

sub logs
{
	my ($pattern, $what) = @_;
	return ok(defined poll_until(sub { log_since($node, 0) =~ $pattern }, $timeout), $what);
}

foreach my $kind (sort keys %file)
{
	my $pattern = qr/zklock\.ssl_${kind}_file "\S*new_$kind" could not be opened.*the previous settings stay in use/;
	reload_with("zklock.ssl_${kind}_file = '$dir/new_$kind'");
	session_becomes($node, 'trouble', $pattern, "$kind: a reload finds the missing file");
	logs($pattern, "$kind: the log has it");
	install($file{$kind}, "new_$kind");
	session_becomes($node, 'trouble', qr/^$/, "$kind: the entry ends when the file is there");
}

unlink "$dir/credentials";
$node->reload;
session_becomes($node, 'trouble', qr/^zklock\.credentials_file could not be opened/,
	'a reload finds missing credentials');
write_credentials();
session_becomes($node, 'trouble', qr/^$/, 'the entry ends when they are there');
is(sql($node, 'SELECT connects FROM zk_session'), 1, 'the connection was kept');

reload_with('zklock.commit_margin = 9s');
logs(qr/WARNING: .*zklock\.commit_margin \(9000 ms\) is longer than any lease/, 'a margin that permits no lock');

unlike(log_since($node, 0), qr/has no effect/, 'with etcds:// the TLS files get no warning');
reload_with("zklock.hosts = '" . ($etcd->hosts =~ s/^etcds/etcd/r) . q{'});
session_becomes($node, 'trouble', qr{check the scheme.*etcds://}, 'etcd:// against TLS');
logs(qr/WARNING: .*zklock\.ssl_ca_file has no effect.*\n.*not encrypted/, 'TLS files beside etcd://');

$node->stop('immediate');
done_testing();
