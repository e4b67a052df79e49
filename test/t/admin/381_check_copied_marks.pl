# zk_check() reports marks above the coordinator's counter, and the statement in its hint resets only those.

use strict;
use warnings;

use Test::More;
use ZkManual qw(named_blocks);
use ZkSchedules qw(answer);
use ZkTest;

my $node = zk_server('a', coordinator(tick => 2000)->start, conf => 'max_locks_per_transaction = 10');
my $schema = q{"it's $$ zk"};
sql($node, <<"END");
CREATE ROLE watcher IN ROLE pg_monitor;
CREATE ROLE keeper;
ALTER DATABASE postgres OWNER TO keeper;
DROP EXTENSION zklock;
CREATE SCHEMA zk;
CREATE EXTENSION zklock SCHEMA zk;
ALTER SCHEMA zk RENAME TO $schema;
GRANT USAGE ON SCHEMA $schema TO PUBLIC;
SELECT $schema.zk_grant('keeper', 'transaction'), $schema.zk_grant('keeper', 'operate');
END
my %block = named_blocks('doc/operations.md');
my $path = "SET search_path = $schema;";

sub finding { return answer($node, "$path SET ROLE watcher; BEGIN READ ONLY; $block{'copied-marks'}"); }

sub present
{
	my ($name) = @_;
	return answer($node, "$path BEGIN; SELECT zk_fence_check('$name', zk_xact_lock_acquire('$name')); COMMIT");
}

is(finding(), '', 'no marks, no finding');
is(present('own') . finding(), '', 'nor for the newest token');
my $own = sql($node, "SELECT token FROM $schema.zk_fence");
sql($node, "INSERT INTO $schema.zk_fence (resource, token, advanced_at, presented_by) VALUES ('zklock-job/k/process', 4e18, now(), 'a job')");
is(finding(), '', "nor for the process of a remote job's attempt");

# These are more marks than one transaction can reset.
sql($node, <<"END");
INSERT INTO $schema.zk_fence (resource, token, advanced_at, presented_by, tick)
SELECT 'shop/' || i, 4e18 + i, now(), 'production', '2020-01-01 UTC' FROM generate_series(1, 9000) i
END
like(present('shop/7'), qr/ZK002/, 'a copied mark refuses a new token');
my $finding = finding();
like($finding, qr/\A9000 marks are above the coordinator's counter/, 'a monitor gets one finding');
unlike($finding, qr/shop/, 'which names no resource');

my ($repair) = $finding =~ /: (DO .*)\z/ or die $finding;
is(answer($node, "SET ROLE keeper; $repair"), '', "the database's owner runs the statement");
is(finding(), '', 'the finding is gone');
is(present('shop/7') . present('shop/9000'), '', 'new tokens pass');
is(sql($node, "SELECT token FROM $schema.zk_fence WHERE resource = 'own'"), $own, 'a valid mark stays');
is(sql($node, "SELECT count(tick) FROM $schema.zk_fence"), 9000, 'so do the ticks');
answer($node, $repair);
is(sql($node, "SELECT count(*) FROM $schema.zk_fence WHERE token > 0"), 4, "a repetition resets no newer mark, and no job's row");

$node->stop;
done_testing();
