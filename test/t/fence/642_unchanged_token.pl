# An UPDATE that does not set the token column passes if the row's token is the writer's own: its
# backend holds the lock with that token, or its transaction has presented it.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTarget qw(create_database install_target);
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => "wal_level = logical\nmax_wal_senders = 1");
my ($holder, $other) = map { ZkTest::Session->new($node) } 1, 2;
my $missing = qr/ERROR:  ZK004/;

foreach my $kind ([ 'plain', 'BEFORE', '' ], [ 'late', 'AFTER', '' ], [ 'checked', 'BEFORE', q{, 'checked'} ])
{
	my ($table, $when, $more) = @$kind;
	sql($node, <<"END");
CREATE TABLE $table (id int PRIMARY KEY, n int, token bigint) PARTITION BY RANGE (id);
CREATE TABLE ${table}_low PARTITION OF $table FOR VALUES FROM (0) TO (100);
CREATE TABLE ${table}_high PARTITION OF $table DEFAULT;
INSERT INTO $table VALUES (0, 0, NULL), (9, 0, 0);
CREATE TRIGGER guard $when INSERT OR UPDATE ON $table FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('$table', 'token'$more);
END
	my $update = sub { my ($ids) = @_; return "UPDATE $table SET n = n + 1 WHERE id IN ($ids)" };
	my $old = $holder->query("BEGIN; SELECT zk_xact_lock_acquire('$table'); INSERT INTO $table VALUES (1, 0, zk_fencing_token('$table')); COMMIT");
	my $token = $holder->query("SELECT zk_lock_acquire('$table')");
	my $present = "SELECT zk_fence_check('$table', $token)";
	is($holder->query("BEGIN; SELECT zk_fence_check('$table', $old); " . $update->(1) . '; COMMIT'), '', "$table: a presented token counts beside a held one");
	$holder->query("INSERT INTO $table VALUES (2, 0, $token), (3, 0, $token)");

	is($holder->query($_), '', "$table: the holder runs $_")
	  foreach $update->(2), "UPDATE $table SET id = 103 WHERE id = 3",
	  "INSERT INTO $table VALUES (2, 0, $token) ON CONFLICT (id) DO UPDATE SET n = $table.n + 1",
	  "MERGE INTO $table USING (VALUES (2)) v (i) ON id = i WHEN MATCHED THEN UPDATE SET n = n + 1";
	like($holder->query($update->($_)), $missing, "$table: but not on rows $_, with an earlier token or none") foreach 0, 9, 1, '1, 2';

	like($other->query($update->(2)), qr/$missing.*HINT: .*zk_fence_check/s, "$table: another backend is refused");
	is($other->query("BEGIN; $present; " . $update->(2) . '; COMMIT'), '', "$table: unless it presents the token");
	like($other->query("$_; " . $update->(2) . '; ROLLBACK'), $missing, "$table: refused after $_")
	  foreach "$present; BEGIN", "BEGIN; SAVEPOINT s; $present; ROLLBACK TO s";
	like($other->query("INSERT INTO $table VALUES (4, 0, $token), (2, 0, $token) ON CONFLICT (id) DO UPDATE SET n = 0"),
		$missing, "$table: a token in an inserted row is not presented for another row");

	$holder->query("SELECT zk_fence_reset('$table', $token + 1)");
	like($holder->query($update->(2)), qr/ERROR:  ZK002/, "$table: the holder's token is checked against the mark");
	$holder->query("SELECT zk_fence_reset('$table'); " . $update->(2));
	is(sql($node, "SELECT token FROM zk_fence WHERE resource = '$table'"), $token, "$table: and raises it");

	$holder->query("SELECT zk_lock_release('$table')");
	like($holder->query($update->(2)), $missing, "$table: refused after the release");
	like($holder->query("BEGIN; SELECT zk_xact_lock_acquire('$table', 'read'); " . $update->(2) . '; ROLLBACK'), $missing, "$table: and under a read lock");
	unlike($holder->query("BEGIN; SELECT zk_xact_lock_acquire('$table', 'read'); $present; ROLLBACK"), qr/ERROR/, "$table: a reader can present a writer's token");
	is(sql($node, "SELECT id, n FROM $table ORDER BY 1"), "0|0\n1|1\n2|5\n9|0\n103|0", "$table: only the accepted writes are there");
}

sql($node, <<'END');
CREATE TABLE parent (id int PRIMARY KEY);
INSERT INTO parent VALUES (1);
CREATE TABLE child (id int REFERENCES parent ON UPDATE CASCADE, token bigint);
CREATE TRIGGER guard BEFORE INSERT OR UPDATE ON child FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('child', 'token');
CREATE FUNCTION touch() RETURNS int LANGUAGE sql AS 'UPDATE public.child SET id = id RETURNING id';
CREATE MATERIALIZED VIEW touching AS SELECT touch() WITH NO DATA;
END
$holder->query(q{INSERT INTO child VALUES (1, zk_lock_acquire('child'))});
like($other->query('UPDATE parent SET id = 2'), $missing, 'a cascade is refused without the lock');
is($holder->query('UPDATE parent SET id = 2; SELECT id FROM child'), 2, q{and passes with the holder's token in the row});
like($holder->query('REFRESH MATERIALIZED VIEW touching'), $missing, q{an owner's code cannot use the token of the role that maintains its object});

$_->quit foreach $holder, $other;

# A subscription sets all columns. A managed target cannot see that, and must recognize the apply worker.
sql($node, 'CREATE ROLE owner LOGIN');
install_target($node, create_database($node, 'managed'));
sql($node, 'CREATE TABLE inbox (n int PRIMARY KEY, token bigint); INSERT INTO inbox VALUES (1, 8)', $_) foreach qw(postgres managed);
sql($node, $_) foreach 'CREATE PUBLICATION p FOR TABLE inbox', q{SELECT pg_create_logical_replication_slot('s', 'pgoutput')};
my $publisher = $node->connstr('postgres') =~ s/'//gr;
sql($node, <<"END", 'managed');
CREATE TRIGGER guard BEFORE UPDATE ON inbox FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('inbox', 'token');
ALTER TABLE inbox ENABLE ALWAYS TRIGGER guard;
CREATE SUBSCRIPTION s CONNECTION '$publisher' PUBLICATION p WITH (copy_data = false, create_slot = false)
END
sql($node, 'UPDATE inbox SET n = 2');
ok($node->poll_query_until('managed', 'SELECT n = 2 FROM inbox'), "a subscription's UPDATE passes in a managed target");

$node->stop;
done_testing();
