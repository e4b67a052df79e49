# ZkSecurity - a certificate authority and a Kerberos realm with a real KDC, for tests.
#
#	my $security = ZkSecurity->new;
#	my $zk = ZkSecureEnsemble->new(security => $security, tls => 1, sasl => 'gssapi')->start;
#	... $security->tls_settings . $security->sasl_settings('gssapi') ...
#
# All files are in one temporary directory. It goes, with the KDC, when the test ends.
#
# Copyright (c) 2026, zklock developers

package ZkSecurity;

use strict;
use warnings;

use Carp;
use File::Path qw(make_path);
use File::Temp qw(tempdir);
use IO::Socket::INET;
use POSIX qw(strftime);
use ZkProcess;

use constant REALM => 'ZKLOCK.TEST';

# The password of the SASL user zklock. Tests search the logs for it.
use constant PASSWORD => 'hunter2-of-zklock';

my @new_key = qw(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes);
my @live;

sub _program { my ($name) = @_; return (grep { -x } map { "$_/$name" } split(/:/, $ENV{PATH}), '/usr/sbin')[0]; }

# missing(@needs): why a test with 'tls' or 'gssapi' cannot run here, or undef.
sub missing
{
	my (@needs) = @_;
	my %package = (openssl => 'openssl');
	@package{qw(krb5kdc kadmin.local kinit)} = qw(krb5-kdc krb5-admin-server krb5-user) if grep { $_ eq 'gssapi' } @needs;
	my ($program) = grep { !_program($_) } sort keys %package;
	return $program && "no $program (package $package{$program})";
}

# ZkSecurity->new(%options)
#
#	lifetime	of the tickets of the principal zklock (default 1h)
#	clock_skew	for how many seconds an expired ticket is still accepted (default 300)
sub new
{
	my ($class, %opt) = @_;
	my $self = bless { lifetime => '1h', clock_skew => 300, %opt, owner => $$ }, $class;
	$self->{dir} = tempdir('zklock-security-XXXXXX', TMPDIR => 1);
	@$self{qw(keeper keeper_pipe)} = start_keeper($self->{dir});
	push @live, $self;
	return $self;
}

sub path { my ($self, $name) = @_; return "$self->{dir}/$name"; }

# run($program, @arguments): run a tool, and croak with its output if it fails.
sub run
{
	my ($self, $program, @arguments) = @_;
	my $log = $self->path('tool.log');
	unlink $log;
	make_path($self->path('tool'));
	waitpid start_kept($self->path('tool'), $log, _program($program), @arguments), 0;
	croak "$program @arguments: " . read_file($log) if $? != 0;
	unlink $self->path('tool/pid');
	return;
}

# secret($name, $content): replace a file atomically with one that only its owner can read. Returns its path.
sub secret
{
	my ($self, $name, $content) = @_;
	my $path = $self->path($name);
	write_file("$path.new", $content);
	chmod 0600, "$path.new";
	rename "$path.new", $path or croak "$path: $!";
	return $path;
}

# ---------------------------------------------------------------------
# Certificates. Each is created when it is first needed.

# authority($name): the path of that CA's certificate (default ca).
sub authority
{
	my ($self, $name) = @_;
	my $path = $self->path($name //= 'ca');
	$self->run('openssl', qw(req -x509 -days 2), @new_key, '-subj', "/CN=$name", '-keyout', "$path.key", '-out', "$path.crt")
	  unless -e "$path.crt";
	return "$path.crt";
}

# certificate($name, ca => $authority, days => 2): returns PATH. The files are PATH.crt, PATH.key, and
# PATH.pem with both. $name can be an address.
sub certificate
{
	my ($self, $name, %opt) = @_;
	my $path = $self->path($name);
	return $path if -e "$path.pem";
	my $ca = $self->authority($opt{ca}) =~ s/\.crt$//r;
	write_file("$path.ext", 'subjectAltName=' . ($name =~ /^[\d.]+$/ ? 'IP' : 'DNS') . ":$name\n");
	$self->run('openssl', 'req', @new_key, '-subj', "/CN=$name", '-keyout', "$path.key", '-out', "$path.csr");
	$self->run('openssl', qw(x509 -req -CAcreateserial -days), $opt{days} // 2, '-in', "$path.csr", '-CA', "$ca.crt", '-CAkey', "$ca.key",
		'-extfile', "$path.ext", '-out', "$path.crt");
	$self->secret("$name.pem", read_file("$path.key") . read_file("$path.crt"));
	return $path;
}

# dated($name, $ca, $from, $to, $is_ca): a certificate that is valid between those seconds from now. $ca and the
# result are paths without .crt or .key.
sub dated
{
	my ($self, $name, $ca, @rest) = @_;
	my ($from, $to) = map { strftime('%Y%m%d%H%M%SZ', gmtime(time + $_)) } @rest[ 0, 1 ];
	my $constraint = $rest[2] ? 'TRUE' : 'FALSE';
	my $path = $self->path($name);
	write_file("$path.index", '');
	write_file("$path.cnf", <<"END");
[signer]
database = $path.index
new_certs_dir = $self->{dir}
rand_serial = yes
default_md = sha256
policy = names
x509_extensions = extensions
[names]
commonName = supplied
[extensions]
basicConstraints = CA:$constraint
END
	$self->run('openssl', 'req', @new_key, '-subj', "/CN=$name", '-keyout', "$path.key", '-out', "$path.csr");
	$self->run('openssl', qw(ca -batch -notext -name signer -config), "$path.cnf", '-cert', "$ca.crt", '-keyfile', "$ca.key",
		'-startdate', $from, '-enddate', $to, '-in', "$path.csr", '-out', "$path.crt");
	return $path;
}

# tls_settings(ca => $authority, client => $name): lines for postgresql.conf. The client '' has no certificate.
sub tls_settings
{
	my ($self, %opt) = @_;
	my $client = $opt{client} // 'zklock';
	my @files = $client eq '' ? ('', '') : map { $self->certificate($client) . ".$_" } qw(crt key);
	return sprintf "zklock.ssl_ca_file = '%s'\nzklock.ssl_cert_file = '%s'\nzklock.ssl_key_file = '%s'\n", $self->authority($opt{ca}), @files;
}

# The lines that turn PostgreSQL's own TLS on, so that the postmaster has initialized OpenSSL before it
# starts the worker. Empty for a server without TLS.
sub server_settings
{
	my ($self) = @_;
	my $pg_config = $ENV{PGCONFIG} || 'pg_config';
	return '' unless `$pg_config --configure` =~ /--with-(?:ssl=)?openssl/;
	my $path = $self->certificate('postgres');
	return "ssl = on\nssl_cert_file = '$path.crt'\nssl_key_file = '$path.key'\n";
}

# The options that make a Java client of ZooKeeper use TLS, with the certificate zklock.
sub java_tls_options
{
	my ($self) = @_;
	return map { "-Dzookeeper.$_" } 'client.secure=true', 'clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty',
	  'ssl.keyStore.location=' . $self->certificate('zklock') . '.pem', 'ssl.trustStore.location=' . $self->authority, 'ssl.trustStore.type=PEM';
}

# ---------------------------------------------------------------------
# Kerberos. The KDC starts when the first keytab is needed. The environment then leads all programs of
# the test to it, so a test has one realm.

sub _start_kdc
{
	my ($self) = @_;
	my $realm = REALM;
	my $socket = IO::Socket::INET->new(LocalAddr => '127.0.0.1', Proto => 'tcp', Listen => 1) or croak "no free port: $!";
	my $address = '127.0.0.1:' . $socket->sockport;
	close $socket;

	make_path($self->path('kdc'));
	write_file($self->path('krb5.conf'), <<"END");
[libdefaults]
default_realm = $realm
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
rdns = false
qualify_shortname = ""
clockskew = $self->{clock_skew}
[realms]
$realm = {
kdc = $address
}
END
	write_file($self->path('kdc.conf'), <<"END");
[kdcdefaults]
kdc_listen = $address
kdc_tcp_listen = $address
[realms]
$realm = {
database_name = $self->{dir}/kdc/principals
key_stash_file = $self->{dir}/kdc/stash
default_principal_flags = +preauth
disable_last_success = true
}
[logging]
kdc = FILE:$self->{dir}/kdc/log
END
	@ENV{qw(KRB5_CONFIG KRB5_KDC_PROFILE KRB5CCNAME KRB5_CLIENT_KTNAME)} = map { $self->path($_) } qw(krb5.conf kdc.conf ccache no-keytab);
	$self->run(qw(kdb5_util create -s -P master));
	$self->{kdc} = start_kept($self->path('kdc'), $self->path('kdc/log'), _program('krb5kdc'), '-n');
	poll(sub { $self->kdc_log =~ /commencing operation/ }, 60) or croak 'the KDC does not start: ' . $self->kdc_log;
	return;
}

sub kdc_log { my ($self) = @_; return read_file($self->path('kdc/log')) // ''; }

# tickets_issued($client, $server): how many the KDC has issued. The names have no realm.
sub tickets_issued
{
	my ($self, $client, $server) = @_;
	return scalar(() = $self->kdc_log =~ /TGS_REQ.*ISSUE.* \Q$client\E@\S+ for \Q$server\E@/g);
}

# krb5_conf($name, $edit): the path of a copy of krb5.conf, which $edit has changed in $_.
sub krb5_conf
{
	my ($self, $name, $edit) = @_;
	local $_ = read_file($self->path('krb5.conf'));
	$edit->();
	return $self->secret("$name.conf", $_);
}

sub freeze_kdc
{
	my ($self) = @_;
	kill 'STOP', $self->{kdc};
	poll(sub { process_state($self->{kdc}) eq 'T' }, 60) or croak 'the KDC does not stop';
	return;
}

sub thaw_kdc { my ($self) = @_; kill 'CONT', $self->{kdc}; return; }

sub _keytab_name { my ($principal) = @_; return ($principal =~ tr{/}{_}r) . '.keytab'; }

# keytab($principal): the path of its keytab.
sub keytab
{
	my ($self, $principal) = @_;
	my $path = $self->path(_keytab_name($principal));
	return $path if $self->{principals}{$principal}++;
	$self->_start_kdc unless $self->{kdc};
	$self->run(qw(kadmin.local addprinc -nokey -maxlife), $principal eq 'zklock' ? $self->{lifetime} : '1h', $principal);
	return $self->new_key($principal);
}

# new_key($principal): change its key, and replace its keytab. Returns the path.
sub new_key
{
	my ($self, $principal) = @_;
	my $fresh = $self->path('fresh.keytab');
	$self->run(qw(kadmin.local ktadd -k), $fresh, $principal);
	my $path = $self->path(_keytab_name($principal));
	rename $fresh, $path or croak "$path: $!";
	return $path;
}

# Put a ticket of the principal zklock into the default cache.
sub kinit { my ($self) = @_; return $self->run(qw(kinit -k -t), $self->keytab('zklock'), 'zklock'); }

# ---------------------------------------------------------------------
# SASL

# sasl_settings($mechanism, $file): lines for postgresql.conf. The default file has valid credentials.
sub sasl_settings
{
	my ($self, $mechanism, $file) = @_;
	$file //= $mechanism eq 'gssapi' ? $self->keytab('zklock') : $self->secret('credentials', 'zklock:' . PASSWORD . "\n");
	return "zklock.sasl = '$mechanism'\nzklock.credentials_file = '$file'\n";
}

# jaas_kerberos($section, $principal): a section of a JAAS file. A server needs no KDC.
sub jaas_kerberos
{
	my ($self, $section, $principal) = @_;
	return sprintf qq(%s { com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true isInitiator=%s keyTab="%s" principal="%s\@%s"; };\n),
	  $section, $section eq 'Server' ? 'false' : 'true', $self->keytab($principal), $principal, REALM;
}

# jaas_digest($section, option => value, ...): likewise for DIGEST-MD5.
sub jaas_digest
{
	my ($self, $section, %options) = @_;
	return "$section { org.apache.zookeeper.server.auth.DigestLoginModule required "
	  . join(' ', map { qq($_="$options{$_}") } sort keys %options) . "; };\n";
}

END
{
	local $?;
	foreach my $security (grep { $_->{owner} == $$ } @live)
	{
		if ($security->{kdc})
		{
			kill 'KILL', $security->{kdc};
			waitpid $security->{kdc}, 0;
			unlink $security->path('kdc/pid');
		}
		close $security->{keeper_pipe};
		waitpid $security->{keeper}, 0;
	}
}

1;
