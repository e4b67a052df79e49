# ZkFencePrograms - random statements that present tokens, take ticks and write to guarded tables.
#
# An *operation* is a hash:
#
#	sql			the statement
#	control		for a transaction command, the arguments of ZkFenceLedger::control
#	resources	those that it names; "reads" is true if it locks none of them
#	events		those of ZkFenceLedger, if it succeeds; a tick counts only if the answer is true
#	may_miss	it writes only if it returns a row
#	in_block	it runs in a block with EXCEPTION, and returns its error; "is_undone" if that block is rolled back
#
# Copyright (c) 2026, zklock developers

package ZkFencePrograms;

use strict;
use warnings;

use Exporter 'import';

our @EXPORT_OK = qw(pick resources guarded_tables fence_schema next_token random_operation in_block
  several_resources savepoint_command probe restore);

sub pick { my (@choices) = @_; return $choices[ rand @choices ]; }

sub resources { return qw(a b c); }

sub guarded_tables
{
	return map { ("statement_$_", "row_$_", "column_$_", "checked_$_", "key_$_") } resources();
}

sub tables_of
{
	my ($name) = @_;
	return <<"END";
CREATE TABLE statement_$name (who int, token bigint);
CREATE TABLE row_$name (LIKE statement_$name);
CREATE TABLE column_$name (LIKE statement_$name);
CREATE TABLE checked_$name (LIKE statement_$name);
CREATE TABLE key_$name (LIKE statement_$name, name text DEFAULT '$name');
CREATE TRIGGER guard AFTER INSERT OR UPDATE OR DELETE ON key_$name
	FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('r/', 'name', 'key');
CREATE TRIGGER guard BEFORE INSERT OR UPDATE OR DELETE ON statement_$name
	FOR EACH STATEMENT EXECUTE FUNCTION zk_fence_guard('r/$name');
CREATE TRIGGER guard AFTER INSERT OR UPDATE OR DELETE ON row_$name
	FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('r/$name');
CREATE TRIGGER guard BEFORE INSERT OR UPDATE ON column_$name
	FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('r/$name', 'token');
CREATE TRIGGER guard BEFORE INSERT OR UPDATE ON checked_$name
	FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('r/$name', 'token', 'checked');
END
}

# A row in the table "uncommittable" makes the commit fail.
sub fence_schema
{
	return join '', (map { tables_of($_) } resources()), <<'END';
CREATE TABLE uncommittable (n int PRIMARY KEY, parent int REFERENCES uncommittable INITIALLY DEFERRED);
CREATE FUNCTION in_block(statements text, is_undone boolean) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	answer text;
	detail text;
BEGIN
	EXECUTE statements INTO answer;
	IF is_undone THEN
		RAISE SQLSTATE 'UNDO0';
	END IF;
	RETURN answer;
EXCEPTION
	WHEN SQLSTATE 'UNDO0' THEN
		RETURN answer;
	WHEN OTHERS THEN
		GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
		RETURN format('ERROR:  %s: %s %s', SQLSTATE, SQLERRM, detail);
END $$;
END
}

# next_token($newest, $resource): a token near the highest one so far, which the hash $newest keeps.
sub next_token
{
	my ($newest, $resource) = @_;
	my $token = ($newest->{$resource} //= 2) + pick(-1, 0, 0, 0, 0, 1, 1);
	$newest->{$resource} = $token if $token > $newest->{$resource};
	return $token;
}

# Only the first client binds its tokens. Otherwise one client could end the other's connection.
sub presentations
{
	my ($who, $resource, $token, $day, $table) = @_;
	my $bound = $who == 0 ? 'false' : 'NULL';
	my $tick = "'2020-01-$day'";
	my ($check, $once) = ("zk_fence_check('r/$resource', $token)", "zk_fence_once('r/$resource', $tick, $token)");
	my $insert = "INSERT INTO zk_fence_remote VALUES ('r/$resource', $token";
	my @presents = ([ present => $resource, $token ]);
	my @ticks = (@presents, [ tick => $resource, $day ]);
	return (
		({ sql => "SELECT $check", events => \@presents }) x 4,
		({ sql => "SELECT $once", events => \@ticks }) x 2,
		{ sql => "SELECT $once FROM (SELECT count(*) FROM $table) counted", events => \@ticks },
		{ sql => "DO \$\$ BEGIN PERFORM $check; END \$\$", events => \@presents },
		{ sql => "$insert, $tick, " . pick('NULL', $bound) . ') RETURNING passed', events => \@ticks },
		{ sql => "$insert, NULL, " . pick(qw(true true NULL), $bound) . ') RETURNING passed', events => \@presents });
}

sub resets
{
	my ($resource, $token, $day) = @_;
	return (
		({ sql => "SELECT zk_fence_reset('r/$resource', $token)", events => [ [ reset => $resource, $token ] ] }) x 2,
		{ sql => "SELECT zk_fence_once_reset('r/$resource', '2020-01-$day')", events => [ [ tick_reset => $resource, $day ] ] },
		{ sql => "SELECT zk_fence_once_reset('r/$resource')", events => [ [ tick_reset => $resource, 0 ] ] });
}

# random_operation($who, $resource, $token, $day): an operation on one resource. If the result has "updates" instead
# of a statement, the caller must update a row of that table.
sub random_operation
{
	my ($who, $resource, $token, $day) = @_;
	my $table = pick(qw(statement row key)) . "_$resource";
	my $stamped = pick(qw(column column checked)) . "_$resource";
	my $next = pick($token, $token, $token + 1, 'NULL');
	my @writes = ([ write => $resource ]);
	my $choice = pick(
		presentations($who, $resource, $token, $day, $table),
		pick(resets($resource, $token, $day)),
		{ sql => "SELECT zk_fence_require('r/$resource')", events => \@writes },
		{ sql => "SELECT zk_fence_once_last('r/$resource')", reads => 1 },
		{ sql => "SELECT concat(tick, passed) FROM zk_fence_remote WHERE resource = 'r/$resource'", reads => 1 },
		({ sql => "INSERT INTO $table SELECT $who, count(*) FROM $table RETURNING token", events => \@writes }) x 2,
		{
			sql => pick("UPDATE $table SET token = token + 1", "DELETE FROM $table") . " WHERE who = $who RETURNING who",
			events => \@writes, may_miss => 1
		},
		({
			sql => "INSERT INTO $stamped VALUES ($who, $token), ($who, $next) RETURNING who",
			events => [ map { [ write => $resource, $_ ] } $token, $next ]
		}) x 2,
		{ updates => $stamped, token => $token });
	return { %$choice, resources => [$resource] };
}

# restore($who, $resource, $token, $has_token): a statement of a dump, with a dump's settings. It is an ordinary write if
# its transaction has presented a token for the resource.
sub restore
{
	my ($who, $resource, $token, $has_token) = @_;
	my $form = pick(qw(statement row key column checked));
	my ($off, $on) = map { "SET LOCAL check_function_bodies = $_; SET LOCAL row_security = $_;" } qw(off on);
	my $sql = "$off INSERT INTO ${form}_$resource VALUES ($who, $token) RETURNING who; $on";
	return { sql => $sql, resources => [], reads => 1 } if !$has_token;
	return { sql => $sql, resources => [$resource], events => [ [ write => $resource, $form =~ /^c/ ? $token : () ] ] };
}

# Returns the operation in a block with EXCEPTION. EXECUTE cannot take the result of DO.
sub in_block
{
	my ($operation, $is_undone) = @_;
	return $operation if $operation->{updates} || $operation->{sql} =~ /^DO/;
	my $sql = "SELECT in_block(\$\$$operation->{sql}\$\$, " . ($is_undone ? 'true' : 'false') . ')';
	return { %$operation, sql => $sql, in_block => 1, is_undone => $is_undone };
}

# several_resources($newest, @resources): one statement that presents a token for each.
sub several_resources
{
	my ($newest, @resources) = @_;
	my @events = map { [ present => $_, next_token($newest, $_) ] } @resources;
	my $calls = join ', ', map { "zk_fence_check('r/$_->[1]', $_->[2])" } @events;
	return { sql => "SELECT $calls", events => \@events, resources => \@resources };
}

# savepoint_command($command, $level): "savepoint", "release" or "rollback to".
sub savepoint_command
{
	my ($command, $level) = @_;
	return { sql => "\U$command\E s$level", control => [ $command, $level ] };
}

# Returns an operation that shows for which resources the transaction has a valid token, and changes nothing.
sub probe
{
	my @calls = map { "substr(in_block(\$\$SELECT zk_fence_require('r/$_')\$\$, true), 9, 5)" } resources();
	return { sql => 'SELECT ' . join(', ', @calls), resources => [], reads => 1 };
}

1;
