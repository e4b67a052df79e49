# AFTER row triggers on zk_fence see every change of a mark or a tick, as an online rebuild and trigger-based
# replication require (274). They run as the table's owner, and no trigger can undo a mark.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Cluster;
use Test::More;
use ZkTest;

my $node = PostgreSQL::Test::Cluster->new('ledger');
$node->init;
$node->start;
sql($node, <<'END');
CREATE EXTENSION zklock;
CREATE ROLE keeper LOGIN;
GRANT CREATE ON SCHEMA public TO keeper;
ALTER TABLE zk_fence OWNER TO keeper;
SELECT zk_grant('keeper', 'operate');
CREATE TABLE inbox (fence_token bigint);
CREATE TRIGGER guard BEFORE INSERT ON inbox FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('job', 'fence_token');
END
my $caller = ZkTest::Session->new($node);
my $keeper = ZkTest::Session->new($node, user => 'keeper');
is($keeper->query(<<'END'), '', 'the owner creates triggers of each kind');
CREATE TABLE fired (n serial, what text, role name);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
	INSERT INTO public.fired (what, role) VALUES (format('%s %s %s>%s', TG_NAME, TG_OP, OLD.token, NEW.token), current_user);
	RETURN NULL;
END $$;
CREATE TRIGGER capture AFTER INSERT OR UPDATE ON zk_fence FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER of_tick AFTER UPDATE OF tick ON zk_fence FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER when_nine AFTER UPDATE ON zk_fence FOR EACH ROW WHEN (NEW.token = 9) EXECUTE FUNCTION note();
CREATE TRIGGER before_row BEFORE INSERT OR UPDATE ON zk_fence FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER statement AFTER INSERT OR UPDATE ON zk_fence FOR EACH STATEMENT EXECUTE FUNCTION note();
CREATE CONSTRAINT TRIGGER deferred AFTER INSERT OR UPDATE ON zk_fence INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note();
CREATE CONSTRAINT TRIGGER may_defer AFTER INSERT OR UPDATE ON zk_fence DEFERRABLE FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER disabled AFTER INSERT OR UPDATE ON zk_fence FOR EACH ROW EXECUTE FUNCTION note();
ALTER TABLE zk_fence DISABLE TRIGGER disabled
END

foreach my $case (
	[ q{SELECT zk_fence_check('job', 1)}, 'capture INSERT >1' ],
	[ q{SELECT zk_fence_check('job', 1)}, '' ],
	[ q{BEGIN; SET CONSTRAINTS ALL DEFERRED; SELECT zk_fence_check('job', 2); COMMIT}, 'capture UPDATE 1>2' ],
	[ q{INSERT INTO inbox VALUES (3), (4)}, 'capture UPDATE 2>3, capture UPDATE 3>4' ],
	[ q{SELECT zk_fence_once('job', '2020-01-01Z', 4)}, 'capture UPDATE 4>4, of_tick UPDATE 4>4' ],
	[ q{INSERT INTO zk_fence_remote (resource, token) VALUES ('job', 9)}, 'capture UPDATE 4>9, when_nine UPDATE 4>9' ],
	[ q{SELECT zk_fence_reset('job', 5)}, 'capture UPDATE 9>5' ],
	[ q{SELECT zk_fence_once_reset('job')}, 'capture UPDATE 5>5, of_tick UPDATE 5>5' ],
	[ q{BEGIN; SAVEPOINT s; SELECT zk_fence_check('job', 6); ROLLBACK TO s; COMMIT}, '' ])
{
	my ($statement, $expected) = @$case;
	unlike($caller->query($statement), qr/ERROR|WARNING/, "$statement succeeds");
	is($caller->query(q{SELECT string_agg(what, ', ' ORDER BY n), count(*) FILTER (WHERE role <> 'keeper') FROM fired; TRUNCATE fired}),
		"$expected|0", "$statement fires these triggers, as the owner");
}

# The caller must not choose what the names in the owner's code mean.
$keeper->query(<<'END');
CREATE OR REPLACE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE NOTICE 'path: %', current_setting('search_path'); RETURN NULL; END $$
END
like($caller->query(q{BEGIN; SELECT zk_fence_check('job', 6); ROLLBACK}), qr/path: pg_catalog, pg_temp$/m, "a trigger does not get the caller's search_path");

# Each body runs in an AFTER row trigger.
$keeper->query("DROP TRIGGER $_ ON zk_fence") foreach qw(before_row statement deferred may_defer of_tick when_nine);
$caller->query(q{SELECT zk_fence_once('job', '2020-01-01Z', 5), zk_fence_check('other', 5)});
$keeper->query(<<'END');
CREATE TABLE later (n int);
CREATE FUNCTION escalate() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ALTER ROLE keeper SUPERUSER; RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON later INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION escalate()
END
my $marks = q{SELECT string_agg(format('%s %s %s', resource, token, tick), ', ' ORDER BY resource) FROM zk_fence};
my $before = sql($node, $marks);
my $writes = qr/27000: a trigger on table zk_fence cannot write to that table/;
foreach my $case (
	[ 'DELETE FROM public.zk_fence WHERE resource = NEW.resource', $writes ],
	[ 'DELETE FROM public.zk_fence WHERE resource <> NEW.resource', $writes ],
	[ 'UPDATE public.zk_fence SET token = 0, tick = NULL WHERE token > 0', $writes ],
	[ 'BEGIN DELETE FROM public.zk_fence; EXCEPTION WHEN OTHERS THEN NULL; END', $writes ],
	[ q{IF NEW.token > 0 THEN PERFORM public.zk_fence_reset('other'); END IF}, $writes ],
	[ 'TRUNCATE public.zk_fence', qr/55006: / ],
	[ 'INSERT INTO public.later VALUES (1)', qr/42501: cannot fire deferred trigger.*AFTER trigger on table zk_fence/s ],
	[ 'RESET ROLE; ALTER ROLE keeper SUPERUSER', qr/42501: / ])
{
	my ($body, $error) = @$case;
	$keeper->query("CREATE OR REPLACE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS \$\$ BEGIN $body; RETURN NULL; END \$\$");
	# The second call runs the trigger's cached plan.
	like($caller->query(q{SELECT zk_fence_check('job', 7)}), qr/ERROR:  $error/, "$body: call $_ fails") foreach 1, 2;
	is(sql($node, $marks), $before, "$body: the marks are unchanged");
}
is(sql($node, q{SELECT rolsuper FROM pg_roles WHERE rolname = 'keeper'}), 'f', 'the owner has gained no privilege');
$keeper->query('DROP TRIGGER capture ON zk_fence');

# The owner can change the table in the transaction that presents a token.
sql($node, q{SELECT zk_grant('keeper', 'fence')});
like($keeper->query(q{WITH changed AS (UPDATE zk_fence SET token = token RETURNING token) SELECT zk_fence_check('job', 7) FROM changed}),
	qr/ERROR:  27000: the row of zk_fence is being changed by this statement/, 'a statement cannot both change a mark and present a token');
is(sql($node, $marks), $before, 'and changes nothing');
my $tick = q{SELECT zk_fence_once('job', '2020-01-01Z', 5);};
is($keeper->query(qq{BEGIN; SELECT zk_fence_check('job', 5); DELETE FROM zk_fence; $tick $tick SELECT token FROM zk_fence; ROLLBACK}),
	"\nt\nf\n5", 'a tick restores a row that its transaction has deleted');

# A call in FROM is a separate check only if its arguments read nothing.
sql($node, q{CREATE FUNCTION next_token() RETURNS bigint STABLE LANGUAGE plpgsql AS 'BEGIN RETURN 2 + count(*) * 0 FROM inbox; END'});
foreach my $case ([ 2 => qr/\A\z/ ], [ 'next_token()' => qr/ERROR:  40001/ ])
{
	my ($token, $expected) = @$case;
	$keeper->query("BEGIN; SELECT zk_fence_check('from $token', 1)");
	$caller->send("SELECT * FROM zk_fence_check('from $token', $token)");
	waits_behind_others($keeper, $caller) or die 'the check does not wait';
	$keeper->query('COMMIT');
	like($caller->wait, $expected, "a check in FROM that has waited for the former holder, with the token $token");
}

# The planner would evaluate this index expression as the caller. zklock's functions plan no query.
$keeper->query(<<'END');
CREATE FUNCTION suffix() RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE 'runs as %', current_user; RETURN ''; END $$;
CREATE INDEX expression ON zk_fence ((resource || suffix()))
END
my $notices = join '', map { ($node->psql('postgres', $_))[2] } q{SELECT zk_fence_once_last('job')}, q{SELECT zk_fence_check('job', 5)},
  q{SELECT zk_fence_check('new', 1)}, q{INSERT INTO zk_fence_remote VALUES ('job', 8, '2020-01-02Z') RETURNING passed};
like($notices, qr/runs as keeper/, 'an index expression runs as the owner');
unlike($notices, qr/runs as (?!keeper)|ERROR/, 'and never as the caller of a function');
$keeper->query('DROP INDEX expression');

$_->quit foreach $caller, $keeper;
$node->stop;
done_testing();
