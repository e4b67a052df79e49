# The steps of doc/install.md, in their order, lead to a job that runs and a zk_check() that gives only "ok".
#
# Each host is a directory, and all of them use the loopback address. The blocks run in bash, where functions
# replace the commands that need root or the network. test/long/recommended provides an etcd that is fit for
# production. With an older one, its version must be the only problem.

use strict;
use warnings;

use Cwd qw(abs_path);
use File::Copy qw(copy);
use File::Path qw(make_path);
use IPC::Run ();
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use ZkAlerts qw(promtool);
use ZkManual qw(named_blocks);
use ZkTest;

etcd_only('the installation uses etcd');
my $pg_config = $ENV{PGCONFIG} || 'pg_config';
chomp(my $share = `$pg_config --sharedir`);
plan skip_all => 'no pg_cron (package postgresql-NN-cron)' unless -e "$share/extension/pg_cron.control";
plan skip_all => 'no openssl (package openssl)' unless grep { -x "$_/openssl" } split /:/, $ENV{PATH};

my @blocks = named_blocks('doc/install.md');
my %block = @blocks;
my @unused = grep { exists $block{$_} } @blocks;
my $top = abs_path(PostgreSQL::Test::Utils::tempdir());
my $examples = abs_path('doc/examples');
my @members = qw(etcd1 etcd2 etcd3);
my @servers = qw(pg1 pg2);
my %port = map { ($_ => PostgreSQL::Test::Cluster::get_free_port()) } map { ("$_:2379", "$_:2380") } @members;
my (%node, @processes);
END { local $? = $?; $_->kill_kill foreach @processes; }

my $functions = <<'END';
apt-get() { :; }
dpkg-divert() { :; }
install() { if [ "$1" = -o ]; then shift 2; fi; command install "$@"; }
su() { [ "$1 $2 $3" = '- postgres -c' ] && sh -ec "$4"; }
pg_conftool() { [ "$1 $2 $3" = '17 main set' ] && echo "$4 = '${5/\*/127.0.0.1}'" >>"$PGDATA/postgresql.conf"; }
service() { if [ "$1" = postgresql ]; then pg_ctl -s -l "$SERVER_LOG" "$2"; else echo "$*" >>services; fi; }
curl() {
	local release program
	release=$(basename "$2" .tar.gz)
	mkdir -p "download/$release"
	for program in etcd etcdctl etcdutl; do
		printf '#!/bin/sh\nexec %s "$@"\n' "$(command -v "$program")" >"download/$release/$program"
	done
	tar -C download -czf "$release.tar.gz" "$release"
}
END

# Returns a block, which must be the next one of the page or one that was used before.
sub take
{
	my ($name) = @_;
	shift @unused if @unused && $unused[0] eq $name;
	die "the block $name is missing or out of order" if !exists $block{$name} || grep { $_ eq $name } @unused;
	return $block{$name};
}

# Returns the text with this test's paths and addresses.
sub on_host
{
	my ($host, $text) = @_;
	$text =~ s{/usr/share/doc/postgresql-17-zklock/doc/examples}{$examples}g;
	$text =~ s{(?<![\w/])(/etc/|/usr/bin|/var/lib/)}{$top/$host$1}g;
	$text =~ s{\b(etcd\d:23\d\d)\b}{127.0.0.1:$port{$1}}g;
	$text =~ s{\b0\.0\.0\.0(:\d+)}{127.0.0.1:$port{"$host$1"}}g;
	$text =~ s{target_host=ledger -v target_port=5432}{'target_host=127.0.0.1 -v target_port=' . $node{ledger}->port}e;
	$text =~ s{host=/run/postgresql}{'host=' . $node{$host}->host}e;
	return $text;
}

# Runs a script on a host, and returns what it prints. An error ends the test.
sub shell
{
	my ($host, $script) = @_;
	my $node = $node{$host};
	local %ENV = (%ENV, HOME => "$top/$host", PGPASSFILE => "$top/$host/.pgpass", PGDATABASE => 'postgres',
		$node ? (PGHOST => $node->host, PGPORT => $node->port, PGDATA => $node->data_dir, SERVER_LOG => $node->logfile) : ());
	my $file = "$top/printed";
	IPC::Run::run([ 'bash', '-euc', "cd '$top/$host'\n$functions" . on_host($host, $script) ], '<', '/dev/null', '>&', $file)
	  or die "$host: $script\nhas failed: " . slurp_file($file);
	return slurp_file($file);
}

sub follow
{
	my ($name, @hosts) = @_;
	unlike(shell($_, take($name)), qr/ERROR|WARNING|FATAL|Error/, "$name runs on $_") foreach @hosts;
	return;
}

sub give
{
	my ($host, @files) = @_;
	copy($_, "$top/$host") or die "cannot copy $_: $!" foreach @files;
	return;
}

# Like Debian's cluster "main". Only the servers with pg_cron accept passwords from localhost.
sub create_cluster
{
	my ($host) = @_;
	my $node = $node{$host} = PostgreSQL::Test::Cluster->new($host);
	my $directory = "$top/$host/etc/postgresql/17/main";
	make_path("$directory/conf.d");
	$node->init(extra => [ '--auth-local=trust', '--auth-host=' . ($host eq 'ledger' ? 'reject' : 'scram-sha-256') ]);
	$node->append_conf('postgresql.conf', "include_dir = '$directory/conf.d'");
	symlink $node->data_dir . '/pg_hba.conf', "$directory/pg_hba.conf" or die "symlink: $!";
	if ($host eq 'ledger')
	{
		shell($host, 'echo local all all trust >$PGDATA/pg_hba.conf; umask 077; cd $PGDATA;'
			  . 'openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ledger -keyout server.key -out server.crt');
	}
	$node->append_conf('postgresql.conf', $host eq 'ledger' ? 'ssl = on' : "listen_addresses = '127.0.0.1'");
	$node->start;
	return;
}

sub start_member
{
	my ($host) = @_;
	is(slurp_file("$top/$host/services"), "etcd stop\netcd start\n", "$host starts its service");
	my @settings = grep { /^ETCD_/ } split /\n/, on_host($host, slurp_file("$top/$host/etc/default/etcd"));
	push @processes, IPC::Run::start([ 'env', '-i', @settings, "$top/$host/usr/bin/etcd" ], '<', '/dev/null', '>&', "$top/$host/log");
	return;
}

# Returns the rows of zk_check() that are not ok.
sub problems
{
	my ($host) = @_;
	return sql($node{$host}, q{SELECT subject, status, detail FROM zk_check() WHERE status <> 'ok'}, $host eq 'ledger' ? 'accounts' : 'jobs');
}

make_path(map { ("$top/$_/etc/default", "$top/$_/usr/bin") } @members, @servers, qw(checkout ledger monitor));

# 1. test/package builds and installs the packages.
take('packages');
create_cluster($_) foreach @servers, 'ledger';
follow('install-packages', @servers, 'ledger');

# 2.
make_path("$top/checkout/doc/examples");
append_to_file("$top/checkout/doc/examples/certificates.sh", slurp_file("$examples/certificates.sh") =~ s/DNS:%s/DNS:%s,IP:127.0.0.1/r);
follow('certificates', 'checkout');
give($_, "$top/checkout/zklock-ca.crt") foreach @members, @servers;
give($_, "$top/checkout/$_.crt", "$top/checkout/$_.key", "$examples/etcd.env") foreach @members;
follow('etcd-release', @members);
my ($series, $patch) = $block{'etcd-release'} =~ m{^release=etcd-v(3\.\d+)\.(\d+)-.*/download/v\1\.\2/}ms or die 'no release';
my ($oldest) = slurp_file('doc/etcd.md') =~ /use\sat\sleast\s[^*]*?\Q$series\E\.(\d+)/ or die "the series $series is not recommended";
cmp_ok($patch, '>=', $oldest, 'the page installs a recommended release');
foreach my $host (@members)
{
	is(shell($host, take('etcd-member') =~ s/\Aname=etcd1$/name=$host/mr), '', "etcd-member runs on $host");
	start_member($host);
}

# 3.
my $exports = join '', $block{'etcd-user'} =~ /^(export .*\n)/mg;
poll_until(sub { shell('etcd1', "${exports}etcdctl endpoint health && echo ready || :") =~ /^ready$/m }) // die slurp_file("$top/etcd1/log");
follow('etcd-user', 'etcd1');
like(shell('etcd1', "${exports}etcdctl get /zklock/ || :"), qr/user name is empty/, 'etcd refuses a client without a user');
like(shell('etcd1', "${exports}etcdctl --user zklock:secret put /other 1 || :"), qr/permission denied/, "and zklock's user outside its prefix");

# 4. and 5.
follow('credentials', @servers);
append_to_file("$top/$_/etc/postgresql/17/main/conf.d/zklock.conf", on_host($_, take('server-settings'))) foreach @servers;
append_to_file("$top/$_/etc/postgresql/17/main/conf.d/zklock.conf", take('tcp-settings')) foreach @servers, 'ledger';
follow('extension', @servers);

# 6.
follow('target', 'ledger');
follow('job', @servers);
sql($node{pg1}, q{SELECT zk_job_add_tick('billing/nightly')}, 'jobs');

# 7.
follow('exporter', @servers);
foreach my $host (@servers)
{
	my ($source, $file) = split /\n/, shell($host, '. /etc/default/prometheus-postgres-exporter; echo "$DATA_SOURCE_NAME"; echo "${ARGS#--extend.query-path=}"');
	my @queries = slurp_file($file) =~ /^  query: \|\n((?:    .*\n)+)/mg;
	like($node{$host}->safe_psql('jobs', join(';', @queries), connstr => "$source port=" . $node{$host}->port),
		qr{billing/nightly}, "the exporter's role runs its queries on $host");
}
give('monitor', "$examples/prometheus-rules.yml");
append_to_file("$top/monitor/prometheus.yml", take('prometheus'));
SKIP:
{
	my $promtool = promtool() or skip 'no promtool, and no package prometheus that has it', 1;
	command_like([ $promtool, qw(check config), "$top/monitor/prometheus.yml" ], qr/SUCCESS: [1-9]\d* rules found/, 'Prometheus loads the alerts');
}

# 8.
foreach my $host (@servers)
{
	ok($node{$host}->poll_query_until('jobs', 'SELECT last_called_at IS NOT NULL AND last_tick IS NOT NULL FROM zk_jobs'), "pg_cron calls the job on $host");
}
is(sql($node{ledger}, 'SELECT count(*) FROM entry', 'accounts'), 1, 'one of them has run the tick');

my ($own_series, $own_patch) = EtcdCluster::version() =~ /^(\d+\.\d+)\.(\d+)/;
my ($minimum) = slurp_file('doc/etcd.md') =~ /use\sat\sleast\s[^*]*?\Q$own_series\E\.(\d+)/;
my $is_recommended = defined $minimum && $own_patch >= $minimum;
foreach my $host (@servers)
{
	my $printed = shell($host, take('check'));
	like($printed, qr/^ servers +\| ok +\|(?=.*:@{[ $node{pg1}->port ]}")(?=.*:@{[ $node{pg2}->port ]}")/m, "$host names both servers");
	if ($is_recommended) { is(problems($host), '', "zk_check() gives only ok on $host, with etcd " . EtcdCluster::version()); }
	else { like(problems($host), qr/\A[^|]*version\|warning\|.*\z/, "zk_check() objects only to the version of etcd on $host"); }
}
like(shell('ledger', take('check') =~ s/\bjobs\b/accounts/r), qr/\| ok +\|/, 'the check runs in the target');
is(problems('ledger'), '', 'and gives only ok');
is("@unused", '', 'every block of the page was used');

$_->stop foreach values %node;
done_testing();
