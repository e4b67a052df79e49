# An application without locks runs beside random DDL, first on a server without zklock and then with it. zklock must
# add no kind of error. The DDL also adds and drops guards on other tables of the application's trees.
#
# DDL_SECONDS (default 10) is the duration of each run, and DDL_SEED chooses the statements.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time sleep);
use ZkTarget qw(start_plain_server);
use ZkTest;

use constant PARTITIONS => 200;

my $seconds = $ENV{DDL_SECONDS} // 10;
my $zk = coordinator(tick => 2000)->start;
my $conf = "deadlock_timeout = 50ms\nautovacuum = off\nfsync = off";
my $plain = start_plain_server('plain', $conf);
my $node = zk_server('a', $zk, conf => "$conf\nzklock.session_timeout = 40s");
sql($plain, q{CREATE FUNCTION zk_fence_guard() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE $$guarded$$; END'});

sub pick { my (@choices) = @_; return $choices[ rand @choices ]; }

# The application uses the partitions from 1 on. Partition 0 and the table "heir" can have a guard.
sub application
{
	my $part = 1 + int rand(PARTITIONS - 1);
	return pick(
		"INSERT INTO sale VALUES ($part, 1)", "INSERT INTO sale_$part VALUES ($part, 1)", "EXECUTE change ($part)",
		"DELETE FROM sale WHERE part + 0 = $part", "SELECT count(*) FROM sale WHERE part = $part",
		"COPY sale FROM PROGRAM 'echo $part,1' (FORMAT csv)", "TRUNCATE sale_$part", 'UPDATE parent SET n = 2 WHERE part = 1',
		"MERGE INTO sale USING (SELECT $part AS p) s ON part = p WHEN MATCHED THEN UPDATE SET n = 3 WHEN NOT MATCHED THEN INSERT VALUES (p, 1)",
		"BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM sale; INSERT INTO sale VALUES ($part, 1); COMMIT",
		'CREATE TEMP TABLE scratch (n int); INSERT INTO scratch VALUES (1); DROP TABLE scratch');
}

sub migration
{
	my $part = 1 + int rand(PARTITIONS - 1);
	my ($table, $guarded) = (pick('sale', "sale_$part", 'parent'), pick('sale_0', 'heir'));
	my $create = q{CREATE OR REPLACE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'};
	return pick(
		"$create; CREATE OR REPLACE TRIGGER audit AFTER INSERT OR UPDATE ON $table EXECUTE FUNCTION audit()",
		'DROP FUNCTION IF EXISTS audit CASCADE',
		"CREATE OR REPLACE TRIGGER guard BEFORE INSERT OR UPDATE OR DELETE ON $guarded EXECUTE FUNCTION zk_fence_guard('other')",
		"DROP TRIGGER IF EXISTS guard ON $guarded",
		"ALTER TABLE sale DETACH PARTITION sale_$part; ALTER TABLE sale ATTACH PARTITION sale_$part FOR VALUES IN ($part)",
		"DROP TABLE sale_$part; CREATE TABLE sale_$part PARTITION OF sale FOR VALUES IN ($part)",
		'ALTER TABLE heir NO INHERIT parent; ALTER TABLE heir INHERIT parent', "VACUUM FULL sale_$part");
}

# Returns the number of the application's statements, and an example of each SQLSTATE.
sub run_beside_ddl
{
	my ($server) = @_;
	my ($statements, %errors) = (0);
	srand($ENV{DDL_SEED} // 1);
	sql($server, 'CREATE TABLE sale (part int, n int) PARTITION BY LIST (part);'
		  . 'CREATE TABLE parent AS SELECT 1 AS part, 1 AS n; CREATE TABLE heir () INHERITS (parent);'
		  . join '', map { "CREATE TABLE sale_$_ PARTITION OF sale FOR VALUES IN ($_);" } 0 .. PARTITIONS - 1);
	my @clients = map { { next => $_, session => ZkTest::Session->new($server) } } \&migration, (\&application) x 3;
	foreach my $client (@clients)
	{
		$client->{session}->query('SET plan_cache_mode = force_generic_plan; PREPARE change (int) AS UPDATE sale SET n = 2 WHERE part = $1');
		$client->{session}->send($client->{next}->());
	}
	for (my $end = time + $seconds; time < $end; sleep 0.001)
	{
		foreach my $client (@clients)
		{
			my $answer = $client->{session}->wait(0) // next;
			my ($code) = $answer =~ /(?:ERROR|FATAL):  (\w{5})/;
			$statements += $client->{next} == \&application;
			$errors{$code} //= $answer if defined $code;
			$client->{session}->query('ROLLBACK') if defined $code;
			$client->{session}->send($client->{next}->());
		}
	}
	$_->{session}->wait, $_->{session}->quit foreach @clients;
	note $server->name . ": $statements statements, errors: " . join ' ', sort keys %errors;
	return ($statements, \%errors);
}

my ($without, $expected) = run_beside_ddl($plain);
my ($with, $errors) = run_beside_ddl($node);
cmp_ok($_, '>', 50, 'the application has run') foreach $without, $with;

# PostgreSQL itself raises these, but not in each run: a deadlock, and a write to a partition that is being replaced.
my @added = grep { !$expected->{$_} && !/^(?:40P01|42P01)$/ } sort keys %$errors;
is(join("\n", @$errors{@added}), '', 'zklock adds no kind of error');

$_->stop foreach $plain, $node;
done_testing();
