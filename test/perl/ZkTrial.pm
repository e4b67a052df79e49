# ZkTrial - the README's trial server, and the pages whose commands run on it.
#
# Debian's commands need root, so this module does their work with a server of the test. test/package runs the
# README's installation as it stands.
#
# Copyright (c) 2026, zklock developers

package ZkTrial;

use strict;
use warnings;

use Carp;
use Exporter 'import';
use IPC::Run ();
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils ();
use ZkReader qw(read_page connect_reader disconnect_reader);
use ZkTest;

our @EXPORT_OK = qw(start_trial on_trial);

my ($home, $zk, $clock, @servers);

sub control
{
	my ($action) = @_;
	local %ENV = (%ENV, PGPASSFILE => "$home/.pgpass", $clock ? $clock->environment : ());
	$servers[0]->$action;
	return '';
}

sub configure
{
	my ($name, $value) = @_;
	$servers[0]->append_conf('postgresql.conf', "$name = '$value'");
	return '';
}

# Like pg_createcluster: connections through TCP need a password.
sub create_cluster
{
	my ($options) = @_;
	my %setting = ($options =~ / -o ([\w.]+)=(\S+)/g, listen_addresses => '127.0.0.1', timezone => 'UTC');
	$setting{'zklock.hosts'} &&= $zk->hosts;
	$setting{'zklock.server_name'} = 'db1:5440';
	@servers = PostgreSQL::Test::Cluster->new('locks');
	$servers[0]->init(extra => [ '--auth-host=scram-sha-256', '--auth-local=trust' ]);
	configure($_, $setting{$_}) foreach sort keys %setting;
	return control('start');
}

sub with_real_port { my ($text) = @_; return $text =~ s/\b5440\b/$servers[0]->port/ger; }

sub as_postgres
{
	my ($command, $input) = @_;
	local @ENV{qw(HOME PGHOST PGDATABASE)} = ($home, $servers[0]->host, 'postgres');
	my $printed;
	return $printed if IPC::Run::run([ 'sh', '-ec', with_real_port($command) ], '<', \($input // ''), '>&', \$printed);
	return "ERROR: $command has failed: $printed";
}

# Each pattern's captures are the arguments of its function, which returns what the command prints.
my @commands = (
	[ qr/^(test\/\w+) +#/, sub { return -x $_[0] ? '' : "ERROR: no program $_[0]" } ],
	[ qr/^(apt-get|make) /, sub { return '' } ],
	[ qr/^service (etcd|zookeeper) start$/, sub { $zk = coordinator(tick => 2000)->start; return '' } ],
	[ qr/^pg_createcluster 17 locks --port 5440 --start(.*)/, \&create_cluster ],
	[ qr/^pg_dropcluster --stop 17 locks$/, sub { return '' } ],    # the test stops it at its end
	[ qr/^pg_conftool 17 locks set (\w+) '(.*)'$/, \&configure ],
	[ qr/^pg_ctlcluster 17 locks restart$/, sub { disconnect_reader(); return control('restart') } ],
	[ qr/^su - postgres -c 'psql -p 5440 (\w+)'\z/, sub { connect_reader($servers[0], $_[0]); return '' } ],
	[ qr/^su - postgres -c '(.*)' <<'END'\n((?s:.*))^END$/m, \&as_postgres ],
	[ qr/^su - postgres -c (['"])(.*)\1$/, sub { return as_postgres($_[1]) } ]);

sub run_command
{
	my ($line) = @_;
	foreach my $command (@commands)
	{
		my @arguments = $line =~ $command->[0] or next;
		return $command->[1]->(@arguments);
	}
	croak "unknown command: $line";
}

# A command is one line, together with its here-document.
sub run_shell
{
	my ($text) = @_;
	return join '', map { run_command($_) } $text =~ /^(.*<<'END'\n(?s:.*?)^END|.+)$/mg;
}

# Follows a page on the trial server. %setting adds to that of ZkReader's read_page.
sub on_trial
{
	my ($page, %setting) = @_;
	return read_page($page, { servers => \@servers, shell => \&run_shell, adapt => \&with_real_port, %setting });
}

# Follows the README, and returns its server and its coordinator. The server can have a ZkTest::Clock.
# The block "overview" comes before the installation and the database that it needs, so the caller runs it later.
sub start_trial
{
	($clock) = @_;
	$home = PostgreSQL::Test::Utils::tempdir();
	on_trial('README.md', omit => [ 'overview', on_etcd() ? 'zookeeper' : 'etcd' ]);
	return ($servers[0], $zk);
}

1;
