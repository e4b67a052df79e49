# ZkArchive - set up the nightly archive of doc/archive.md from its example files.
#
# pg_cron starts nothing on these servers. call_archive() makes the call that its entry names.
#
# Copyright (c) 2026, zklock developers

package ZkArchive;

use strict;
use warnings;

use Exporter 'import';
use IPC::Run ();
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils qw(append_to_file slurp_file);
use Test::More ();
use ZkTest;

our @EXPORT_OK = qw(require_pg_cron job_server data_server run_file must_run create_tables server_variables
  set_command archive_call call_archive night);

sub require_pg_cron
{
	my $pg_config = $ENV{PGCONFIG} || 'pg_config';
	chomp(my $share = `$pg_config --sharedir`);
	Test::More::plan(skip_all => 'no pg_cron (package postgresql-NN-cron)')
	  unless -e "$share/extension/pg_cron.control";
	return;
}

sub job_server
{
	my ($name, $zk) = @_;
	return zk_server($name, $zk, conf => "shared_preload_libraries = 'zklock, pg_cron'\ncron.max_running_jobs = 0");
}

# A server without the preloaded library, which asks archiver for its password.
sub data_server
{
	my ($name, @databases) = @_;
	my $node = PostgreSQL::Test::Cluster->new($name);
	$node->init(allows_streaming => 1);
	my $file = $node->data_dir . '/pg_hba.conf';
	my $rules = slurp_file($file);
	unlink $file;
	append_to_file($file, "local all archiver scram-sha-256\n$rules");
	$node->start;
	sql($node, "CREATE DATABASE $_") foreach @databases;
	return $node;
}

# Runs a file with psql, and returns what it prints. If psql fails, the first line is "failed". A name without
# a directory is one of doc/examples. An undefined variable is omitted.
sub run_file
{
	my ($node, $database, $file, %variables) = @_;
	my @options = map { ('-v', "$_=$variables{$_}") } grep { defined $variables{$_} } sort keys %variables;
	$file = "doc/examples/$file" unless $file =~ m{/};
	my $has_succeeded =
	  IPC::Run::run([ 'psql', '-XAtq', @options, '-f', $file, $node->connstr($database) ], '>&', \my $printed);
	return $has_succeeded ? $printed : "failed\n$printed";
}

sub must_run
{
	my (@arguments) = @_;
	my $printed = run_file(@arguments);
	die "$arguments[2]: $printed" if $printed =~ /\Afailed|WARNING/;
	return $printed;
}

# Creates the page's sample tables in the databases shop and history, and grants the privileges.
sub create_tables
{
	my ($source, $destination, $password) = @_;
	my $sample = slurp_file('doc/examples/archive_sample.sql');
	sql($source, $sample, 'shop');
	sql($destination, $sample =~ s/^INSERT .*\n//mgr, 'history');
	foreach my $table (qw(orders order_line event))
	{
		my %variables = (table => $table, password => $password);
		must_run($source, 'shop', 'archive_source.sql', %variables);
		must_run($destination, 'history', 'archive_destination.sql', %variables);
	}
	return;
}

# Returns the variables of archive_server.sql for a source and a destination on one server.
sub server_variables
{
	my ($data) = @_;

	# The scheduled tick must not fall into the test.
	my $schedule = sprintf '0 %d * * *', ((gmtime)[2] + 12) % 24;
	return (
		password => 'change me', schedule => $schedule,
		source_host => $data->host, source_port => $data->port, source_database => 'shop',
		destination_host => $data->host, destination_port => $data->port, destination_database => 'history');
}

sub set_command
{
	my ($node, $command) = @_;
	sql($node, "CREATE OR REPLACE FUNCTION archive.command() RETURNS text RETURN \$command\$$command\$command\$");
	return;
}

# Returns the statement of pg_cron's entry.
sub archive_call
{
	my ($node) = @_;
	return sql($node, q{SELECT command FROM cron.job WHERE jobname = 'archive'});
}

# Makes that call, or runs another statement as archiver, and returns what it prints.
sub call_archive
{
	my ($node, $statement) = @_;
	my $session = ZkTest::Session->new($node, user => 'archiver');
	my $printed = $session->query($statement // archive_call($node));
	$session->quit;
	return $printed;
}

# Adds a tick, and returns what its first call prints.
sub night
{
	my ($node) = @_;
	sql($node, q{SELECT zk_job_add_tick('archive')});
	return call_archive($node);
}

1;
