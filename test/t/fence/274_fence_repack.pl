# Marks and ticks that commit while pg_repack rebuilds zk_fence are in the new table.
#
# Either coordinator will do.

use strict;
use warnings;

use IPC::Run ();
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils ();
use Test::More;
use ZkTest;

my $node = PostgreSQL::Test::Cluster->new('ledger');
$node->init;
$node->start;
plan skip_all => 'no pg_repack (package postgresql-NN-repack)'
  unless sql($node, q{SELECT count(*) FROM pg_available_extensions WHERE name = 'pg_repack'});
sql($node, <<'END');
CREATE EXTENSION zklock;
CREATE EXTENSION pg_repack;
CREATE ROLE keeper;
ALTER TABLE zk_fence OWNER TO keeper;
SELECT zk_fence_once('job', '2020-01-02Z', 8), zk_fence_check('other', 5)
END
my ($caller, $reader) = map { ZkTest::Session->new($node) } 1, 2;
my $marks = q{SELECT string_agg(format('%s %s %s', resource, token, tick), ', ' ORDER BY resource) FROM zk_fence};

# pg_repack copies the table, and then waits for the transactions that are older than the copy.
$reader->query('BEGIN; SELECT 1');
my $output;
my $repack = IPC::Run::start([ 'pg_repack', '-t', 'zk_fence', '-h', $node->host, '-p', $node->port, '-d', 'postgres' ],
	'<', \undef, '>&', \$output, IPC::Run::timeout($PostgreSQL::Test::Utils::timeout_default));
$node->poll_query_until('postgres', q{SELECT to_regclass('repack.table_' || 'zk_fence'::regclass::oid) IS NOT NULL})
  or die 'pg_repack makes no copy';
is($caller->query(q{SELECT zk_fence_once('job', '2020-01-03Z', 20), zk_fence_once('fresh', '2020-01-03Z', 20)}), 't|t',
	'ticks commit during pg_repack');
my $before = sql($node, $marks);
$reader->query('COMMIT');
ok($repack->finish, 'pg_repack succeeds') or diag $output;
is(sql($node, $marks), $before, 'the marks and ticks survive it');
like($caller->query(q{SELECT zk_fence_check('job', 19)}), qr/ERROR:  ZK002/, 'a stale token stays stale');

$_->quit foreach $caller, $reader;
$node->stop;
done_testing();
