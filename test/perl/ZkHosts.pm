# ZkHosts - follow pages of the manual whose commands run as root on several Debian hosts.
#
# Each host is a directory, and all of them use the loopback address. The blocks run in bash, where functions
# replace the commands that need root. A test starts any service other than PostgreSQL itself.
#
# Copyright (c) 2026, zklock developers

package ZkHosts;

use strict;
use warnings;

use Carp;
use Cwd qw(abs_path);
use Exporter 'import';
use File::Copy qw(copy);
use File::Path qw(make_path);
use IPC::Run ();
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils qw(slurp_file append_to_file);
use Test::More ();
use ZkManual qw(check_output named_blocks);
use ZkTest;

our @EXPORT_OK = qw(require_packages open_page take unused_blocks home on_host set_prelude type_in shell follow
  check_block give add_node create_cluster configure installed_server problems);

my $top = abs_path(PostgreSQL::Test::Utils::tempdir());
my $examples = abs_path('doc/examples');
my ($page, %block, @unused, %node, %port, %prelude);
my $typed = '';

my $functions = <<'END';
apt-get() { :; }
dpkg-divert() { :; }
systemctl() { :; }
install() { if [ "$1" = -o ]; then shift 2; fi; command install "$@"; }
su() { [ "$1 $2 $3" = '- postgres -c' ] && sh -ec "$4"; }
runuser() { [ "$1 $2 $3" = '-u postgres --' ] && "${@:4}"; }
pg_conftool() { [ "$1 $2 $3" = '17 main set' ] && echo "$4 = '${5/\*/127.0.0.1}'" >>"$PGDATA/postgresql.conf"; }
service() {
	case $* in
		'postgresql start') pg_ctl status >/dev/null ;;
		'postgresql restart') pg_ctl -s -l "$SERVER_LOG" restart ;;
		*) echo "$*" >>"$HOME/services" ;;
	esac
}
END

# Skips the file unless the packages that the pages install are there.
sub require_packages
{
	my $pg_config = $ENV{PGCONFIG} || 'pg_config';
	chomp(my $share = `$pg_config --sharedir`);
	Test::More::plan(skip_all => 'no pg_cron (package postgresql-NN-cron)')
	  unless -e "$share/extension/pg_cron.control";
	Test::More::plan(skip_all => 'no openssl (package openssl)')
	  unless grep { -x "$_/openssl" } split /:/, $ENV{PATH};
	return;
}

# Selects the page from which take, follow and check_block read.
sub open_page
{
	($page) = @_;
	my @blocks = named_blocks($page);
	%block = @blocks;
	@unused = grep { exists $block{$_} } @blocks;
	return;
}

# Returns a block, which must be the next one of the page or one that was used before.
sub take
{
	my ($name) = @_;
	shift @unused if @unused && $unused[0] eq $name;
	croak "the block $name is missing or out of order" if !exists $block{$name} || grep { $_ eq $name } @unused;
	return $block{$name};
}

sub unused_blocks { return "@unused"; }

# Returns the directory of a host, and creates it at the first call.
sub home
{
	my ($host) = @_;
	make_path(map { "$top/$host/$_" } qw(etc/default opt usr/bin));
	return "$top/$host";
}

# Returns the port that stands for a port of a coordinator's node.
sub port_of
{
	my ($host, $port) = @_;
	return $port{"$host:$port"} //= PostgreSQL::Test::Cluster::get_free_port();
}

# Returns the text with this test's paths and addresses.
sub on_host
{
	my ($host, $text) = @_;
	$text =~ s{(?<![\w/])(/etc/|/opt\b|/usr/bin|/var/lib/|/var/log/)}{$top/$host$1}g;
	$text =~ s{/usr/share/doc/postgresql-17-zklock/doc/examples}{$examples}g;
	$text =~ s{\b(zk\d):2888:\K3888\b}{port_of($1, 3888)}ge;
	$text =~ s{\b(etcd\d|zk\d):(\d+)}{'127.0.0.1:' . port_of($1, $2)}ge;
	$text =~ s{\b0\.0\.0\.0:(\d+)}{'127.0.0.1:' . port_of($host, $1)}ge;
	$text =~ s{(?:Port=|nc (?:-w \d+ )?127\.0\.0\.1 )\K(\d+)}{port_of($host, $1)}ge;
	$text =~ s{host '(\w+)', port '5432'}{"host '127.0.0.1', port '" . $node{$1}->port . "'"}ge;
	$text =~ s{host=/run/postgresql}{'host=' . $node{$host}->host}e;
	return $text;
}

# Sets the lines that put each later shell of a host where the page has left it.
sub set_prelude
{
	my ($host, $lines) = @_;
	$prelude{$host} = $lines;
	return;
}

# Sets the line that the reader types at each later prompt.
sub type_in
{
	($typed) = @_;
	return;
}

# Runs a script on a host, and returns what it prints. An error ends the test.
sub shell
{
	my ($host, $script) = @_;
	my $node = $node{$host};
	my $home = home($host);
	my %server;
	%server = (PGHOST => $node->host, PGPORT => $node->port, PGDATA => $node->data_dir, SERVER_LOG => $node->logfile)
	  if $node;
	local %ENV = (%ENV, %server, HOME => $home, PGPASSFILE => "$home/.pgpass", PGDATABASE => 'postgres');
	my $file = "$top/printed";
	my $text = "cd '$home'\n$functions" . on_host($host, ($prelude{$host} // '') . $script);

	# The input is a file, because a pipe would break if the script ends without reading it.
	unlink "$top/typed";
	append_to_file("$top/typed", "$typed\n");
	IPC::Run::run([ 'bash', '-euc', $text ], '<', "$top/typed", '>&', $file)
	  or croak "$host: $script\nhas failed: " . slurp_file($file);
	return slurp_file($file);
}

# Runs a block of shell commands on each host, as one test each.
sub follow
{
	my ($name, @hosts) = @_;
	Test::More::unlike(shell($_, take($name)), qr/ERROR|WARNING|FATAL|Error/, "$name runs on $_") foreach @hosts;
	return;
}

# Compares what a block has printed with the page. Each server gets the name that it has there.
sub check_block
{
	my ($name, $printed) = @_;
	my ($output) = slurp_file($page) =~ /^```\w+ $name\n(?:(?!```).*\n)*```\n```output\n((?s:.*?))^```$/m;
	foreach my $host (keys %node)
	{
		my $port = $node{$host}->port;
		$printed =~ s/\S+:$port\b/$host:5432/g;
	}
	return check_output({ output => $output }, $printed, $name);
}

# Copies files into a host's directory.
sub give
{
	my ($host, @files) = @_;
	copy($_, home($host)) or croak "cannot copy $_: $!" foreach @files;
	return;
}

# Returns a new PostgreSQL::Test::Cluster, to which the host's commands connect.
sub add_node
{
	my ($host) = @_;
	return $node{$host} = PostgreSQL::Test::Cluster->new($host);
}

# Returns a running server like Debian's cluster "main". With remote => 1, the other hosts are to reach it. It then
# has TLS, and accepts no connection over TCP until a page permits that.
sub create_cluster
{
	my ($host, %option) = @_;
	my $node = add_node($host);
	my $directory = home($host) . '/etc/postgresql/17/main';
	make_path("$directory/conf.d");
	$node->init(extra => [ '--auth-local=trust', '--auth-host=scram-sha-256' ]);
	$node->append_conf('postgresql.conf', "wal_level = replica\nmax_wal_senders = 2");
	$node->append_conf('postgresql.conf', "include_dir = '$directory/conf.d'");
	symlink $node->data_dir . '/pg_hba.conf', "$directory/pg_hba.conf" or croak "symlink: $!";
	if ($option{remote})
	{
		shell($host, 'echo local all all trust >$PGDATA/pg_hba.conf; umask 077; cd $PGDATA;'
			  . 'openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=side -keyout server.key -out server.crt');
	}
	$node->append_conf('postgresql.conf', $option{remote} ? 'ssl = on' : "listen_addresses = '127.0.0.1'");
	$node->start;
	return $node;
}

# Adds settings to a host's zklock.conf.
sub configure
{
	my ($host, $settings) = @_;
	append_to_file(home($host) . '/etc/postgresql/17/main/conf.d/zklock.conf', on_host($host, $settings));
	return;
}

# Returns a server as doc/install.md leaves it, with the scheduler, but on a coordinator of ZkTest.
sub installed_server
{
	my ($host, $zk) = @_;
	my %step = named_blocks('doc/install.md');
	my $node = create_cluster($host);
	configure($host, "shared_preload_libraries = 'zklock'\nzklock.hosts = '" . $zk->hosts . "'\n");
	configure($host, "zklock.server_tick_time = $zk->{tick}ms\n") unless on_etcd();
	configure($host, $step{'tcp-settings'});
	shell($host, $step{extension} . $step{scheduler});
	sql($node, $step{'application-role'}, 'jobs');
	$node->poll_query_until('jobs', q{SELECT lease_left > '0' FROM zk_session}) or croak "$host gets no lease";
	return $node;
}

# Returns the rows of zk_check() that are not ok, except a warning of the coordinator's version.
sub problems
{
	my ($host) = @_;
	return sql($node{$host}, <<'END', 'jobs');
SELECT subject, status, detail FROM zk_check()
WHERE status <> 'ok' AND (subject, status) <> ('coordinator version', 'warning')
END
}

1;
