# ZkTarget - a target database without the extension, for the tests of sql/zklock-target.sql.
#
# ZKLOCK_TARGET_PREFIX is the installation directory of another PostgreSQL for that target, such as
# version 13, which cannot run the extension.
#
# Copyright (c) 2026, zklock developers

package ZkTarget;

use strict;
use warnings;

use Carp;
use Exporter 'import';
use File::Basename qw(dirname);
use File::Spec;

use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils qw(slurp_file);
use ZkWire qw(with_lost_connection);

our @EXPORT_OK = qw(target_file released_target start_plain_server create_database run_as run_file install_target);

sub target_file { return File::Spec->rel2abs(dirname(__FILE__) . '/../../sql/zklock-target.sql'); }

# released_target($version): the text of a release's target file. Each but the first is stored as a difference.
sub released_target
{
	my ($version) = @_;
	my $prefix = dirname(__FILE__) . '/../released/zklock-target--';
	return slurp_file("$prefix$version.sql") if -e "$prefix$version.sql";
	my ($diff) = glob "$prefix*--$version.diff" or die "there is no target file of $version\n";
	my ($previous) = $diff =~ /--([\d.]+)--[\d.]+\.diff$/;
	my $file = PostgreSQL::Test::Utils::tempdir() . '/target.sql';
	PostgreSQL::Test::Utils::append_to_file($file, released_target($previous));
	system('patch', '--silent', '--normal', $file, $diff) == 0 or die "$diff does not apply\n";
	return slurp_file($file);
}

# start_plain_server($name, $conf): a server with the ordinary role "owner", who owns the database postgres.
sub start_plain_server
{
	my ($name, $conf) = @_;
	my $prefix = $ENV{ZKLOCK_TARGET_PREFIX};
	local %ENV = %ENV;
	delete $ENV{INITDB_TEMPLATE} if $prefix;
	my $node = PostgreSQL::Test::Cluster->new($name, $prefix ? (install_path => $prefix) : ());
	$node->init;
	$node->append_conf('postgresql.conf', "max_connections = 60\n" . ($conf // ''));
	$node->start;
	$node->safe_psql('postgres', 'CREATE ROLE owner LOGIN; ALTER DATABASE postgres OWNER TO owner');
	return $node;
}

# create_database($node, $name, $options): a database of "owner" in which every role can create objects.
sub create_database
{
	my ($node, $name, $options) = @_;
	$node->safe_psql('postgres', "CREATE DATABASE $name OWNER owner TEMPLATE template0 " . ($options // ''));
	$node->safe_psql($name, "ALTER SCHEMA public OWNER TO owner; GRANT ALL ON SCHEMA public TO PUBLIC; GRANT CREATE ON DATABASE $name TO PUBLIC");
	return $name;
}

# run_as($node, $database, $role, $sql): the output up to the first error, followed by the messages.
# Without a role, the superuser runs the statements.
sub run_as
{
	my ($node, $database, $role, $sql) = @_;
	my ($status, $out, $messages) =
	  $node->psql($database, $sql, extra_params => [ '-v', 'VERBOSITY=verbose', defined $role ? ('-U', $role) : () ]);
	$messages = with_lost_connection($messages) if $status == ZkWire::PSQL_BAD_CONNECTION;
	return join "\n", grep { $_ ne '' } $out, $messages;
}

# run_file($node, $database, $role, $before): the messages of the file, which follows the statements $before.
sub run_file
{
	my ($node, $database, $role, $before) = @_;
	return run_as($node, $database, $role, "SET client_min_messages = notice; " . ($before // '') . ";\n" . slurp_file(target_file()));
}

# install_target($node, $database, $before): runs the file as "owner", and dies if that fails.
sub install_target
{
	my ($node, $database, $before) = @_;
	my $messages = run_file($node, $database // 'postgres', 'owner', $before);
	croak $messages if $messages =~ /ERROR:/ || $messages !~ /is installed/;
	return $messages;
}

1;
