# A job with a target of sql/zklock-target.sql, in which neither the installer nor the writer is a
# superuser: a takeover after a lost lock, a caught error, and a restore that disables the functions.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(link_ledger call_job wait_for_waiter);
use ZkTarget qw(start_plain_server run_as install_target);
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $ledger = start_plain_server('ledger');
install_target($ledger);
sql($ledger, <<'END');
CREATE ROLE billing LOGIN;
SET ROLE owner;
SELECT zk_grant('billing', 'fence');
CREATE TABLE entry (tick timestamptz, server text);
CREATE TRIGGER guard BEFORE INSERT ON entry FOR EACH STATEMENT EXECUTE FUNCTION zk_fence_guard('job');
GRANT SELECT, INSERT ON entry TO billing;
END
my %node = map { $_ => zk_server($_, $zk) } qw(a b);
foreach my $name (qw(a b))
{
	link_ledger($node{$name}, $ledger);
	sql($node{$name}, <<"END");
ALTER USER MAPPING FOR CURRENT_USER SERVER ledger OPTIONS (user 'billing');
CREATE PROCEDURE work(due timestamptz) LANGUAGE plpgsql AS \$\$
BEGIN
	INSERT INTO ledger.entry VALUES (due, '$name');

	-- After a caught error, the server asks whether the target still has the token.
	BEGIN PERFORM 1 / 0; EXCEPTION WHEN division_by_zero THEN NULL; END;
	PERFORM pg_advisory_xact_lock(count(*)) FROM ledger.entry;
END \$\$
END
}
my $call = call_job('job', 'CALL work($1)', q{target => 'ledger.zk_fence_remote', max_delay => '1 day'});
sub runs { return sql($ledger, q{SELECT string_agg(server, '' ORDER BY tick), count(DISTINCT tick) FROM entry}); }

my ($barrier, $first) = map { ZkTest::Session->new($node{a}) } 1, 2;
my $second = ZkTest::Session->new($node{b});
sql($ledger, 'GRANT EXECUTE ON FUNCTION zk_fence_once TO PUBLIC');
like($first->query($call), qr/ERROR:  55000: .*PUBLIC.*\nHINT:  Run zklock-target\.sql again/s, "the job's caller gets the refusal and its hint");
install_target($ledger);

$barrier->query('SELECT pg_advisory_lock(2)');
$first->send($call);
ok(wait_for_waiter($node{a}), 'a has written its second tick');
my $stale = sql($node{a}, q{SELECT token FROM zk_locks WHERE name = 'job'});
like(install_target($ledger), qr/level "fence": billing$/m, 'the file runs beside the job');
lose($zk, 'job');
like($first->wait, qr/ZK001/, 'a loses its lock');
like($second->query($call), qr/^done\|/, 'b takes over');
is(runs(), 'abb|3', 'each tick has committed once');
like(sql($node{a}, $call), qr/^not due\|/, 'a finds nothing to do');
like($second->query("INSERT INTO ledger.zk_fence_remote VALUES ('job', $stale)"), qr/ERROR:  ZK002/, 'its token is stale');

is(run_as($ledger, 'postgres', 'owner', q{SELECT zk_fence_once_reset('job', max(tick) - interval '1 h') FROM entry}), '', 'the owner reopens the last tick');
like($second->query($call), qr/^done\|/m, 'which then runs again');
is(runs(), 'abbb|3', 'once');

$_->quit foreach $barrier, $first, $second;
$_->stop foreach values %node, $ledger;
done_testing();
