# ZkArchive - set up the nightly archive of doc/archive.md from its blocks and its script.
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
use ZkManual qw(named_blocks);
use ZkTest;

our @EXPORT_OK = qw(require_pg_cron job_server data_server edited_script install must_install create_role grant_tables
  create_tables store_schedule server_variables set_command archive_call call_archive night);

my %block = named_blocks('doc/archive.md');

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

# Returns archive.sql with other values for its variables. "steps" is a function that edits $_, the whole text.
sub edited_script
{
	my (%variables) = @_;
	local $_ = slurp_file('doc/examples/archive.sql');
	foreach my $name (grep { /^(?:source|destination)_/ } keys %variables)
	{
		s/^\\set $name \K.*/$variables{$name}/m or die "archive.sql has no variable $name";
	}
	$variables{steps}->() or die 'the edit does not apply' if $variables{steps};
	return $_;
}

# Runs such a script, and returns what it prints. If psql fails, the first line is "failed".
sub install
{
	my ($node, %variables) = @_;
	my @psql = (qw(psql -XAtq -f -), $node->connstr($variables{database} // 'postgres'));
	local $ENV{ARCHIVER_PASSWORD} = $variables{password};
	delete $ENV{ARCHIVER_PASSWORD} unless defined $variables{password};
	my $has_succeeded = IPC::Run::run(\@psql, '<', \edited_script(%variables), '>&', \my $printed);
	return $has_succeeded ? $printed : "failed\n$printed";
}

sub must_install
{
	my (@arguments) = @_;
	my $printed = install(@arguments);
	die "archive.sql: $printed" if $printed =~ /\Afailed|WARNING/;
	return $printed;
}

# Creates the role and the extension in the databases shop and history.
sub create_role
{
	my ($source, $destination, $password) = @_;
	sql($source, $block{role}, 'shop');
	sql($destination, $source == $destination ? $block{role} =~ s/^CREATE ROLE .*//mr : $block{role}, 'history');
	sql($_, "ALTER ROLE archiver PASSWORD \$p\$$password\$p\$") foreach $source, $destination;
	return;
}

# Grants the page's privileges on a list of tables.
sub grant_tables
{
	my ($source, $destination, $tables) = @_;
	sql($source, $block{source} =~ s/ ON \K.*(?= TO )/$tables/r, 'shop');
	sql($destination, $block{destination} =~ s/ ON \K.*(?= TO )/$tables/r, 'history');
	return;
}

# Creates the page's sample tables, and the role with its privileges.
sub create_tables
{
	my ($source, $destination, $password) = @_;
	sql($source, $block{'source-tables'}, 'shop');
	sql($destination, $block{'source-tables'} =~ s/^INSERT .*\n//mgr, 'history');
	create_role($source, $destination, $password);
	grant_tables($source, $destination, 'orders, order_line, event');
	return;
}

# Stores the page's schedule at an hour that does not fall into the test.
sub store_schedule
{
	my ($node) = @_;
	my $hour = ((gmtime)[2] + 12) % 24;
	sql($node, $block{schedule} =~ s/'0 2 /'0 $hour /r);
	return;
}

# Returns the variables of archive.sql for a source and a destination on one server.
sub server_variables
{
	my ($data) = @_;
	return (password => 'change me',
		map { ("${_}_host" => $data->host, "${_}_port" => $data->port) } qw(source destination));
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
