# The parallel restores of doc/operations.md load every row and every mark, for each kind of guard.
# The owner of a database can dump it. ZKLOCK_RESTORES says how often each restore is repeated.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use ZkProcess qw(TEST_DIR);

my $restores = $ENV{ZKLOCK_RESTORES} || 2;
my $node = PostgreSQL::Test::Cluster->new('restore');
$node->init;
$node->start;
my $dir = PostgreSQL::Test::Utils::tempdir_short();
local @ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);

my %guards = (
	by_row => q{ROW EXECUTE FUNCTION zk_fence_guard('by_row')},
	by_statement => q{STATEMENT EXECUTE FUNCTION zk_fence_guard('by_statement')},
	by_column => q{ROW EXECUTE FUNCTION zk_fence_guard('by_column', 'token')},
	checked => q{ROW EXECUTE FUNCTION zk_fence_guard('checked', 'token', 'checked')},
	always => q{ROW EXECUTE FUNCTION zk_fence_guard('always', 'token')});
my $setup = 'CREATE EXTENSION zklock;';
foreach my $table (sort keys %guards)
{
	$setup .= "CREATE TABLE $table (token bigint) PARTITION BY LIST (token);";
	$setup .= "CREATE TABLE ${table}_$_ PARTITION OF $table FOR VALUES IN ($_);" foreach 1 .. 12;
	$setup .= "CREATE TRIGGER guard BEFORE INSERT ON $table FOR EACH $guards{$table};\n";
	$setup .= "BEGIN; SELECT zk_fence_check('$table', $_); INSERT INTO $table SELECT $_ FROM generate_series(1, 100); COMMIT;\n" foreach 1 .. 12;
}
$node->safe_psql('postgres', 'CREATE ROLE owner LOGIN; CREATE ROLE other LOGIN; CREATE DATABASE source');
$node->safe_psql('source', "$setup ALTER TABLE always ENABLE ALWAYS TRIGGER guard");

# The rows of one table, its mark, and the state of its guards.
sub contents
{
	my ($database, @tables) = @_;
	return split /\n/, $node->safe_psql($database, join ';', map { <<"END" } @tables);
SELECT count(*), sum(token), (SELECT f FROM zk_fence f WHERE resource = '$_'),
	(SELECT string_agg(tgenabled::text, '') FROM pg_trigger WHERE tgrelid IN (SELECT relid FROM pg_partition_tree('$_')))
FROM $_
END
}

sub empty_target
{
	$node->safe_psql('postgres', 'DROP DATABASE IF EXISTS jobs WITH (FORCE); CREATE DATABASE jobs TEMPLATE template0');
	return;
}

my $manual = slurp_file(TEST_DIR . '/../doc/operations.md');
foreach my $method (qw(restore-by-section restore-as-replica))
{
	my ($commands) = $manual =~ /^```sh $method\n(.*?)^```/ms or die "the manual has no block $method";
	# As the manual says, an ENABLE ALWAYS trigger also fires for a replica.
	my @exclude = $method eq 'restore-as-replica' ? ('--exclude-table=always*') : ();
	my @tables = grep { !@exclude || $_ ne 'always' } sort keys %guards;
	my @expected = contents('source', @tables);
	foreach my $options ([], ['--load-via-partition-root'])
	{
		command_ok([ 'pg_dump', '-Fc', @exclude, @$options, '-f', "$dir/jobs.dump", 'source' ], "dumped @$options");
		my @complete = (0) x @tables;
		foreach (1 .. $restores)
		{
			empty_target();
			next unless run_log([ 'sh', '-ec', "cd '$dir'\n$commands" ]);
			my @found = contents('jobs', @tables);
			$complete[$_] += $found[$_] eq $expected[$_] foreach 0 .. $#tables;
		}
		is($complete[$_], $restores, "$method @$options, $tables[$_]: $restores of $restores restores are complete") foreach 0 .. $#tables;
	}
}

# With the guards in place before the data, each COPY fails as it can in a plain parallel restore.
command_ok([ 'pg_dump', '-Fc', '--load-via-partition-root', '-f', "$dir/jobs.dump", 'source' ], 'dumped');
empty_target();
command_ok([ 'pg_restore', '--section=pre-data', '--section=post-data', '-d', 'jobs', "$dir/jobs.dump" ], 'guards without data');
my (undef, $errors) = run_command([ 'pg_restore', '--section=data', '-d', 'jobs', "$dir/jobs.dump" ]);
foreach my $table (sort keys %guards)
{
	like($errors, qr/ERROR: .* for "$table".*\nDETAIL: .*\nHINT: .*pg_restore.*--section=pre-data/, "$table: the hint names a restore that works");
	my (undef, undef, $error) = $node->psql('jobs', "INSERT INTO $table VALUES (1)");
	like($error, qr/HINT: (?!.*pg_restore)/, "$table: the hint for an INSERT does not");
}

# The owner of a database, who is not a superuser.
foreach my $schema (qw(public zk))
{
	my $database = "owned_$schema";
	$node->safe_psql('postgres', "CREATE DATABASE $database OWNER owner");
	$node->safe_psql($database, <<"END");
CREATE SCHEMA IF NOT EXISTS $schema;
GRANT USAGE ON SCHEMA $schema TO owner, other;
CREATE EXTENSION zklock SCHEMA $schema;
SELECT $schema.zk_fence_check('job', 42);
END
	command_ok([ 'pg_dump', '-U', 'owner', '-Fc', '-f', "$dir/owned.dump", $database ], "$schema: the owner dumps the database");
	empty_target();
	command_ok([ 'pg_restore', '--exit-on-error', '-d', 'jobs', "$dir/owned.dump" ], "$schema: a superuser restores that dump");
	is($node->safe_psql('jobs', "SELECT resource, token FROM $schema.zk_fence"), 'job|42', "$schema: with the mark");
	is($node->safe_psql($database, <<"END"), 'f|f', "$schema: the owner cannot change marks, and other roles cannot read them");
SELECT has_table_privilege('owner', '$schema.zk_fence', 'INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER, SELECT WITH GRANT OPTION'),
	has_table_privilege('other', '$schema.zk_fence', 'SELECT')
END
}

$node->stop;
done_testing();
