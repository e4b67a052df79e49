# Objects from single-user mode have OIDs below 16384, and zklock does not take them for built-in ones.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = PostgreSQL::Test::Cluster->new('a');
$node->init;
my $guard = q{BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON @ EXECUTE FUNCTION zk_fence_guard('books')};
my $setup = join '', map { "$_\n" } 'CREATE EXTENSION zklock', 'CREATE EXTENSION dblink', 'CREATE EXTENSION postgres_fdw',
  (map { ("CREATE TABLE $_ (n int) PARTITION BY LIST (n)", "CREATE TABLE ${_}_1 PARTITION OF $_ DEFAULT") } qw(sale refund)),
  (map { 'CREATE TRIGGER guard ' . $guard =~ s/@/$_/r } qw(sale_1 refund)),
  'CREATE TABLE rate AS SELECT 1 AS n', 'CREATE TABLE note (n int) PARTITION BY LIST (n)', 'CREATE TABLE note_1 PARTITION OF note DEFAULT',
  q{CREATE FUNCTION demand() RETURNS void LANGUAGE sql AS 'SELECT zk_fence_require(''books'')'},
  q{CREATE FUNCTION note_guard() RETURNS trigger STABLE LANGUAGE plpgsql AS 'BEGIN PERFORM demand(); RETURN NULL; END'},
  'CREATE TRIGGER guard BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON note EXECUTE FUNCTION note_guard()';
IPC::Run::run([ 'postgres', '--single', '-D', $node->data_dir, '-c', 'exit_on_error=on', 'postgres' ], '<', \$setup, '>&', \my $output)
  or die 'single-user mode has failed';
$node->append_conf('postgresql.conf', join "\n", q{shared_preload_libraries = 'zklock'}, q{zklock.hosts = '} . $zk->hosts . q{'},
	'zklock.session_timeout = 40s', on_etcd() ? () : 'zklock.server_tick_time = 2s');
$node->start;
wait_for_lease($node);
is(sql($node, q{SELECT greatest('zk_fence_guard'::regproc::oid, 'note_guard'::regproc::oid, 'rate'::regclass::oid) < 16384}), 't', 'the OIDs are low');

my ($one, $two) = map { ZkTest::Session->new($node) } 1, 2;
foreach my $table (qw(sale refund_1))
{
	like($one->query("INSERT INTO $table VALUES (1)"), qr/ERROR:  ZK004/, "a write to $table needs the token");
	unlike($one->query("BEGIN; SELECT zk_xact_lock_acquire('books'); INSERT INTO $table VALUES (1); COMMIT"), qr/ERROR/, 'and passes with it');
}
like($one->query(q{SELECT subject FROM zk_check() WHERE status <> 'ok'}), qr/\bnote/, "zk_check() knows a user's guard that misses a partition");

my $here = sprintf 'host=%s port=%d dbname=postgres', $node->host, $node->port;
$one->query(qq{SELECT zk_lock_acquire('far'); BEGIN; SELECT dblink_exec('$here', 'RESET ALL'); SELECT zk_lock_release('far')});
is($two->query(q{SELECT zk_lock_try_acquire('far') IS NULL}), 't', 'dblink counts as a write, so a release waits for the commit');
$one->query('COMMIT');

# A remote transaction takes its snapshot, and then finds a table empty that was rebuilt since.
my $token = $one->query(q{SELECT zk_lock_acquire('rates')});
$one->query("BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO zk_fence_remote (resource, token) VALUES ('rates', $token)");
$two->query('BEGIN; TRUNCATE rate; INSERT INTO rate VALUES (2); COMMIT');
like($one->query('TABLE rate; COMMIT'), qr/ERROR:  40001: .*rebuilt/, 'a rebuilt table is noticed');

$one->query(q{SELECT zk_lock_acquire('lost')});
lose($zk, 'lost', $node);
like($one->query('TABLE rate'), qr/ERROR:  ZK001/, 'a loss is reported');
unlike($one->query(q{SELECT zk_lock_release('lost')}), qr/ERROR/, 'and can be acknowledged');

$_->quit foreach $one, $two;
$node->stop;
done_testing();
