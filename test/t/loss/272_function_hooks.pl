# Another library's function hook sees an end or an abort for each start, also when a lock is lost.
# Its other hooks are called too, in either order of the libraries.
#
# Either coordinator will do.

use strict;
use warnings;

use File::Copy qw(copy);
use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my ($library, $auditor) = map { shared_library($_) } qw(fmgr_depth other_hooks);
my $node = zk_server('a', $zk, conf => "zklock.idle_loss = doom\nzklock.session_timeout = 40s");
sql($node, <<"END" . <<'END');
CREATE FUNCTION open_calls() RETURNS text LANGUAGE c AS '$library';
CREATE FUNCTION hooks_seen() RETURNS text LANGUAGE c AS '$auditor';
END
CREATE SEQUENCE started;
CREATE FUNCTION audited() RETURNS int LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION wait_for_gate(catch boolean) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
	PERFORM nextval('started'), pg_advisory_xact_lock_shared(1);
	RETURN 1;
EXCEPTION WHEN query_canceled THEN
	IF catch THEN RETURN 0; END IF;
	RAISE;
END $$;
CREATE FUNCTION at_commit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM wait_for_gate(NEW.catch); RETURN NULL; END $$;
CREATE FUNCTION as_owner() RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT wait_for_gate(false)';
CREATE FUNCTION numbers(int) RETURNS SETOF int SET work_mem = '1MB' LANGUAGE sql AS 'SELECT generate_series(1, $1)';
CREATE TABLE deferred (catch boolean);
CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON deferred INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION at_commit();
END

# What a transaction has done, and the statement that then calls a function.
my %calls = (
	'a deferred trigger' => [ 'INSERT INTO deferred VALUES (false)', 'COMMIT' ],
	'a deferred trigger that catches the cancel' => [ 'INSERT INTO deferred VALUES (true)', 'COMMIT' ],
	'a function that the planner calls' => [ 'SELECT', 'SELECT wait_for_gate(false)' ],
	'a SECURITY DEFINER function' => [ 'SELECT', 'SELECT as_owner()' ]);

foreach my $libraries ("zklock, $library, $auditor", "$auditor, $library, zklock")
{
	my $order = $libraries =~ /^zklock/ ? 'zklock first' : 'zklock last';
	$node->append_conf('postgresql.conf', "shared_preload_libraries = '$libraries'");
	$node->restart;
	my ($holder, $gate) = map { ZkTest::Session->new($node) } 1, 2;
	$gate->query('SELECT pg_advisory_lock(1)');
	is($holder->query('SELECT sum(n) FROM (SELECT numbers(i) AS n FROM generate_series(1, 3) i) s'), 10,
		"$order: a function that passes the hooks can return a set");
	$holder->query(q{BEGIN; SELECT zk_xact_lock_acquire('job'), hooks_seen()});
	$holder->query(q{SELECT audited(); CREATE TABLE created (); DO $$ BEGIN RAISE WARNING 'logged'; END $$});
	is($holder->query('SELECT hooks_seen()'), '1 1 1 0 0 0 0', "$order: the other library sees a call, a new table and a warning");
	$holder->query($_) foreach 'SELECT 1 AS watched', 'DELETE FROM created AS watched', 'SAVEPOINT watched';
	is($holder->query('SELECT hooks_seen(); ROLLBACK'), '0 0 0 2 2 2 1', "$order: it sees each step of a read, a write and a utility statement");
	foreach my $call (sort keys %calls)
	{
		my ($work, $statement) = @{ $calls{$call} };
		foreach my $when (qw(before during))
		{
			my $name = "$order, loss $when $call";
			my $started = $gate->query(q{SELECT nextval('started')});
			$holder->query("BEGIN; SELECT zk_xact_lock_acquire('job'); $work");
			if ($when eq 'during')
			{
				$holder->send($statement);
				waits_behind_others($gate, $holder) or die "$name: the function does not wait";
			}
			lose($zk, 'job', $node);
			$holder->send($statement) if $when eq 'before';
			like($holder->wait, qr/ERROR:  ZK001/, "$name: ZK001");
			$holder->query('ROLLBACK');
			is($holder->query('SELECT open_calls()'), '0 0', "$name: no call stays open");
			is($gate->query(q{SELECT nextval('started')}), $started + 1, "$name: the function does not start") if $when eq 'before';
		}
	}
	$_->quit foreach $holder, $gate;
}

$node->stop;

# zklock warns unless it is the first library, however its name is written. The other names resemble it.
my $folder = PostgreSQL::Test::Utils::tempdir();
copy($auditor, "$folder/$_.so") or die "cannot copy $auditor: $!" foreach qw(zk zkloch);
foreach my $case ([ '$libdir/zklock', 0 ], [ 'zklock.so', 0 ], [ "$folder/zk, zklock", 1 ], [ "$folder/zkloch, zklock", 1 ])
{
	my ($libraries, $warnings) = @$case;
	my @command = ('postgres', '--single', '-D', $node->data_dir, '-c', "shared_preload_libraries=$libraries", 'postgres');
	IPC::Run::run(\@command, \'', '>&', \my $output) or die "the server does not start with $libraries";
	is(scalar(() = $output =~ /WARNING: .* zklock is not the first entry/g), $warnings, 'the warnings for ' . $libraries =~ s/\Q$folder\E//r);
}

done_testing();
