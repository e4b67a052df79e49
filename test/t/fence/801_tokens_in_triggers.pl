# Guards on a server that holds the lock: new tokens, deferred guards, and the guard for each tenant.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use Time::HiRes qw(time);
use ZkTarget qw(create_database install_target);
use ZkTest;

my $zk = coordinator(tick => 3000)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 60s');
my ($session, $other) = map { ZkTest::Session->new($node) } 1, 2;

sub outcome { my ($answer) = @_; return $answer =~ /ERROR:  (\w{5})/ ? $1 : 'ok'; }
sub attempt { my ($in, @statements) = @_; return outcome($in->query(join ';', 'BEGIN', @statements, 'ROLLBACK')); }

# The backend's own token needs no worker. Another's is verified without a fixed sleep.
my $worker = worker_of($node);
my $token = $session->query(q{SELECT zk_lock_acquire('r')});
kill 'STOP', $worker;
is(attempt($session, "SELECT zk_fence_check('$_', $token)"), 'ok', "the own token for $_ needs no request") foreach qw(r other);
kill 'CONT', $worker;
is(attempt($session, "SELECT zk_fence_check('r', $token + 1000000)"), '22023', 'a holder cannot present a token that was never issued');
$session->query('SELECT zk_lock_release_all()');
ok( ever_faster_than(
		0.01,
		sub {
			my $start = time;
			$session->query("SELECT zk_fence_check('r', $token + 1000000)") =~ /22023/ or return 1;
			return time - $start;
		}),
	'the worker wakes a backend that waits for the counter');

# PostgreSQL changes to a generic plan at the sixth call.
sql($node, <<'END');
CREATE PROCEDURE present(id int, token bigint) LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS
$$ BEGIN PERFORM zk_fence_check('shard/' || id, token); END $$;
END
$other->query(q{BEGIN; SELECT zk_fence_check('shard/7', 1)});
$session->send('CALL present(7, 2)');
ok(waits_behind_others($other, $session), 'a check in a procedure waits for the former holder');
$other->query('COMMIT');
is($session->wait, '', 'and passes with a name that is built at run time');

# Deferred guards
sql($node, q{CREATE FUNCTION require() RETURNS trigger STABLE LANGUAGE plpgsql AS $$ BEGIN PERFORM zk_fence_require('r'); RETURN NULL; END $$});
my $write = q{INSERT INTO t VALUES (1, zk_fencing_token('r')); UPDATE t SET n = 2 WHERE token = zk_fencing_token('r')};
foreach my $guard (q{zk_fence_guard('r')}, q{zk_fence_guard('r', 'token')}, q{zk_fence_guard('r', 'token', 'checked')}, 'require()')
{
	sql($node, <<"END");
CREATE TABLE t (n int, token bigint);
CREATE CONSTRAINT TRIGGER guard AFTER INSERT OR UPDATE ON t INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION $guard;
CREATE TRIGGER emptied BEFORE TRUNCATE ON t EXECUTE FUNCTION zk_fence_guard('r');
END
	my $written = "SELECT zk_lock_acquire('r', 'write'); $write";
	foreach my $release (q{zk_lock_release('r')}, 'zk_lock_release_all(); SET CONSTRAINTS ALL IMMEDIATE', q{zk_lock_acquire('r', 'read'), zk_lock_release('r', 'write')})
	{
		is(outcome($session->query("BEGIN; $written; SELECT $release; COMMIT; SELECT zk_lock_release_all()")), 'ok', "deferred $guard after $release");
	}
	is(attempt($session, "SET CONSTRAINTS ALL IMMEDIATE; $written; SELECT zk_lock_release('r'); $_"), 'ZK004', "an immediate guard refuses a later $_")
	  foreach 'UPDATE t SET n = 3 WHERE token = (SELECT max(token) FROM t)', 'TRUNCATE t';
	is(outcome($session->query(q{BEGIN; SELECT zk_lock_acquire('r', 'read'); UPDATE t SET n = 3; SELECT zk_lock_release('r'); COMMIT})),
		'ZK004', 'a released read lock has no token');

	nodes_become($zk, 'r', 0) // die 'the lock stays';
	$session->query("SET zklock.idle_loss = doom; BEGIN; $written; SELECT zk_lock_release('r')");
	lose($zk, 'r');
	wait_for_loss($node, 'r') // die 'the loss is not noticed';
	is(outcome($session->query('COMMIT')), 'ZK001', 'nor has a lock that was lost after its release');
	sql($node, 'DROP TABLE t');
}

# The guard for each tenant, as ordinary roles: under locks, and with presented tokens in a plain target.
sql($node, q{CREATE ROLE owner LOGIN; CREATE ROLE app LOGIN; GRANT ALL ON SCHEMA public TO owner; SELECT zk_grant('owner', 'fence'), zk_grant('app', 'transaction')});
install_target($node, create_database($node, 'plain'));
sql($node, q{SELECT zk_grant('app', 'fence')}, 'plain');
my %take = (postgres => q{SELECT zk_xact_lock_acquire('tenant/%d')}, plain => q{SELECT zk_fence_check('tenant/%d', 42)});
my %touches = (
	'INSERT INTO orders VALUES (3, 1)' => '1',
	'UPDATE orders SET id = 3 WHERE id = 2' => '2',
	'UPDATE orders SET tenant = 2 WHERE id = 1' => '12',
	'INSERT INTO orders VALUES (2, 1) ON CONFLICT (id) DO UPDATE SET id = 4' => '2',
	'DELETE FROM orders' => '12');
foreach my $database (sort keys %take)
{
	sql($node, 'SET ROLE owner; CREATE TABLE orders (id int UNIQUE, tenant int); INSERT INTO orders VALUES (1, 1), (2, 2); GRANT ALL ON orders TO app;'
		  . slurp_file('doc/examples/tenant_guard.sql'), $database);
	my $app = ZkTest::Session->new($node, database => $database, user => 'app');
	foreach my $tenants ('', 1, 2, 12)
	{
		my @tokens = map { sprintf $take{$database}, $_ } split //, $tenants;
		is(attempt($app, @tokens, $_), $tenants =~ $touches{$_} ? 'ok' : 'ZK004', "$database, tokens for '$tenants': $_") foreach sort keys %touches;
	}
	my $first = sprintf $take{$database}, 1;
	is(attempt($app, $first, 'INSERT INTO orders VALUES (3, NULL)'), '22004', "$database: a null key");
	is(attempt($app, $first, 'TRUNCATE orders'), 'ZK004', "$database: TRUNCATE");
	is(attempt($app, "SAVEPOINT s; $first; ROLLBACK TO s; DELETE FROM orders WHERE id = 1"), 'ZK004', "$database: a withdrawn token");
	sql($node, q{SELECT zk_fence_reset('tenant/2', 1000000000000)}, $database);
	is(attempt($app, sprintf($take{$database}, 2), 'DELETE FROM orders WHERE id = 2'), 'ZK002', "$database: a stale token");
	$app->quit;
}

# The former holder commits after the write has begun. Only a STABLE trigger function notices that.
foreach my $case ([qw(STABLE 40001)], [qw(VOLATILE ok)])
{
	sql($node, "ALTER FUNCTION tenant_guard $case->[0]; SELECT zk_fence_reset('tenant/1')");
	$other->query(q{BEGIN; SELECT pg_advisory_xact_lock(1), zk_fence_check('tenant/1', 1)});
	$session->query(q{BEGIN; SELECT zk_xact_lock_acquire('tenant/1')});
	$session->send(q{INSERT INTO orders SELECT 10 + count(*), 1 FROM orders, pg_advisory_xact_lock(1); ROLLBACK});
	waits_behind_others($other, $session) or die 'the write does not wait';
	$other->query('COMMIT');
	is(outcome($session->wait), $case->[1], "an old snapshot under a $case->[0] function");
}
is(attempt($session, q{SELECT zk_xact_lock_acquire('r'); SELECT zk_fence_check('r', NULL)}), 'ZK004', 'a null token is refused for the holder too');
like(sql($node, 'CREATE TABLE child () INHERITS (orders);' . slurp_file('doc/examples/unguarded.sql')), qr/^child\|orders\|guard$/m,
	'a child without the triggers is listed as unguarded');

$_->quit foreach $session, $other;
$node->stop;
done_testing();
