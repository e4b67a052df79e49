# A reload with unusable TLS files keeps the working settings, and costs no lock. Damaged entries of a CA
# bundle are skipped. The expiry of the client certificate is announced, and named afterwards.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkSecureTest;
use ZkSecurity;
use ZkTest;

use constant DAY => 86400;
use constant MB => 1024 * 1024;

plan skip_all => ZkSecurity::missing() if ZkSecurity::missing();
my $zk = on_etcd() ? coordinator(proxy => 1, etcd => { tls => 'client' })->start : secure_ensemble(tls => 1, named => 0);
my $security = on_etcd() ? ZkSecurity->new : $zk->security;
my $ca = (on_etcd() ? $zk->tls_file('ca.crt') : $security->authority) =~ s/\.crt$//r;
my $plain = on_etcd() ? $zk->url(1) =~ s/^http/etcd/r : '127.0.0.1:' . $zk->port(1, 'client');
my $good = $security->dated('good', $ca, -DAY, 100 * DAY);
my $cut = sub { $zk->proxy(1, 'cut') };

sub settings
{
	my (%opt) = (hosts => $zk->hosts, ca => "$ca.crt", client => $good, @_);
	return "zklock.hosts = '$opt{hosts}'\nzklock.ssl_ca_file = '$opt{ca}'\n"
	  . "zklock.ssl_cert_file = '$opt{client}.crt'\nzklock.ssl_key_file = '$opt{client}.key'\n";
}

my $node = zk_server('a', $zk, hosts => $plain, conf => "zklock.session_timeout = 30s\ninclude_if_exists = 'changes.conf'");
my $holder = ZkTest::Session->new($node);
$holder->query(q{BEGIN; SELECT zk_xact_lock_acquire('kept')});

sub is_kept
{
	my ($settings, $pattern, $what) = @_;
	my $before = session_field($node, 'worker_pid, connects, coordinator_server');
	reload_with($node, $settings, same_worker => 1);
	says($node, qr/$pattern.*the previous settings stay in use/, $what);
	my $heartbeats = session_field($node, 'heartbeats');
	eventually(sub { session_field($node, 'heartbeats') > $heartbeats }) or die 'there are no heartbeats';
	is(session_field($node, 'worker_pid, connects, coordinator_server'), $before, "$what: the connection stays");
	return;
}

chmod 0644, "$good.key";
is_kept(settings(), qr/good\.key" is accessible by others/, 'a switch to TLS with a public key file');
reconnects($node, sub { chmod 0600, "$good.key" }, 'its correction');
is(session_field($node, 'coordinator_server'), $zk->hosts =~ s{.*//}{}r, 'its correction: the switch happens without another reload');
connects($node, 'its correction');

my $old_ca = $security->dated('old_ca', $ca, -9 * DAY, -DAY, 1);
my $chained = $security->dated('chained', $old_ca, -DAY, DAY);
append_to_file("$chained.crt", slurp_file("$old_ca.crt"));
my ($needed, $other) = map { slurp_file($_) } "$ca.crt", $security->authority('other');
sub without_line { my ($pem) = @_; return $pem =~ s/\n.*//r; }

# Returns the path of a CA file of that size, which ends with the CA in use.
sub padded { my ($bytes) = @_; return $security->secret("$bytes.crt", "\n" x ($bytes - length $needed) . $needed); }

foreach my $mistake (
	[ 'an expired certificate', qr/past\.crt" has a certificate that expired on/, client => $security->dated('past', $ca, -9 * DAY, -DAY) ],
	[ 'a certificate of the future', qr/not valid before/, client => $security->dated('future', $ca, DAY, 9 * DAY) ],
	[ 'an expired intermediate CA', qr/chained\.crt" has a certificate that expired on/, client => $chained ],
	[ 'an expired CA', qr/only expired certificates/, ca => "$old_ca.crt" ],
	[ 'a file of more than 1 MB', qr/\d\.crt" is too large/, ca => padded(MB + 1) ],
	[ 'damage to the CA in use', qr/lacks the CA that is in use/, ca => $security->secret('lost.crt', without_line($needed) . $other) ])
{
	my ($what, $pattern, @settings) = @$mistake;
	is_kept(settings(hosts => $zk->direct_hosts, @settings), $pattern, $what);
}
reconnects($node, $cut, 'a new connection before the correction');

reload_with($node, settings(), same_worker => 1);
connects($node, 'the earlier settings');
rename "$good.key", "$good.away" or die "cannot rename: $!";
reconnects($node, $cut, 'a key that has disappeared');
says($node, qr/good\.key" could not be opened.*previous settings/, 'a key that has disappeared');
rename "$good.away", "$good.key" or die "cannot rename: $!";

# The entries lack a line in the middle, the first line, and the last line.
my $bundle = $security->secret('bundle.crt', $other . without_line($other) . $other . ($other =~ s/.*\n//r) . ($other =~ s/-----END.*\n//r) . $needed);
reload_with($node, settings(ca => $bundle), same_worker => on_etcd());
logs($node, qr/WARNING: .*bundle\.crt" has 3 damaged certificates, the first after line \d+/, 'a damaged bundle');
connects($node, 'a damaged bundle');
unlike($holder->query('COMMIT'), qr/ERROR/, 'the holder commits');
$holder->quit;
restart_with($node, settings(ca => $bundle));
connects($node, 'a damaged bundle at a start');
restart_with($node, settings(ca => padded(MB)));
connects($node, 'a file of 1 MB');
unlike(log_since($node, 0), qr/expires on/, 'a lasting certificate gets no warning');

my $ending = $security->dated('ending', $ca, -90 * DAY, DAY);
restart_with($node, settings(client => $ending));
logs($node, qr/WARNING: .*ssl_cert_file expires on \d{4}-/, 'a day before the expiry');
like(sql($node, q{SELECT zk_lock_acquire('ending')}), qr/^\d+$/, 'a day before the expiry: a lock');
says($node, qr/^the certificate in \S+ expires on [^;]*$/, 'a day before the expiry');

# The open connection keeps the certificate that it began with.
$security->dated('ending', $ca, -90 * DAY, 2);
$node->reload;
says($node, qr/ending\.crt" has a certificate that expired on/, 'an expiry without a reload');

restart_with($node, settings(client => $ending));
refuses($node, qr/ending\.crt" has a certificate that expired on.*new connections fail/, 'an expired certificate at a start');
logs($node, qr/(?:a connection to ZooKeeper failed|no connection to etcd): .*ending\.crt" has a certificate that expired on/,
	'the refusal of an expired certificate');
$security->dated('ending', $ca, -DAY, 100 * DAY);
$node->reload;
connects($node, 'a renewed certificate');

SKIP:
{
	skip 'OpenSSL has providers only since version 3', 2 if `ldd \$(pg_config --pkglibdir)/zklock_etcd.so` =~ /libssl\.so\.1/;
	local $ENV{OPENSSL_CONF} = $security->secret('fips.cnf', <<'END');
openssl_conf = main
[main]
alg_section = only_fips
random = any_random
[only_fips]
default_properties = fips=yes
[any_random]
properties = -fips
seed_properties = -fips
END
	restart_with($node, settings());
	refuses($node, qr/^OpenSSL cannot set up TLS.*FIPS provider/, 'FIPS mode without its provider');
}

$zk->stop;
$zk = on_etcd() ? coordinator(name => 'lenient', proxy => 1, etcd => { tls => 1 })->start
  : secure_ensemble(name => 'lenient', tls => 1, named => 0, extra => { 'ssl.clientAuth' => 'none' });
my @lenient = (client => $security->path('past'), on_etcd() ? (ca => $zk->tls_file('ca.crt')) : ());
restart_with($node, settings(@lenient));
like(sql($node, q{SELECT zk_lock_acquire('lenient')}), qr/^\d+$/, 'an expired certificate works if the coordinator asks for none');
reconnects($node, sub { reload_with($node, settings(@lenient, hosts => $zk->direct_hosts), same_worker => 1) }, 'and permits a change of zklock.hosts');

keeps_secrets($node);
$node->stop;
done_testing();
