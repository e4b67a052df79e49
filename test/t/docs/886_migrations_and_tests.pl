# The schema migrations and the test databases of doc/applications.md work as described, also in a program that was
# ported from advisory locks. A tool that compares schemas works with the exclusions of doc/fencing-rules.md.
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

# A migration clears search_path while its tool holds the lock, as each file from pg_dump does.
my ($schema) = slurp_file('doc/applications.md') =~ /`(\w+\.)zk_lock_release`/ or die 'no qualified call';
my ($tool, $next_tool) = @tests;
$_->query('COMMIT') foreach @tests;
like($tool->query("SELECT ${schema}zk_lock_acquire(42::text, 'write')"), qr/^\d+$/, 'a ported tool takes its lock');
$tool->query(q{SELECT set_config('search_path', '', false)});
like($tool->query(q{SELECT zk_lock_release('42', 'write')}), qr/ERROR:  42883/, 'a release without the schema fails');
is($next_tool->query(q{SELECT zk_lock_try_acquire('42', 'write')}), '', 'and the connection keeps the lock');
is($tool->query("SELECT ${schema}zk_lock_release('42', 'write')"), 't', 'the qualified release succeeds');
like($next_tool->query(q{SELECT zk_lock_acquire('42', 'write')}), qr/^\d+$/, 'and the lock passes on');

# As the owner of a database, drops what a tool finds in the schema public and does not exclude.
sub drop_all_but
{
	my ($excluded) = @_;
	return $next_tool->query(<<"END");
CREATE TABLE old_item ();
CREATE VIEW old_report AS SELECT;
DO \$\$
DECLARE
	one record;
BEGIN
	FOR one IN SELECT table_name, replace(table_type, 'BASE ', '') AS kind FROM information_schema.tables
		WHERE table_schema = 'public' AND table_name !~ '$excluded'
	LOOP
		EXECUTE format('DROP %s %I', one.kind, one.table_name);
	END LOOP;
END \$\$
END
}

my ($prefix) = slurp_file('doc/fencing-rules.md') =~ /^Exclude all objects whose names begin with `(\w+)`/m
  or die 'no exclusion';
like(drop_all_but('^zk_fence$'), qr/ERROR:  2BP01/, 'a tool that excludes only zk_fence fails at a view');
$next_tool->query('DROP TABLE old_item; DROP VIEW old_report');
is(drop_all_but("^$prefix"), '', 'with the exclusion of the manual, it succeeds');
is($next_tool->query(q{SELECT to_regclass('old_item'), to_regclass('old_report')}), '|', 'and applies its changes');
like($next_tool->query(q{SELECT zk_fence_check('42', zk_fencing_token('42')); SELECT resource FROM zk_fence_remote}), qr/^42\z/m,
	"zklock's view and table still work");

sql($node, 'DROP EXTENSION zklock; CREATE SCHEMA zk; CREATE EXTENSION zklock SCHEMA zk', 'test_2');
sql($node, q{SELECT zk.zk_grant('app', 'fence')}, 'test_2');
is(drop_all_but('^$'), '', 'with the extension in a separate schema, the tool needs no exclusion');

$_->quit foreach $app, @tests;
$node->stop;
done_testing();
