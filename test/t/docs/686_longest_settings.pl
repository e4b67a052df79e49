# The longest values of zklock.root and zklock.server_name in doc/reference.md work, also with the longest name of a
# lock. Longer ones are refused. test_readfile.c has the limits of the credentials, and 411_tls_files those of TLS.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkTest;

my $reference = slurp_file('doc/reference.md');

# Returns a value with the length that the setting's entry names.
sub longest
{
	my ($setting, $prefix) = @_;
	my ($bytes) = $reference =~ /^### \Q$setting\E\n[^#]*?at most (\d+) bytes/m or die "$setting has no limit";
	return $prefix . 'x' x ($bytes - length $prefix);
}

my %value = ('zklock.root' => longest('zklock.root', '/'), 'zklock.server_name' => longest('zklock.server_name', ''));
my $zk = coordinator(tick => 2000)->start;
my $conf = join '', "zklock.session_timeout = 40s\n", map { "$_ = '$value{$_}'\n" } sort keys %value;
my $node = zk_server('a', $zk, conf => $conf);
my $session = ZkTest::Session->new($node);

my $lock = 'n' x 255;
like($session->query("SELECT zk_lock_acquire('$lock')"), qr/\A\d+\z/, 'the server acquires a lock');
is(sql($node, "SELECT server FROM zk_lock_queue('$lock')"), $value{'zklock.server_name'}, 'its queue names the server');
foreach my $setting (sort keys %value)
{
	is(sql($node, "SHOW $setting"), $value{$setting}, "$setting is in effect");
	like($session->query("ALTER SYSTEM SET $setting = '$value{$setting}x'"), qr/ERROR:  22023: invalid value/,
		"$setting cannot be longer");
}

$session->quit;
$node->stop;
done_testing();
