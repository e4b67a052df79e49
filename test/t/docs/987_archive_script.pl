# archive.sql gives pg_cron no job whose dry run fails, and its dry run tests the steps that the job runs. The script
# can run again, and takes any password. The job server needs pg_cron.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkArchive qw(require_pg_cron job_server data_server install must_install create_tables store_schedule
  server_variables night);
use ZkTest;

require_pg_cron();
my $zk = coordinator()->start;
my $node = job_server('pg1', $zk);
my $data = data_server('data', qw(shop history));
my %common = server_variables($data);

# Returns the number of rows that the source has of event, orders and order_line.
sub rows_left
{
	return join ' ', map { sql($data, "SELECT count(*) FROM $_", 'shop') } qw(event orders order_line);
}

# Runs the script, and returns the counts of its dry run.
sub counts
{
	my (%variables) = @_;
	return join ' ', must_install($node, %common, %variables) =~ /dry run found (\d+) rows?/g;
}

create_tables($data, $data, $common{password});
store_schedule($node);
sql($node, 'CREATE EXTENSION pg_cron');

subtest 'a mistake ends the script' => sub {
	my @mistakes = (
		[ 'no password', qr/ARCHIVER_PASSWORD is not set/, password => undef ],
		[ 'an empty password', qr/ARCHIVER_PASSWORD is not set/, password => '' ],
		[ 'a wrong password', qr/password authentication failed/, password => 'typo' ],
		[ 'a wrong port', qr/archive_source/, source_port => '543x' ],
		[ 'a wrong database', qr/"missing" does not exist/, destination_database => 'missing' ],
		[ 'the source as the destination', qr/destination table "event"/, destination_database => 'shop' ],
		[ 'a wrong table', qr/events/, steps => sub { s/'event'/'events'/ } ],
		[ 'a wrong column in the last step', qr/"paid_at" does not exist/, steps => sub { s/placed_at/paid_at/ } ],
		[ 'a step without dry_run', qr/needs a lock/, steps => sub { s/,\s+dry_run => archive.is_dry_run\(\)// } ]);
	foreach my $mistake (@mistakes)
	{
		my ($name, $error, %variables) = @$mistake;
		like(install($node, %common, %variables), qr/\Afailed\n.*ERROR: .*$error/s, $name);
	}
	sql($data, 'REVOKE INSERT ON order_line FROM archiver', 'history');
	like(install($node, %common), qr/\Afailed\n.*destination table "order_line"/s, 'a missing grant');
	sql($data, 'GRANT INSERT ON order_line TO archiver', 'history');
	is(sql($node, 'SELECT count(*) FROM cron.job'), 0, 'pg_cron has no entry');
	is(rows_left(), '2501 100 300', 'and no row has moved');
};

subtest 'the job runs the steps of the dry run' => sub {
	is(counts(), '2500 100 300', 'the script runs after those failures');
	my $edit = sub { s/\$\$at < .*\$\$/\$\$id::text LIKE '%00' OR id::text = ';'\$\$/ && s/is_dry_run\(\)\)\K/ -- a remark/ };
	is(counts(steps => $edit), '25 100 300', 'a second run replaces the steps');
	is(rows_left(), '2501 100 300', 'no dry run has moved a row');
	like(install($node, %common, password => ''), qr/\Afailed/, 'a run without the password changes nothing');
	like(night($node), qr/^done\|/m, 'so the job runs');
	is(rows_left(), '2476 0 0', 'and moves the rows that were counted');
};

subtest 'passwords' => sub {
	foreach my $password ('Kx7$w9Qp', 'a:b\\:c\\', q{it's "new"}, ' $$ :x `id` %s & ')
	{
		sql($data, "ALTER ROLE archiver PASSWORD \$p\$$password\$p\$");
		$common{password} = $password;
		is(counts(), '2475 0 0', "the job logs in with $password");
	}
};

subtest 'another database for the job' => sub {
	sql($node, 'CREATE DATABASE jobs');
	counts(database => 'jobs');
	is(sql($node, 'SELECT jobname, database FROM cron.job ORDER BY 1'),
		"archive|jobs\narchive-purge|postgres", 'pg_cron calls the job there, and has no further entry');
};

$_->stop foreach $node, $data;
done_testing();
