# A job whose batch has a table in its own database stays with that database. It follows it through a failover
# and pg_upgrade, and fails on an independent server or a clone.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use ZkSchedules qw(answer);
use ZkTest;

# Copies of one template would all have the same system identifier.
delete $ENV{INITDB_TEMPLATE};

my $zk = coordinator(tick => 2000)->start;
my $conf = "zklock.session_timeout = 40s\nwal_level = replica\nmax_wal_senders = 4\nhot_standby = on";
my ($first, $other) = map { zk_server($_, $zk, conf => $conf) } qw(first other);
my $tables = 'CREATE TABLE item (id serial PRIMARY KEY); CREATE TABLE history (id int PRIMARY KEY)';
my $schedule = q{SELECT zk_job_schedule('night', '0 2 1 6 *')};
my $move = q{CALL zk_batch_move('item', 'true', NULL, NULL, 'history')};
my $refused = qr/ERROR:  55000: job "night" has used the tables of another database/;

# Runs a new tick. The earlier failures of other callers do not make this one wait.
sub night
{
	my ($node, $command, $job) = (@_[ 0, 1 ], $_[2] // 'night');
	sql($node, "SELECT zk_job_skip('$job', now()); SELECT zk_job_add_tick('$job')");
	return answer($node, "CALL zk_job_run_due('$job', \$job\$@{[ $command // $move ]}\$job\$)");
}

sub works { my ($node, $label) = @_; return like(night($node), qr/^done\|/m, $label); }

sub fail_over
{
	my ($node, $name) = @_;
	my $standby = PostgreSQL::Test::Cluster->new($name);
	$node->stop;
	$node->backup_fs_cold('backup');
	$standby->init_from_backup($node, 'backup', has_streaming => 1);
	$standby->append_conf('postgresql.conf', "zklock.server_name = '$name'");
	$standby->start;
	$standby->promote;
	wait_for_lease($standby);
	return $standby;
}

# The new cluster keeps the server's name.
sub upgrade
{
	my ($node) = @_;
	my $upgraded = PostgreSQL::Test::Cluster->new($node->name . '_upgraded');
	my $programs = $node->config_data('--bindir');
	my @settings = grep { /^(?:zklock\.|shared_preload|wal_level|max_wal_senders|log_error)/ } split /\n/,
	  slurp_file($node->data_dir . '/postgresql.conf');
	$node->stop;
	$upgraded->init;
	chdir PostgreSQL::Test::Utils::tempdir() or die "chdir: $!";
	system_or_bail('pg_upgrade', '--no-sync', '-b', $programs, '-B', $programs, '-d', $node->data_dir,
		'-D', $upgraded->data_dir, '-s', $node->host, '-p', $node->port, '-P', $upgraded->port);
	chdir '/' or die "chdir: $!";
	$upgraded->append_conf('postgresql.conf', join "\n", @settings);
	$upgraded->start;
	wait_for_lease($upgraded);
	return $upgraded;
}

# Starts an independent server from a copy of the files.
sub clone
{
	my ($node, $name) = @_;
	my $clone = PostgreSQL::Test::Cluster->new($name);
	$node->backup($name);
	$clone->init_from_backup($node, $name);
	$clone->append_conf('postgresql.conf', "zklock.server_name = '$name'");
	$clone->start;
	wait_for_lease($clone);
	return $clone;
}

sql($first, "$tables; $schedule");
my $early = clone($first, 'early');
like(night($other), qr/ERROR:  42P01/, 'a server without the tables fails');
works($first, 'and does not keep the job from the right one');
like(night($early), $refused, 'a clone from before the first night is refused');
my $late = clone($first, 'late');
works($first, 'the original goes on');
like(night($late), $refused, 'a later clone that has missed a night is refused');
$_->stop foreach $early, $late;

sql($other, "$tables; INSERT INTO item DEFAULT VALUES; CREATE EXTENSION dblink");
like(night($other), $refused, 'an independent server is refused');
like(night($other, $_), $refused, "also for $_")
  foreach q{CALL zk_batch_purge('item', 'true', NULL)}, q{CALL zk_batch_copy('item', 'true', NULL, NULL, 'history')};
is(sql($other, 'SELECT count(*) FROM item'), 1, 'its row stays');
my $present_first = qq{SELECT zk_fence_check('night', zk_fencing_token('night')); COMMIT; $move};
like(night($other, $present_first), $refused, "a mark of the attempt's own command does not make it the home");
like(night($other, $move =~ s/\)$/, dry_run => true)/r), qr/dry run found 1 row/, 'a dry run is not refused');

# The hint's remedies
sql($other, <<"END");
CREATE SERVER first FOREIGN DATA WRAPPER dblink_fdw OPTIONS (host '@{[ $first->host ]}', port '@{[ $first->port ]}', dbname 'postgres');
CREATE USER MAPPING FOR CURRENT_USER SERVER first
END
like(night($other, q{CALL zk_batch_copy('item', 'true', 'first', NULL, 'history')}), $refused, 'one local side is enough');
like(night($other, $move =~ s/NULL/'first'/gr), qr/^done\|/m, 'any server can name the database with a foreign server');
sql($other, $schedule =~ s/night/own/r);
like(night($other, $move, 'own'), qr/^done\|/m, 'or have a job of its own');
sql($first, $schedule =~ s/0 2/0 3/r);
like(night($other), $refused, 'a new schedule keeps the home');

my $node = fail_over($first, 'second');
works($node, 'the job goes on after a failover');
$node = upgrade($node);
works($node, 'and after pg_upgrade');
$node = upgrade(fail_over($node, 'third'));
like(night($node, $present_first), qr/^done\|/m, 'and after both, without a night between them');
like(night($other), $refused, 'the independent server is still refused');

$node->stop;
$node = zk_server('rebuilt', $zk, conf => "$conf\nzklock.server_name = 'third'");
sql($node, $tables);
works($node, 'a new cluster with the same name goes on');

sql($other, "SELECT zk_job_unschedule('night'); $schedule");
works($other, 'a job that is scheduled anew can have another home');
like(night($node), $refused, 'and the former one is refused, although it has a mark');

$_->stop foreach $node, $other;
done_testing();
