# ZkRemote - two servers and a target, for the tests of zk_job_run_remote.
#
# The servers call as the ordinary role "app", and log in to the target as the ordinary role "clerk", through TCP.
# The target has a database for each kind: "extension", and "managed" with sql/zklock-target.sql. Each has a table
# "entry", and a foreign server of its name. With ZKLOCK_TARGET_PREFIX, only "managed" exists.
#
# Copyright (c) 2026, zklock developers

package ZkRemote;

use strict;
use warnings;

use Exporter 'import';

use PostgreSQL::Test::Utils qw(append_to_file slurp_file);
use ZkPooler qw(start_pgbouncer);
use ZkSchedules qw(job_server);
use ZkTarget qw(start_plain_server create_database install_target);
use ZkTest;

our @EXPORT_OK = qw(start_remote_rig target_kinds add_server add_pooler new_job run_remote outcome notes backend_with abandon take_over);

my ($target, @servers);
my $jobs = 0;

sub target_kinds { return $ENV{ZKLOCK_TARGET_PREFIX} ? qw(managed) : qw(extension managed); }

# add_server($name, $database, $port): a foreign server on both servers. The port is the target's by default.
sub add_server
{
	my ($name, $database, $port) = @_;
	$port //= $target->port;
	sql($_, <<"END") foreach @servers;
CREATE SERVER $name FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '$port', dbname '$database');
CREATE USER MAPPING FOR app SERVER $name OPTIONS (user 'clerk', password 'secret');
GRANT USAGE ON FOREIGN SERVER $name TO app
END
	return;
}

# add_pooler($name, $database, $settings, $options): a foreign server that leads through a PgBouncer in transaction mode.
# The options are those of its database. Returns its port.
sub add_pooler
{
	my ($name, $database, $settings, $options) = @_;
	$options //= q{connect_query='SET work_mem = 1234'};
	my $port = PostgreSQL::Test::Cluster::get_free_port();
	my $directory = PostgreSQL::Test::Utils::tempdir_short();
	append_to_file("$directory/users", qq{"clerk" "secret"\n});
	append_to_file("$directory/pgbouncer.ini", <<"END");
[databases]
$database = host=127.0.0.1 port=@{[ $target->port ]} $options
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = $port
unix_socket_dir = $directory
auth_type = md5
auth_file = $directory/users
pool_mode = transaction
$settings
END
	start_pgbouncer($directory, $port);
	add_server($name, $database, $port);
	return $port;
}

# start_remote_rig($conf, $target_conf): returns the target and the two servers.
sub start_remote_rig
{
	my ($conf, $target_conf) = @_;
	my $zk = coordinator(tick => 2000)->start;
	@servers = map { job_server($_, $zk, conf => $conf) } qw(pg1 pg2);
	sql($_, q{CREATE EXTENSION dblink; CREATE EXTENSION postgres_fdw; CREATE ROLE app LOGIN; SELECT zk_grant('app', 'job')})
	  foreach @servers;

	$target = start_plain_server('target', "listen_addresses = '127.0.0.1'\n" . ($target_conf // ''));
	my $hba = $target->data_dir . '/pg_hba.conf';
	my $rules = slurp_file($hba);
	unlink $hba;
	append_to_file($hba, "host all clerk,deputy 127.0.0.1/32 md5\n$rules");
	sql($target, q{CREATE ROLE clerk LOGIN PASSWORD 'secret'; CREATE ROLE nobody ROLE clerk; SELECT pg_reload_conf()});
	foreach my $kind (target_kinds())
	{
		create_database($target, $kind);
		sql($target, 'CREATE SCHEMA "z k" AUTHORIZATION owner', $kind);
		sql($target, 'CREATE EXTENSION zklock SCHEMA "z k"', $kind) if $kind eq 'extension';
		install_target($target, $kind, 'SET search_path = "z k"') if $kind eq 'managed';
		sql($target, q{SELECT "z k".zk_grant('clerk', 'fence'); SET ROLE clerk; CREATE TABLE entry (note text)}, $kind);
		add_server($kind, $kind);
	}
	return ($target, @servers);
}

# new_job(@named_arguments): stores a job that has one open tick, and returns its name. Its mode is "target" by default.
sub new_job
{
	my (@more) = @_;
	my $job = 'job' . ++$jobs;
	push @more, "mode => 'target'" unless grep { /^mode/ } @more;
	sql($servers[0], 'SELECT zk_job_schedule(' . join(', ', "'$job'", "'1 day'", 'first_at => now()', @more) . ')');
	return $job;
}

sub run_remote
{
	my ($job, $command, $server) = @_;
	return "CALL zk_job_run_remote('$job', \$command\$$command\$command\$, '$server')";
}

# Returns the SQLSTATE or the outcome in what a call has printed.
sub outcome { my ($printed) = @_; return $printed =~ /(?|ERROR:  (\w{5})|^([\w ]+)\|)/m ? $1 : $printed; }

# Returns the notes in the table "entry" of that database, and removes them.
sub notes
{
	my ($database) = @_;
	return sql($target, q{WITH gone AS (DELETE FROM entry RETURNING note) SELECT string_agg(note, ', ' ORDER BY note) FROM gone}, $database);
}

# Waits for a backend of "clerk" in the target whose row in pg_stat_activity meets the condition, and returns its ID.
sub backend_with
{
	my ($condition) = @_;
	my $pid;
	poll_until(sub { $pid = sql($target, "SELECT pid FROM pg_stat_activity WHERE usename = 'clerk' AND $condition") })
	  // die "no backend with $condition";
	return $pid;
}

# Freezes the session that runs a job, and takes its lock away. Returns code that thaws it, and returns its outcome.
sub abandon
{
	my ($session, $job) = @_;
	kill 'STOP', $session->backend;
	sql($servers[1], "SELECT zk_lock_break('$job')");
	return sub { kill 'CONT', $session->backend; return outcome($session->wait) };
}

# Repeats a call until it is not busy, and returns what it has printed.
sub take_over
{
	my ($session, $call) = @_;
	my $printed;
	poll_until(sub { outcome($printed = $session->query($call)) ne 'busy' });
	return $printed;
}

1;
