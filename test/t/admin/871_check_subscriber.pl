# zk_check() warns if a subscription receives zk_fence, and a guard fires for replicated changes.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $node = PostgreSQL::Test::Cluster->new('both');
$node->init(allows_streaming => 'logical');
$node->start;
sql($node, $_) foreach 'CREATE DATABASE publisher', 'CREATE ROLE watcher IN ROLE pg_monitor';
sql($node, <<'END', $_) foreach qw(publisher postgres);
CREATE SCHEMA "Z k";
CREATE EXTENSION zklock SCHEMA "Z k";
GRANT USAGE ON SCHEMA "Z k" TO watcher;
CREATE TABLE plain (token bigint);
CREATE TABLE own (token bigint);
CREATE TABLE parted (token bigint) PARTITION BY LIST (token);
CREATE TABLE part PARTITION OF parted DEFAULT;
END
sql($node, <<'END', 'publisher');
CREATE PUBLICATION work FOR TABLE plain, parted WITH (publish_via_partition_root);
CREATE PUBLICATION marks FOR TABLE "Z k".zk_fence;
END

# The check reads only the catalog, so the subscriptions need no slot.
sub subscribe
{
	my ($name) = @_;
	my $publisher = $node->connstr('publisher') =~ s/'//gr;
	return sql($node, "CREATE SUBSCRIPTION $name CONNECTION '$publisher' PUBLICATION $name WITH (create_slot = false, enabled = false)");
}

# Returns the warnings about subscriptions, if the table has a guard with that mode.
sub warnings_with
{
	my ($table, $mode, $level) = @_;
	return sql($node, <<"END");
BEGIN;
CREATE TRIGGER guard BEFORE INSERT ON $table FOR EACH @{[ $level // 'ROW' ]} EXECUTE FUNCTION "Z k".zk_fence_guard('r', 'token');
ALTER TABLE $table ENABLE $mode TRIGGER guard;
SET ROLE watcher;
SELECT subject, status, detail FROM "Z k".zk_check() WHERE subject ~ '^subscription' OR status = 'error';
ROLLBACK
END
}

subscribe('work');
is(warnings_with('plain', 'ALWAYS'), '', 'a subscriber that only checks tokens');

subscribe('marks');
is(warnings_with('plain', ''), '', 'a subscriber that only receives the marks');
is(warnings_with('own', 'ALWAYS'), '', 'a guard of a table that is not replicated');
is(warnings_with('plain', 'ALWAYS', 'STATEMENT'), '', 'a statement guard, which replicated rows do not fire');
foreach my $case ([qw(plain ALWAYS plain)], [qw(plain REPLICA plain)], [qw(parted ALWAYS part)], [qw(part ALWAYS part)])
{
	my ($table, $mode, $fired_on) = @$case;
	like(warnings_with($table, $mode),
		qr/\Asubscription marks\|warning\|The subscription receives zk_fence, and the guard guard of public\.$fired_on fires.*\z/,
		"both, with ENABLE $mode on $table");
}

$node->stop;
done_testing();
