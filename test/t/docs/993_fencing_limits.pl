# The limits of fencing that doc/fencing.md and doc/fencing-rules.md name, each beside its remedy.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkTarget qw(start_plain_server install_target);
use ZkTest;

# A server that does not preload zklock accepts any token.
my $node = PostgreSQL::Test::Cluster->new('books');
$node->init;
$node->append_conf('postgresql.conf', "autovacuum = off\nwal_level = replica");
$node->start;
sql($node, 'CREATE EXTENSION zklock');
my $writer = ZkTest::Session->new($node);
my $present = q{SELECT zk_fence_check('r', 5)};

my %guard = (
	none => '',
	statement => 'CREATE TRIGGER guard BEFORE INSERT ON %s',
	before => 'CREATE TRIGGER guard BEFORE INSERT ON %s FOR EACH ROW',
	after => 'CREATE TRIGGER guard AFTER INSERT ON %s FOR EACH ROW');
foreach my $kind (sort keys %guard)
{
	sql($node, "CREATE TABLE t_$kind (a bigint, b bigint, c int)");
	sql($node, sprintf($guard{$kind}, "t_$kind") . q{ EXECUTE FUNCTION zk_fence_guard('r')}) if $guard{$kind};
}
sql($node, $present);

# A check that PostgreSQL does not call
my $stale = q{SELECT zk_fence_check('r', 4)};
like($writer->query($stale), qr/ZK002/, 'the token is stale');
foreach my $insert ("INSERT INTO %s SELECT 1 WHERE EXISTS ($stale)", "WITH unused AS ($stale) INSERT INTO %s SELECT 1")
{
	is($writer->query(sprintf "$insert RETURNING a", 't_none'), 1, "it is not checked in: $insert");
	like($writer->query(sprintf $insert, 't_statement'), qr/ZK004/, 'but a guard refuses that write');
}

# Two connections of one holder. The timeout shows whether the second one waits.
my $second = ZkTest::Session->new($node);
$second->query(q{SET lock_timeout = '100 ms'});
sql($node, <<'END');
CREATE TABLE at_commit (token bigint);
CREATE CONSTRAINT TRIGGER guard AFTER INSERT ON at_commit INITIALLY DEFERRED
	FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('r', 'token')
END
is($writer->query("BEGIN; $present; INSERT INTO t_statement VALUES (1)"), '', 'one connection has written');
like($second->query($present), qr/55P03/, 'and another one with the same token waits');
is($writer->query('COMMIT; BEGIN; INSERT INTO at_commit VALUES (5)'), '', 'one has written under a deferred guard');
is($second->query('INSERT INTO at_commit VALUES (5)'), '', 'and another one commits meanwhile');
is($writer->query('COMMIT; SELECT count(*) FROM at_commit'), 2, 'both rows are there');
like($second->query('INSERT INTO at_commit VALUES (4)'), qr/ZK002/, 'that guard refuses a stale token');

# Returns the bytes of WAL that COPY writes for each row.
sub wal_of_copy
{
	my ($kind) = @_;
	my $start = sql($node, 'SELECT pg_current_wal_insert_lsn()');
	my $rows = "1\t2\t3\n" x 20_000;
	$node->safe_psql('postgres', "BEGIN; $present;\nCOPY t_$kind FROM STDIN;\n$rows\\.\nCOMMIT");
	return sql($node, "SELECT round((pg_current_wal_insert_lsn() - '$start') / 20000)");
}
my %wal = map { ($_ => wal_of_copy($_)) } qw(none before after);
my $costs = slurp_file('src/backend/fence/README.md');
my ($plain, $guarded) = $costs =~ /WAL\sfrom\s(\d+)\sto\s(\d+)\sbytes/ or die 'no figures';
cmp_ok(abs($wal{none} - $plain), '<=', 2, "COPY writes $wal{none} bytes of WAL for each row");
cmp_ok(abs($wal{before} - $guarded), '<=', 2, "with a BEFORE row guard, it writes $wal{before}");
cmp_ok(abs($wal{after} - $plain), '<=', 2, "with an AFTER guard, it writes $wal{after}");

# Returns the kB of memory that a transaction has kept for each of 1,000 savepoints, each of which inserts a row.
# $between runs after each of them. 100 earlier savepoints fill the caches.
sub kept_for_savepoint
{
	my ($server, $table, $between) = @_;
	$between //= 'NULL';
	return sql($server, <<"END");
CREATE PROCEDURE pg_temp.load(INOUT kept numeric) LANGUAGE plpgsql AS \$\$
DECLARE
	at_start numeric;
BEGIN
	PERFORM zk_fence_check('r', 5);
	FOR i IN 1 .. 1100 LOOP
		IF i = 101 THEN
			at_start := (SELECT sum(total_bytes) FROM pg_backend_memory_contexts);
		END IF;
		BEGIN
			INSERT INTO $table VALUES (i);
		EXCEPTION WHEN unique_violation THEN
		END;
		$between;
	END LOOP;
	kept := (SELECT round((sum(total_bytes) - at_start) / 1000 / 1024, 1) FROM pg_backend_memory_contexts);
END \$\$;
CALL pg_temp.load(NULL)
END
}

sql($node, <<'END');
CREATE TABLE t_plain (a int);
CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER plain BEFORE INSERT ON t_plain EXECUTE FUNCTION nothing()
END
my $about_8 = qr/\A[89]\.\d\z/;
like(kept_for_savepoint($node, 't_plain'), $about_8, 'any statement trigger keeps 8 kB for each savepoint');

my $managed = start_plain_server('managed');
install_target($managed);
foreach my $kind (qw(statement before after))
{
	sql($managed, "CREATE TABLE t_$kind (a int)");
	sql($managed, sprintf($guard{$kind}, "t_$kind") . q{ EXECUTE FUNCTION zk_fence_guard('r')});
}
my $commit_often = q{IF i % 30 = 0 THEN COMMIT; PERFORM zk_fence_check('r', 5); END IF};
foreach my $server ($node, $managed)
{
	my $name = $server->name;
	like(kept_for_savepoint($server, 't_statement'), $about_8, "$name: so does a statement guard");
	cmp_ok(kept_for_savepoint($server, 't_statement', $commit_often), '<', 1, "$name: a commit frees that memory");
	cmp_ok(kept_for_savepoint($server, "t_$_"), '<', 1, "$name: a row guard $_ the write keeps less than 1 kB")
	  foreach qw(before after);
}
$managed->stop;

# Disabled guards
sql($node, <<'END');
CREATE FUNCTION require_r() RETURNS void STABLE LANGUAGE sql AS $$ SELECT zk_fence_require('r') $$;
CREATE FUNCTION direct() RETURNS trigger STABLE LANGUAGE plpgsql AS $$
	BEGIN PERFORM zk_fence_require('r'); RETURN NULL; END $$;
CREATE FUNCTION indirect() RETURNS trigger STABLE LANGUAGE plpgsql AS $$ BEGIN PERFORM require_r(); RETURN NULL; END $$
END
sql($node, <<"END") foreach qw(direct indirect);
CREATE TABLE t_$_ (a int);
CREATE TRIGGER guard BEFORE INSERT ON t_$_ EXECUTE FUNCTION $_();
ALTER TABLE t_$_ DISABLE TRIGGER guard
END
my $findings = sql($node, q{SELECT * FROM zk_check() WHERE status <> 'ok'});
like($findings, qr/t_direct/, 'zk_check() reports a disabled guard that calls zk_fence_require');
like($findings, qr/t_indirect/, 'and one that reaches it through another function');

$_->quit foreach $writer, $second;
$node->stop;
done_testing();
