# zklock.backend_level = off, for roles and databases behind a pooler in transaction mode: no lock stays
# with a connection that others use next. What such a role may set, and what another client of the same
# connection has set, does not turn it on again. 039_pooler.pl has the pooler.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 40s');
sql($node, <<'END');
CREATE ROLE app LOGIN;
CREATE ROLE batch LOGIN;
GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO app, batch;
GRANT EXECUTE ON ALL PROCEDURES IN SCHEMA public TO app, batch;
ALTER ROLE app SET zklock.backend_level = off;
CREATE DATABASE web;
ALTER DATABASE web SET zklock.backend_level = off;
END
sql($node, 'CREATE EXTENSION zklock; GRANT EXECUTE ON ALL ROUTINES IN SCHEMA public TO batch', 'web');

my %connection = (
	'a role' => ZkTest::Session->new($node, user => 'app'),
	'a database' => ZkTest::Session->new($node, user => 'batch', database => 'web'),
);
foreach my $of (sort keys %connection)
{
	my $session = $connection{$of};
	my $refused = qr/ERROR:  55000: backend-level locks are turned off for this connection\nDETAIL: .*pooler.*\nHINT:  Use zk_xact_lock_acquire/;
	like($session->query(q{SELECT zk_lock_acquire('x')}), $refused, "$of: a backend-level lock is refused");
	like($session->query(q{SELECT zk_lock_try_acquire('x')}), $refused, "$of: by a try too");
	like($session->query(q{SELECT zk_semaphore_acquire('x', 2)}), $refused, "$of: and a semaphore");
	like($session->query($_), $refused, "$of: and $_")
	  foreach q{SELECT zk_locks_acquire('{x, y}')}, q{SELECT zk_locks_try_acquire('{x, y}')}, q{CALL zk_lock_wait('x')},
	  q{SELECT zk_semaphore_try_acquire('x', 2)}, q{CALL zk_semaphore_wait('x', 2)}, q{SELECT zk_tick_claim('x', now())},
	  q{SELECT zk_job_begin('x')};
	like($session->query(q{BEGIN; SELECT zk_xact_lock_acquire('x'); COMMIT}), qr/^\d+$/, "$of: a lock for the transaction is not");
	foreach my $set ('SET zklock.backend_level = on', 'SET LOCAL zklock.backend_level = on', q{SELECT set_config('zklock.backend_level', 'on', false)},
		'ALTER ROLE CURRENT_USER SET zklock.backend_level = on')
	{
		like($session->query($set), qr/ERROR:  42501/, "$of: the role cannot $set");
	}
	foreach my $reset ('RESET zklock.backend_level', 'RESET ALL', 'DISCARD ALL', 'SET SESSION AUTHORIZATION DEFAULT')
	{
		like($session->query("$reset; SHOW zklock.backend_level"), qr/^off$/m, "$of: $reset leaves it off");
	}
	$session->quit;
}
{
	local $ENV{PGOPTIONS} = '-c zklock.backend_level=on';
	my (undef, undef, $error) = $node->psql('postgres', 'SELECT 1', extra_params => [ '-U', 'app' ]);
	like($error, qr/permission denied to set parameter/, 'nor does an option of the connection turn it on');
}

# Others are not concerned, and what is held when it is turned off can be given back
my $batch = ZkTest::Session->new($node, user => 'batch');
like($batch->query(q{SELECT zk_lock_acquire('x')}), qr/^\d+$/, 'another role takes backend-level locks');
$batch->quit;
my $session = ZkTest::Session->new($node);
$session->query(q{SELECT zk_lock_acquire('x'); SET zklock.backend_level = off});
like($session->query(q{SELECT zk_lock_acquire('x')}), qr/ERROR:  55000/, 'turned off with a lock in hand: no more');
is($session->query(q{SELECT zk_lock_is_held('x'), zk_lock_release('x')}), 't|t', 'but that one is held, and given back');
$session->quit;

$node->stop;
done_testing();
