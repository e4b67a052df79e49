# The example several_databases.sql continues after a failure, and touches only its rows.
# It runs on a plain table, and on a partitioned one with a composite key and a timestamp in UTC. The caller has
# another time zone.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => "timezone = UTC\nzklock.session_timeout = 40s");
my @schemas = qw(src dst dst2);    # each has the foreign tables of the database with its name
my %tables = (
	plain => 'CREATE TABLE item (id bigint PRIMARY KEY, amount numeric, at timestamptz)',
	partitioned => <<'END');
CREATE TABLE item (at timestamp, amount numeric, id bigint, PRIMARY KEY (id, at)) PARTITION BY RANGE (at);
CREATE TABLE early PARTITION OF item FOR VALUES FROM (MINVALUE) TO ('2019-11-01');
CREATE TABLE late PARTITION OF item DEFAULT
END
my $tick = '2020-01-02 02:00Z';

sql($node, 'CREATE EXTENSION postgres_fdw');
foreach my $name (@schemas)
{
	sql($node, "CREATE DATABASE $name");
	sql($node, 'CREATE EXTENSION zklock', $name);
	sql($node, <<"END");
CREATE SERVER $name FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '@{[ $node->host ]}', port '@{[ $node->port ]}', dbname '$name');
CREATE USER MAPPING FOR CURRENT_USER SERVER $name
END
}

sub set_up
{
	my ($kind) = @_;
	foreach my $name (@schemas)
	{
		sql($node, "DROP TABLE IF EXISTS item; $tables{$kind}; SELECT zk_fence_once_reset('send-both')", $name);
		sql($node, "DROP SCHEMA IF EXISTS $name CASCADE; CREATE SCHEMA $name;"
			  . "IMPORT FOREIGN SCHEMA public LIMIT TO (item, zk_fence_remote) FROM SERVER $name INTO $name");
	}
	sql($node, 'DROP PROCEDURE IF EXISTS send_to_both');
	$node->safe_psql('postgres', slurp_file('doc/examples/several_databases.sql'));
	sql($node, q{SELECT zk_job_unschedule('send-both'), zk_tick_reset('send-both')});
	sql($node, q{SELECT zk_job_schedule('send-both', '@yearly', first_at => '2020-01-01')});
	return;
}

# Returns the outcome of a call, or its error. The procedure gets a fixed tick.
sub call
{
	my ($job, $procedure) = @_;
	my ($status, $result, $error) =
	  $node->psql('postgres', "SET timezone = 'Asia/Tokyo';\nCALL zk_job_run_due('$job', \$\$CALL $procedure('$tick')\$\$)");
	return $status == 0 ? $result =~ s/\|.*//r : $error;
}

foreach my $kind (sort keys %tables)
{
	set_up($kind);

	# Only row 3 is from the day before the tick in UTC.
	sql($node, q{TRUNCATE item; INSERT INTO item (id, amount, at)
		VALUES (2, 20, '2019-12-31 20:00'), (3, 30, '2020-01-01 20:00'), (4, 40, '2020-01-02 01:55')}, 'src');
	sql($node, 'ALTER TABLE item ADD CONSTRAINT fault CHECK (false)', 'dst2');
	my $sent = sub { return join ' / ', map { sql($node, 'SELECT id, amount FROM item', $_) } qw(dst dst2) };
	like(call('send-both', 'send_to_both'), qr/violates check constraint "fault"/, "$kind: the second destination fails");
	is($sent->(), '3|30 / ', "$kind: the first one has its day");
	sql($node, 'ALTER TABLE item DROP CONSTRAINT fault', 'dst2');
	is(call('send-both', 'send_to_both'), 'done', "$kind: the next attempt finishes");
	is($sent->(), '3|30 / 3|30', "$kind: each destination has the day once");
}

# doc/internals/formats.md: a row with passed = true and no tick asks whether the token was presented before.
my $ask = q{INSERT INTO dst.zk_fence_remote (resource, token, passed) VALUES ('asked', zk_fencing_token('asked'), true) RETURNING passed;};
is($node->safe_psql('postgres', "SELECT zk_lock_acquire('asked') \\gset\nBEGIN; $ask $ask COMMIT; $ask"), "f\nt\nf",
	'passed is true only if the same transaction has presented the token');

$node->stop;
done_testing();
