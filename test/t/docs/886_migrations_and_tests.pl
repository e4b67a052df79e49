# The schema migrations and the test databases of doc/applications.md work as described.
#
# Either coordinator will do.

use strict;
use warnings;

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;
use ZkManual qw(named_blocks);
use ZkProcess qw(write_file);
use ZkTest;

my %block = named_blocks('doc/applications.md');
my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk);

# Three instances deploy together. The migration builds its index while the other two wait.
my $directory = PostgreSQL::Test::Utils::tempdir_short();
write_file("$directory/deploy.sql", $block{migration});
write_file("$directory/migrations.sql", <<'END');
SELECT count(*) = 0 AS pending FROM applied \gset
\if :pending
CREATE INDEX CONCURRENTLY item_name ON item (name);
INSERT INTO applied VALUES (1);
\endif
END
sql($node, 'CREATE TABLE applied (version int); CREATE TABLE item (name text)');
my $gate = ZkTest::Session->new($node);
$gate->query(q{SELECT zk_lock_acquire('shop/migrations')});
my @deploys = map {
	IPC::Run::start([ qw(psql -Xq -o /dev/null -f deploy.sql -d), $node->connstr('postgres') ], init => sub { chdir $directory or die $! })
} 1 .. 3;
nodes_become($zk, 'shop/migrations', 4) // die 'the instances do not wait';
$gate->quit;
ok($_->finish, 'an instance finishes its deploy') foreach @deploys;
is(sql($node, q{SELECT count(*), (SELECT indisvalid FROM pg_index WHERE indexrelid = 'item_name'::regclass) FROM applied}), '1|t',
	'the migration has run once');
ok(defined nodes_become($zk, 'shop/migrations', 0), 'the lock ends with the connection');

# An ordinary role creates the databases of parallel tests.
sql($node, 'CREATE ROLE app LOGIN CREATEDB');
my $app = ZkTest::Session->new($node, user => 'app');
$app->query('CREATE DATABASE bare');
like(ZkTest::Session->new($node, user => 'app', database => 'bare')->query('CREATE EXTENSION zklock'), qr/ERROR:  42501/,
	'the owner of a database cannot create the extension');
sql($node, $block{'test-template'}, 'template1');
is($app->query("CREATE DATABASE $_"), '', "$_ is created from the template") foreach qw(test_1 test_2);
my @tests = map { ZkTest::Session->new($node, user => 'app', database => $_) } qw(test_1 test_2);
like($tests[0]->query(q{SELECT zk_lock_acquire('invoices')}), qr/^\d+$/, 'it has the extension and the grants');
is($tests[1]->query(q{SELECT zk_lock_try_acquire('invoices')}), '', 'the databases share a name');
like($_->query("BEGIN; $block{'test-names'}"), qr/^\d+$/, 'with the prefix, each has its own lock') foreach @tests;

$_->quit foreach $app, @tests;
$node->stop;
done_testing();
