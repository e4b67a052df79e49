# The refusals that real schemas meet name a remedy, and that remedy works.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkBatchRig qw(stop_rig caller_session run literal call_of batch tables ids);
use ZkFamilyRig qw(start_family_rig shop whereabouts move row_trigger);
use ZkManual qw(named_blocks);
use ZkSchedules qw(schedule_hourly run_due);
use ZkTest;

start_family_rig();
my %block = named_blocks('doc/batch-rules.md');

# Returns the code and the hint of the error in these messages.
sub hint { my ($answer) = @_; return $answer =~ /ERROR:  (\w+):.*?^HINT:  (\N*)/ms ? "$1 $2" : $answer; }

# One test. After these statements, all families of the shop must move.
sub helps
{
	my ($place, $remedy) = @_;
	run($place, $remedy);
	my $answer = move();
	return is($answer =~ /ERROR/ ? $answer : whereabouts(), ' / 1 2 3', "the remedy works: $remedy");
}

foreach my $action ('NO ACTION', 'SET NULL')
{
	shop(source => "CREATE TABLE plan (payment_id int REFERENCES payment ON DELETE $action)");
	run('live', 'INSERT INTO plan VALUES (1000)');
	like(hint(move(more => "dry_run => $_")), qr/only if its rows belong.*deletes them.*to null/,
		"a table that only points at a family with $action, and dry_run $_")
	  foreach qw(true false);
	like(hint(batch('move', table => 'payment')), qr/only if they belong.*deletes both/, 'and a plain move');
	helps(live => 'UPDATE plan SET payment_id = NULL');

	shop(both => 'ALTER TABLE line ADD corrects int', source => 'UPDATE line SET corrects = 11 WHERE id = 31');
	run('live', "ALTER TABLE line ADD FOREIGN KEY (corrects) REFERENCES line ON DELETE $action");
	like(hint(move(more => 'chunk_rows => 1')), qr/repeat the call/, "a child's key to itself with $action");
	like(move(), qr/moved 1 row of source table "orders"/, 'the next call takes the family');
}

shop(source => 'ALTER TABLE payment DROP CONSTRAINT payment_order_id_fkey');
like(hint(move()), qr/^22023 .*NOT VALID.*separate calls/, 'a child without a foreign key');
helps(live => 'ALTER TABLE payment ADD FOREIGN KEY (order_id) REFERENCES orders NOT VALID');

foreach my $timing ('NOT DEFERRABLE', 'INITIALLY DEFERRED')
{
	shop(both => "ALTER TABLE orders ADD replaces int CONSTRAINT own REFERENCES orders $timing",
		source => 'UPDATE orders SET replaces = 1 WHERE id = 3');
	like(hint(move(more => 'chunk_rows => 1')), qr/^23503 Drop that foreign key in the destination.*itself/,
		"the destination has the parent's key to itself, $timing");
	helps(archive => 'ALTER TABLE orders DROP CONSTRAINT own');
}
shop();
like(hint(batch('move', table => 'payment')), qr/^23503 Drop .* or first copy/, 'the destination lacks a parent');
batch('copy', table => 'orders');
like(batch('move', table => 'payment'), qr/moved 3 rows/, 'a copy of the parents helps');

foreach my $case (
	[ orders => 'CASCADE', 'REVOKE SELECT ON crm.plan FROM batch', 'GRANT SELECT ON crm.plan TO batch' ],
	[ mark => 'SET NULL', 'REVOKE USAGE ON SCHEMA crm FROM batch', 'GRANT USAGE ON SCHEMA crm TO batch' ],
	[ payment => 'SET DEFAULT', 'ALTER TABLE crm.plan ENABLE ROW LEVEL SECURITY', 'ALTER ROLE batch BYPASSRLS' ])
{
	my ($table, $action, $cause, $remedy) = @$case;
	my $grant = qr/^42501 Grant SELECT on crm\.plan (?!.*rigger)/;
	shop(source => row_trigger("AFTER DELETE ON $table", 'NULL'));
	run('live', "CREATE SCHEMA crm; CREATE TABLE crm.plan (id int REFERENCES $table ON DELETE $action); $cause");
	like(hint(move(more => "dry_run => $_")), $grant, "an unreadable table with $action, and dry_run $_")
	  foreach qw(true false);
	like(hint(batch('move', table => $table)), $grant, 'and a plain move');
	helps(live => $remedy);
	run('live', 'DROP SCHEMA crm CASCADE');
}

my $caller = caller_session();
my $item = 'CREATE TABLE item (id int PRIMARY KEY)';
foreach my $case ([qw(live live "Zk")], [qw(live archive "Zk")], [qw(here here public)])
{
	my ($from, $guarded, $schema) = @$case;
	my $job = "guarded/$guarded";
	tables($from => "$item; INSERT INTO item VALUES (1)", archive => $item);
	run($guarded, "CREATE TRIGGER guard BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON item
		EXECUTE FUNCTION $schema.zk_fence_guard('items')");
	like(hint(batch('move', from => $from)), qr/^ZK004 .*zk_lock_acquire.*"resource"/, "a guard in $guarded");
	run('here', schedule_hourly($job));
	my $call = call_of('move', from => $from, more => q{resource => 'items'});
	run($caller, run_due($job, "SELECT zk_lock_acquire('items'); $call; SELECT zk_lock_release('items')"));
	is(ids($from) . '/' . ids('archive'), '/1', "a job moves the row under the guard's lock");
}
$caller->send(call_of('purge', more => q{resource => 'items'}));
like(hint($caller->wait), qr/^55000 Acquire it with zk_lock_acquire first/, 'a lock that is not held');
$caller->quit;

my $quotes = qr/double quotes.*'"Order Details"'/;
foreach my $case ([ 'Order Details', '42602' ], [ 'OrderDetails', '42P01' ])
{
	my ($name, $code) = @$case;
	shop();
	run($_, qq{ALTER TABLE payment RENAME TO "$name"}) foreach qw(live archive);
	like(hint(batch('purge', table => $name)), qr/^$code .*$quotes/, "$name as source_table");
	like(hint(batch('copy', table => 'line', more => literal($name))), qr/^$code .*$quotes/, 'as destination_table');
	like(hint(move(children => [$name])), qr/^$code .*$quotes/, 'in children');
	like(move(children => [ qw(line mark), qq{"$name"} ]), qr/moved 3 rows of source table "$name"/, 'with quotes');
}

# Order 1 has a refund for a line of order 2.
shop(both => 'CREATE TABLE refund (order_id int PRIMARY KEY REFERENCES orders, line_id int REFERENCES line)',
	source => 'CREATE VIEW order_line AS TABLE line; INSERT INTO refund VALUES (1, 21), (3, 31)');
my @refunds = (children => [qw(line mark payment refund)]);
like(hint(move(@refunds, more => 'dry_run => true')), qr/^23000 Exclude both/, 'connected families');
unlike(move(@refunds, where => "true $block{unconnected}", more => "dry_run => $_"), qr/ERROR/,
	"the manual's condition excludes them, with dry_run $_")
  foreach qw(true false);
is(whereabouts() . ', ' . run('archive', 'TABLE refund'), '1 2 / 3, 3|31', 'and the other family moves');

stop_rig();
done_testing();
