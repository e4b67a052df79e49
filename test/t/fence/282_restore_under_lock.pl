# A restore that holds the guards' locks loads all rows, marks and ticks, whether the marks come first or last.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 40s');
my $dump = PostgreSQL::Test::Utils::tempdir_short() . '/data.sql';
local @ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);
delete local $ENV{PGAPPNAME};

# Each table has a lock of its name. @ is the table, and @_1 its partition.
my %guards = (
	by_statement => q{BEFORE INSERT ON @_1 EXECUTE FUNCTION zk_fence_guard('by_statement/1')},
	by_parent => q{BEFORE INSERT ON @ EXECUTE FUNCTION zk_fence_guard('by_parent/1')},
	by_row => q{BEFORE INSERT ON @ FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('by_row/1')},
	by_column => q{BEFORE INSERT ON @ FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('by_column/1', 'token')},
	checked => q{BEFORE INSERT ON @ FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('checked/1', 'token', 'checked')},
	computed => q{BEFORE INSERT ON @ FOR EACH ROW EXECUTE FUNCTION require()},
	by_key => q{AFTER INSERT OR UPDATE OR DELETE ON @ FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('by_key/', 'key', 'key')});
my @names = sort keys %guards;
my $acquire = 'SELECT ' . join ', ', map { "zk_lock_acquire('$_/1')" } @names;
my $ticks = 'SELECT resource, tick FROM zk_fence ORDER BY 1';

# A dump has its tables by schema, so those of "early" precede zk_fence, and those of "tardy" follow it.
foreach my $schema (qw(early tardy))
{
	my @tables = map { "$schema.$_" } @names;
	my $contents = join ';', (map { "SELECT count(*), sum(token) FROM $_" } @tables), $ticks;
	$node->safe_psql('postgres', "CREATE DATABASE empty_$schema");
	$node->safe_psql("empty_$schema", <<"END" . join '', map { <<"EACH" } @names);
CREATE EXTENSION zklock;
CREATE SCHEMA $schema;
CREATE FUNCTION require() RETURNS trigger STABLE LANGUAGE plpgsql AS 'BEGIN PERFORM public.zk_fence_require(''computed/1''); RETURN NEW; END';
END
CREATE TABLE $schema.$_ (key int, token bigint) PARTITION BY LIST (key);
CREATE TABLE $schema.${_}_1 PARTITION OF $schema.$_ DEFAULT;
CREATE TRIGGER guard @{[ $guards{$_} =~ s/@/$schema.$_/r ]};
EACH
	$node->safe_psql('postgres', "CREATE DATABASE $schema TEMPLATE empty_$schema");
	$node->safe_psql($schema, join '', map { "BEGIN; SELECT zk_xact_lock_acquire('$_/1') AS t \\gset\nINSERT INTO $schema.$_ VALUES (1, :t); COMMIT;" } (@names) x 2);
	$node->safe_psql($schema, q{SELECT zk_fence_once('nightly', '2026-01-01Z', zk_xact_lock_acquire('nightly'))});

	foreach my $options ([], [ '--load-via-partition-root', '--inserts' ])
	{
		my $case = "$schema @$options";
		$node->safe_psql('postgres', "DROP DATABASE IF EXISTS copy WITH (FORCE); CREATE DATABASE copy TEMPLATE empty_$schema");
		system_or_bail('pg_dump', '--data-only', @$options, '-f', $dump, $schema);
		is((run_command([ 'psql', '-X', '-c', $acquire, '-f', $dump, 'copy' ]))[1], '', "$case: the restore reports no error");
		is($node->safe_psql('copy', $contents), $node->safe_psql($schema, $contents), "$case: all rows, marks and ticks are there");
		like(($node->psql('copy', q{SELECT zk_fence_check('nightly', 1)}))[2], qr/is stale/, "$case: a stale token is refused");
	}
}

# Where a mark exists, a holder's restore is compared with it.
my $restores = "$acquire; SET check_function_bodies = off; SET row_security = off";
foreach my $name (@names)
{
	my @load = ('psql', '-Xq', '-c', $restores, '-c', "INSERT INTO tardy.$name VALUES (1, 1)", 'copy');
	my $mark = "SELECT token FROM zk_fence WHERE resource = '$name/1'";
	my $before = $node->safe_psql('copy', $mark);
	run_command(\@load);
	cmp_ok($node->safe_psql('copy', $mark), '>', $before, "$name: a holder raises the mark");
	$node->safe_psql('copy', "SELECT zk_fence_reset('$name/1', 9000000000000000000)");
	like((run_command(\@load))[1], qr/is stale/, "$name: a stale holder is refused");
}

$node->stop;
done_testing();
