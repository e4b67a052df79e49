# The extension and sql/zklock-target.sql get the same random operations, on two connections and in
# each isolation level. Results, SQLSTATEs, waits, marks and rows must agree, except for the differences
# in doc/managed-targets.md. A round of operations ends at the first such difference.
#
# TARGET_SECONDS (default 15) is the duration, and TARGET_SEED chooses the operations.
#
# Either coordinator will do.

use strict;
use warnings;

use List::Util qw(any);
use Test::More;
use Time::HiRes qw(time);
use ZkTarget qw(start_plain_server install_target);
use ZkTest;

my $seconds = $ENV{TARGET_SECONDS} // 15;
my $seed = $ENV{TARGET_SEED} // 1;
note "seed $seed, $seconds seconds";

my $conf = "log_statement = none\nautovacuum = off\ntimezone = 'UTC'\nclient_min_messages = warning\n";
my %node = (extension => PostgreSQL::Test::Cluster->new('extension'), file => start_plain_server('file', $conf));
$node{extension}->init;
$node{extension}->append_conf('postgresql.conf', $conf);
$node{extension}->start;
sql($node{extension}, 'CREATE EXTENSION zklock');
install_target($node{file});

my @sides = qw(file extension);
my @resources = qw(a b);
my @levels = ('READ COMMITTED', 'REPEATABLE READ', 'SERIALIZABLE');
my @tables = map { ("statement_$_", "row_$_", "column_$_", "checked_$_", "key_$_") } @resources;
my (%observer, %session);
foreach my $side (@sides)
{
	sql($node{$side}, <<"END") foreach @resources;
CREATE TABLE statement_$_ (who int, token bigint);
CREATE TABLE row_$_ (LIKE statement_$_);
CREATE TABLE column_$_ (LIKE statement_$_);
CREATE TABLE checked_$_ (LIKE statement_$_);
CREATE TABLE key_$_ (LIKE statement_$_, name text DEFAULT '$_');
CREATE TRIGGER guard AFTER INSERT OR UPDATE OR DELETE ON key_$_
	FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('r/', 'name', 'key');
CREATE TRIGGER guard BEFORE INSERT OR UPDATE OR DELETE ON statement_$_ FOR EACH STATEMENT EXECUTE FUNCTION zk_fence_guard('r/$_');
CREATE TRIGGER guard AFTER INSERT OR UPDATE OR DELETE ON row_$_ FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('r/$_');
CREATE TRIGGER guard BEFORE INSERT OR UPDATE ON column_$_ FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('r/$_', 'token');
CREATE TRIGGER guard BEFORE INSERT OR UPDATE ON checked_$_ FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('r/$_', 'token', 'checked');
END
	$observer{$side} = ZkTest::Session->new($node{$side});
	$session{$side} = [ map { ZkTest::Session->new($node{$side}) } 0, 1 ];
}

sub pick { my (@choices) = @_; return $choices[ rand @choices ]; }

sub outcome { my ($answer) = @_; return $answer =~ /ERROR:  (\w{5})/ ? "error $1" : $answer; }

# The state of a round. $step counts its statements. For each resource, %committed has the step at which
# a use last committed, and %undone the step at which a transaction with a rolled-back use last ended.
my ($step, @clients, %committed, %undone, %newest, @log, %seen, @unexpected);

# Returns the answer to the statement that was sent, or "waits" if it waits for the other connection.
sub settle
{
	my ($side, $who) = @_;
	my $session = $session{$side}[$who];
	my $answer;
	poll_until(
		sub {
			$answer = $session->wait(0.005);
			$answer = 'waits' if !defined $answer && $observer{$side}->query('SELECT pg_blocking_pids(' . $session->backend . ')') ne '{}';
			return defined $answer;
		}) // die "no answer from the $side";
	return $answer;
}

# Returns the name of the documented difference that explains these answers, or nothing.
sub documented
{
	my ($client, $answer) = @_;
	my ($file, $extension) = map { outcome($answer->{$_}) } @sides;
	my $operation = $client->{operation};
	my $resource = $operation->{resource} // '';
	my $other = $clients[ 1 - $client->{who} ];
	my $overtaken = $client->{level} ne 'READ COMMITTED' && ($committed{$resource} // 0) > $client->{snapshot};

	return 'a use after the snapshot' if $overtaken && $file eq 'error 40001';
	return 'the last tick of the snapshot' if $overtaken && $operation->{sql} =~ /once_last/ && "$file$extension" !~ /error|waits/;
	return 'a conflict in SERIALIZABLE'
	  if $client->{level} eq 'SERIALIZABLE' && $other->{serializable_at} > $client->{began}
	  && any { m{40001: .* read/write dependencies} } values %$answer;
	return 'a writer that rolled back'
	  if $extension eq 'error 40001' && (($undone{$resource} // 0) > $client->{snapshot} || $other->{undid}{$resource});
	return 'an outdated mark that the file has not kept' if $answer->{extension} =~ /ZK002.*has to be repeated/s;
	return unless $operation->{keeps_token};
	my $presented = ($client->{presented}[-1]{$resource} // 0) == $operation->{keeps_token};
	return 'an UPDATE that keeps a token that was not presented' if !$presented && $file eq 'error ZK004';
	return;
}

# Updates the model after a statement that had the same outcome on both sides.
sub account
{
	my ($client, $outcome) = @_;
	my ($sql, $resource, $token) = @{ $client->{operation} }{qw(sql resource presents)};
	my $presented = $client->{presented};
	$client->{failed} = $outcome =~ /^error/;
	$client->{answer} = $outcome;
	$client->{undid} = { %{ $client->{used} } } if $client->{failed} || $sql =~ /^ROLLBACK/;
	$presented->[-1]{$resource} = $token if defined $token && !$client->{failed};
	push @$presented, { %{ $presented->[-1] } } if $sql eq 'SAVEPOINT s';
	splice @$presented, -2, 1 if $sql eq 'RELEASE s';
	pop @$presented if $sql =~ /^ROLLBACK TO/;
	if ($sql eq 'COMMIT' || $sql eq 'ROLLBACK')
	{
		$committed{$_} = $step foreach $sql eq 'COMMIT' && !$client->{failed} ? keys %{ $client->{used} } : ();
		$undone{$_} = $step foreach keys %{ $client->{undid} };
		@$client{qw(open failed undid)} = (0, 0, {});
		$client->{serializable_at} = $step if $client->{level} eq 'SERIALIZABLE';
	}
	return;
}

# Compares the answers to the client's statement. Returns false if they differ.
sub compare
{
	my ($client) = @_;
	my %answer = map { $_ => settle($_, $client->{who}) } @sides;
	my ($file, $extension) = map { outcome($answer{$_}) } @sides;
	push @log, "$client->{who}: $client->{operation}{sql} -- file: $file, extension: $extension";
	$client->{waits} = { map { $_ => 1 } grep { $answer{$_} eq 'waits' } @sides };
	if ($file ne $extension)
	{
		my $difference = documented($client, \%answer);
		$difference ? $seen{"difference: $difference"}++ : push @unexpected, join "\n", @log;
		return 0;
	}
	$seen{ "$client->{level}: " . ($file =~ /^(?:error \w+|waits|t|f)$/ ? $file : 'ok') }++;
	account($client, $file) if $file ne 'waits';
	return 1;
}

# Sends a statement to both sides. The other client's statement may then stop waiting.
sub execute
{
	my ($client, %operation) = @_;
	my $other = $clients[ 1 - $client->{who} ];
	$client->{operation} = \%operation;
	$step++;
	if (defined $operation{resource})
	{
		$client->{snapshot} = $step if !$client->{snapshot} || $client->{level} eq 'READ COMMITTED';
		$client->{used}{ $operation{resource} } = 1 unless $operation{reads};
	}
	$session{$_}[ $client->{who} ]->send($operation{sql}) foreach @sides;
	return compare($client) && (!%{ $other->{waits} } || compare($other));
}

sub random_operation
{
	my ($client, $resource) = @_;
	my $who = $client->{who};
	my $token = $newest{$resource} + pick(-1, 0, 0, 0, 0, 1, 1);
	$newest{$resource} = $token if $token > $newest{$resource};
	my $tick = sprintf q{'2020-01-%02d'}, 1 + rand(1 + $step / 3);
	my $table = pick(qw(statement row key)) . "_$resource";
	my $stamped = pick(qw(column column checked)) . "_$resource";
	my @choices = (
		({ sql => "SELECT zk_fence_check('r/$resource', $token)", presents => $token }) x 4,
		({ sql => "SELECT zk_fence_once('r/$resource', $tick, $token)", presents => $token }) x 2,
		{ sql => "SELECT (SELECT count(*) FROM $table) WHERE zk_fence_once('r/$resource', $tick, $token) IS NOT NULL", presents => $token },
		{ sql => "DO \$\$ BEGIN PERFORM zk_fence_check('r/$resource', $token); END \$\$", presents => $token },
		{ sql => "INSERT INTO zk_fence_remote VALUES ('r/$resource', $token, $tick) RETURNING passed", presents => $token },
		{ sql => "INSERT INTO zk_fence_remote VALUES ('r/$resource', $token, NULL, " . pick(qw(true true false NULL)) . ') RETURNING passed', presents => $token },
		{ sql => "SELECT zk_fence_require('r/$resource')" },
		{ sql => "SELECT zk_fence_once_last('r/$resource')", reads => 1 },
		{ sql => "SELECT tick FROM zk_fence_remote WHERE resource = 'r/$resource'", reads => 1 },
		pick({ sql => "SELECT zk_fence_reset('r/$resource', $token)", presents => 0 }, { sql => "SELECT zk_fence_once_reset('r/$resource', " . pick($tick, 'NULL') . ')' }),
		({ sql => "INSERT INTO $table SELECT $who, count(*) FROM $table RETURNING token" }) x 2,
		{ sql => pick("UPDATE $table SET token = token + 1", "DELETE FROM $table") . " WHERE who = $who" },
		({ sql => "INSERT INTO $stamped VALUES ($who, $token), ($who, " . pick($token, $token, $token + 1, 'NULL') . ')' }) x 2,
		{ table => $stamped, token => $token });
	return (resource => $resource, %{ pick(@choices) });
}

# An UPDATE of one row with a token column. The model needs the token that the row has.
sub update_column
{
	my ($client, %operation) = @_;
	my ($table, $token, $resource) = @operation{qw(table token resource)};
	my $row = "WHERE ctid = (SELECT ctid FROM $table WHERE who = $client->{who} ORDER BY token DESC LIMIT 1)";
	execute($client, sql => "SELECT token FROM $table $row", resource => $resource, reads => 1) or return 0;
	return 1 if $client->{answer} !~ /^\d+$/;
	my $sets = rand() < 0.7;
	return execute($client, sql => "UPDATE $table SET " . ($sets ? "token = $token" : 'who = who') . " $row",
		resource => $resource, keeps_token => !$sets || $token == $client->{answer} ? $client->{answer} : 0);
}

sub take_step
{
	my ($client, @allowed_levels) = @_;
	my $other = $clients[ 1 - $client->{who} ];
	my $savepoints = @{ $client->{presented} } - 1;
	my $chance = rand;
	if (!$client->{open})
	{
		@$client{qw(open level began snapshot presented used)} = (1, pick(@allowed_levels), $step, 0, [ {} ], {});
		$client->{serializable_at} = 9**9 if $client->{level} eq 'SERIALIZABLE';
		return execute($client, sql => "BEGIN ISOLATION LEVEL $client->{level}");
	}
	return execute($client, sql => $savepoints ? 'ROLLBACK TO s; RELEASE s' : 'ROLLBACK') if $client->{failed};
	return execute($client, sql => pick(('COMMIT') x 5, 'ROLLBACK')) if $chance < (%{ $other->{waits} } ? 0.5 : 0.2);
	return execute($client, sql => pick('SAVEPOINT s', $savepoints ? ('RELEASE s', 'ROLLBACK TO s; RELEASE s') : ())) if $chance > 0.85;

	# A second resource could deadlock with a waiting client, and the victim would depend on timing.
	my %operation = random_operation($client, %{ $other->{waits} } ? $other->{operation}{resource} : pick('a', @resources));
	return $operation{table} ? update_column($client, %operation) : execute($client, %operation);
}

sub play_round
{
	my ($round) = @_;
	srand $seed * 100_003 + $round;
	my @allowed_levels = $round % 4 < 3 ? $levels[ $round % 4 ] : @levels;
	($step, %committed, %undone) = (0);
	%newest = map { $_ => 2 } @resources;
	@log = ("round $round of seed $seed");
	@clients = map { { who => $_, waits => {}, presented => [ {} ], serializable_at => 0 } } 0, 1;
	my $agree = 1;
	$agree = take_step(pick(grep { !%{ $_->{waits} } } @clients), @allowed_levels) while $agree && $step < 50;

	# A waiting client can only answer after the other has ended its transaction.
	foreach my $side (@sides)
	{
		$_->send('ROLLBACK') foreach @{ $session{$side} };
		$_->wait // die "no rollback in the $side" foreach @{ $session{$side} };
	}
	my $content = 'SELECT resource, token, tick, presented_by LIKE $$reset%$$ FROM zk_fence ORDER BY 1;' . join '', map { "TABLE $_ ORDER BY 1, 2;" } @tables;
	my ($file, $extension) = map { $observer{$_}->query($content) } @sides;
	push @unexpected, join "\n", @log, "the file has:\n$file", "the extension has:\n$extension"
	  if $file ne $extension && ($agree || $log[-1] !~ /: COMMIT --/);
	foreach my $side (@sides)
	{
		my $clear = join '', map { "DELETE FROM $_;" } @tables, 'zk_fence', $side eq 'file' ? 'zk_fence_writer' : ();
		my $answer = $observer{$side}->query("SET session_replication_role = replica; $clear" . ($round % 50 ? '' : 'VACUUM'));
		die $answer if $answer ne '';
	}
	return $step;
}

# A slow machine still plays enough rounds to meet each outcome.
my ($rounds, $steps, $end) = (0, 0, time + $seconds);
$steps += play_round($rounds++) while ($rounds < 60 || time < $end) && @unexpected < 3;
note "$rounds rounds, $steps statements";
note "$_: $seen{$_}" foreach sort keys %seen;
is(scalar @unexpected, 0, 'only the documented differences occur') or diag join "\n\n", @unexpected;
foreach my $level (@levels)
{
	is(join(', ', grep { !$seen{"$level: $_"} } 'ok', 't', 'f', 'waits', 'error ZK002', 'error ZK004', 'error 40001'), '', "$level: each outcome has occurred");
}

# Returns the outcome on both sides, which must agree.
sub same_outcome
{
	my ($what, $sql) = @_;
	my ($file, $extension) = map { outcome($session{$_}[0]->query("BEGIN; $sql; ROLLBACK")) } @sides;
	is($file, $extension, $what);
	return $extension;
}

my @pieces = (
	qw(a job / / . .. locks leases lock- __READ__ __WRIT__ __lock__ __rlock__ - 0123456789 123456789 0 % \\\\), ' ', 'x' x 84, '\u00e9' x 42,
	map { sprintf '\U%08X', $_ } 0x01, 0x0A, 0x1F, 0x7E, 0x7F, 0x80, 0x9F, 0xA0, 0x660, 0xD7FF, 0xE000, 0xF8FF, 0xF900, 0xFFEF, 0xFFF0, 0x10000);
srand $seed;
my $names = join ', ', map { q{E'} . join('', map { pick(@pieces, @pieces[ 0 .. 16 ]) } 1 .. rand 6) . q{'} } 1 .. 4000;
my %verdicts = map { $_ => $session{$_}[0]->query(<<"END") } @sides;
CREATE FUNCTION pg_temp.verdict(name text) RETURNS text LANGUAGE plpgsql AS \$\$
BEGIN
	RETURN coalesce(zk_fence_once_last(name)::text, 'valid');
EXCEPTION WHEN OTHERS THEN
	RETURN SQLSTATE;
END \$\$;
SELECT pg_temp.verdict(name), to_json(name) FROM unnest(ARRAY[$names, repeat('x', 255), repeat('x', 256)]) name
END
is_deeply([ split /\n/, $verdicts{file} ], [ split /\n/, $verdicts{extension} ], 'the same names are valid');
cmp_ok(scalar(() = $verdicts{file} =~ /^$_\|/mg), '>', 500, "many names give $_") foreach 'valid', '22023';

my @names = (q{'a'}, q{''}, 'NULL');
my @tokens = (1, 0, -1, 'NULL', '9223372036854775807');
my @ticks = (q{now() + '50 s'}, q{now() + '5 min'}, q{'infinity'}, q{'-infinity'}, 'NULL');
foreach my $name (@names)
{
	same_outcome($_, "SELECT $_") foreach "zk_fence_once_last($name)", "zk_fence_require($name)", "zk_fence_reset($name)", "zk_fence_once_reset($name)",
	  (map { ("zk_fence_check($name, $_)", "zk_fence_reset($name, $_)") } @tokens), map { "zk_fence_once_reset($name, $_)" } @ticks;
	foreach my $tick (@ticks)
	{
		same_outcome($_, $_) foreach map { ("SELECT zk_fence_once($name, $tick, $_)", "INSERT INTO zk_fence_remote VALUES ($name, $_, $tick) RETURNING passed") } @tokens;
	}
}
same_outcome("read-only: $_", "SET TRANSACTION READ ONLY; SELECT $_")
  foreach q{zk_fence_check('a', 1)}, q{zk_fence_once('a', now(), 1)}, q{zk_fence_once_last('a')}, q{zk_fence_reset('a')}, q{zk_fence_once_reset('a')};
same_outcome($_, $_) foreach 'DELETE FROM zk_fence_remote', 'UPDATE zk_fence_remote SET tick = NULL', q{SELECT zk_fence_reset('r/a'); INSERT INTO column_a VALUES (0, 0)},
  map { ("SELECT zk_grant($_)", "SELECT zk_revoke($_)") } q{'public', 'fence'}, q{'nobody', 'fence'}, q{'pg_monitor', 'all'}, q{NULL, 'fence'}, q{'pg_monitor', NULL};

my $table = q{CREATE DOMAIN token AS bigint; CREATE TABLE t (n bigint, i int, d token, "a ""b" bigint, g bigint GENERATED ALWAYS AS (n) STORED);
	INSERT INTO t VALUES (1, 1, 1, 1); SELECT zk_fence_check('a', 2)};
foreach my $arguments ('', q{''}, q{'a'}, q{'b'}, (map { "'a', '$_'" } qw(n i d g N ctid row_to_json text), 'a "b'), q{'a', 'n', 'checked'}, q{'a', 'n', 'x'}, q{'a', 'n', 'checked', 'x'})
{
	foreach my $trigger ('BEFORE INSERT OR UPDATE OR DELETE ON t FOR EACH ROW', 'AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON t')
	{
		same_outcome("$trigger ($arguments): $_", "$table; CREATE TRIGGER g $trigger EXECUTE FUNCTION zk_fence_guard($arguments); $_; TABLE t")
		  foreach 'INSERT INTO t VALUES (2, 2, 2, 2)', 'UPDATE t SET n = 3, d = 3, "a ""b" = 3', 'TRUNCATE t', $arguments =~ /^'a'(?:, 'n')?$/ ? 'DELETE FROM t' : ();
	}
}
foreach my $arguments (q{'a', 'n'}, q{'a', 'n', 'checked'})
{
	my $guarded = "$table; INSERT INTO t VALUES (2); CREATE TRIGGER g BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION zk_fence_guard($arguments)";
	like(same_outcome("($arguments): an UPDATE keeps the presented token", "$guarded; UPDATE t SET i = 7 WHERE n = 2 RETURNING i"), qr/^\s*7$/, 'which passes');
	is(same_outcome("($arguments): an UPDATE keeps another token", "$guarded; UPDATE t SET i = 7 WHERE n = 1"), 'error ZK004', 'which is refused');
}
foreach my $column (qw(n i d g N ctid row_to_json text), 'a "b')
{
	my $guarded = "$table; SELECT zk_fence_check('a/1', 1); CREATE TRIGGER g AFTER INSERT OR UPDATE OR DELETE ON t "
	  . "FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('a/', '$column', 'key')";
	same_outcome("the key $column: $_", "$guarded; $_; TABLE t")
	  foreach 'INSERT INTO t VALUES (1, 2)', 'UPDATE t SET n = 2, d = NULL', 'DELETE FROM t';
}
my $view = "$table; CREATE VIEW v AS TABLE t; CREATE TRIGGER i INSTEAD OF INSERT ON v FOR EACH ROW EXECUTE FUNCTION";
is(same_outcome("a view with $_->[0]", "$view $_->[0]; INSERT INTO v VALUES (2)"), "error $_->[1]", 'which is refused')
  foreach [ q{zk_fence_guard('a')}, '42P17' ], [ 'zk_fence_remote()', '39P01' ],
  [ q{suppress_redundant_updates_trigger(); CREATE TRIGGER g BEFORE INSERT ON v EXECUTE FUNCTION zk_fence_guard('a')}, '42P17' ];

same_outcome('the signatures, the table and the view', <<'END');
SELECT proname, pg_get_function_arguments(oid), pg_get_function_result(oid) FROM pg_proc
WHERE proname ~ '^zk_(grant|revoke|fence_(check|guard|once|once_last|once_reset|reset|remote))$' ORDER BY 1;
SELECT attrelid::regclass::text, attnum, attname, atttypid, attcollation, attnotnull FROM pg_attribute
WHERE attrelid IN ('zk_fence'::regclass, 'zk_fence_remote'::regclass) AND attnum > 0 ORDER BY 1, 2
END

$_->quit foreach values %observer, map { @$_ } values %session;
$_->stop foreach values %node;
done_testing();
