# A newer writer whose snapshot does not show what an older one committed is told, also where
# the snapshot hides behind a function, inside DO, or behind a trace that somebody covered.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk);
$node->safe_psql('postgres', <<'END');
CREATE TABLE ledger (r text, i int, who text);
CREATE TABLE plain (r text, i int, who text);
CREATE FUNCTION next_number(res text) RETURNS int STABLE LANGUAGE sql AS $$ SELECT coalesce(max(i), 0) + 1 FROM ledger WHERE r = res $$;
CREATE FUNCTION next_number_pl(res text) RETURNS int STABLE LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT coalesce(max(i), 0) + 1 FROM ledger WHERE r = res); END $$;
CREATE FUNCTION append(res text, n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN INSERT INTO ledger VALUES (res, n, 'newer'); RETURN n; END $$;
CREATE FUNCTION zero() RETURNS int LANGUAGE plpgsql AS $$ BEGIN PERFORM 1; RETURN 0; END $$;
CREATE FUNCTION present(res text, t bigint) RETURNS int LANGUAGE plpgsql AS $$ BEGIN PERFORM zk_fence_check(res, t); RETURN 0; END $$;
END
# Tokens as the ensemble issues them
my $holder = ZkTest::Session->new($node);
my $newer_token = $holder->query(q{SELECT zk_lock_acquire('tokens')});
my $older_token = $newer_token - 1;

my ($older, $newer, $observer) = map { ZkTest::Session->new($node) } 1 .. 3;
my $n = 0;
my $resource;

sub fresh_resource
{
	$resource = 'r' . ++$n;
	$observer->query("SELECT zk_fence_check('$resource', $older_token)");
	$observer->query("SET client_min_messages = warning; DROP TRIGGER IF EXISTS guard ON ledger;
		CREATE TRIGGER guard BEFORE INSERT ON ledger FOR EACH STATEMENT EXECUTE FUNCTION zk_fence_guard('$resource')");
	return;
}

sub numbers { my ($table) = @_; return $observer->query("SELECT string_agg(i::text, ' ' ORDER BY i) FROM $table WHERE r = '$resource'"); }

sub waits
{
	my ($session) = @_;
	return defined poll_until(
		sub { $session->answered || $observer->query('SELECT cardinality(pg_blocking_pids(' . $session->backend . ')) > 0') eq 't' });
}

my %hidden = (
	'a stable function in SQL' => [ 'ledger', 'SELECT zk_fence_check(R, NEW), append(R, next_number(R))' ],
	'a stable function in PL/pgSQL' => [ 'ledger', 'SELECT zk_fence_check(R, NEW), append(R, next_number_pl(R))' ],
	'DO' => [ 'plain', q{DO $$ BEGIN INSERT INTO plain SELECT R, coalesce(max(i), 0) + 1, 'newer' FROM plain, (SELECT zk_fence_check(R, NEW) OFFSET 0) f WHERE r = R; END $$} ],
	'a function in the INSERT' => [ 'plain', q{INSERT INTO plain SELECT R, coalesce(max(i), 0) + 1 + present(R, NEW), 'newer' FROM plain WHERE r = R} ],
	'an INSERT after a query that reads nothing' =>
	  [ 'plain', q{INSERT INTO plain SELECT R, coalesce(max(i), 0) + 1 + zero(), 'newer' || zk_fence_check(R, NEW) FROM plain WHERE r = R} ],
);
foreach my $what (sort keys %hidden)
{
	fresh_resource();
	my ($table, $statement) = @{ $hidden{$what} };
	$statement =~ s/\bR\b/'$resource'/g;
	$statement =~ s/\bNEW\b/$newer_token/g;
	$observer->query("INSERT INTO plain VALUES ('$resource', 1, 'first')") if $table eq 'plain';
	$older->query("BEGIN; SELECT zk_fence_check('$resource', $older_token); INSERT INTO $table SELECT '$resource', coalesce(max(i), 0) + 1, 'older' FROM $table WHERE r = '$resource'");
	$newer->send($statement);
	ok(waits($newer), "$what: waits for the older one");
	$older->query('COMMIT');
	like($newer->wait // '', qr/ERROR:  40001/, "$what: 40001");
	is(numbers($table), $table eq 'plain' ? '1 2' : '1', "$what: no number twice");
}

# What a statement has read goes into a write of a function that it calls, whose own snapshots are newer:
# nothing waits by then, since the older one has ended meanwhile.
$observer->query('CREATE FUNCTION present_and_append(res text, n int, t bigint) RETURNS int LANGUAGE plpgsql AS
	$$ BEGIN PERFORM zk_fence_check(res, t); INSERT INTO ledger VALUES (res, n, $_$newer$_$); RETURN n; END $$');
foreach my $from (q{ledger WHERE r = R}, undef)
{
	fresh_resource();
	my $statement = defined $from
	  ? "SELECT present_and_append(R, n, NEW) FROM (SELECT coalesce(max(i), 0) + 1 AS n, pg_advisory_lock(58) FROM $from) s"
	  : 'SELECT present_and_append(R, 7, NEW) FROM (SELECT pg_advisory_lock(58)) s';
	$statement =~ s/\bR\b/'$resource'/g;
	$statement =~ s/\bNEW\b/$newer_token/g;
	$observer->query('SELECT pg_advisory_lock(58)');
	$older->query("BEGIN; SELECT zk_fence_check('$resource', $older_token); INSERT INTO ledger SELECT '$resource', coalesce(max(i), 0) + 1, 'older' FROM ledger WHERE r = '$resource'");
	$newer->send($statement);
	ok(waits($newer), 'the statement has its snapshot');
	$older->query('COMMIT');
	$observer->query('SELECT pg_advisory_unlock(58)');
	my $answer = $newer->wait // '';
	if (defined $from) { like($answer, qr/ERROR:  40001/, 'a_number_read_by_the_statement_around: 40001'); }
	else { is($answer, 7, 'where that one reads no table it passes'); }
	$newer->query('SELECT pg_advisory_unlock_all()');
}

# What PostgreSQL users are told to do works.
foreach my $how ("SELECT zk_fence_check(R, NEW)", 'DO $$ BEGIN PERFORM zk_fence_check(R, NEW); END $$', "SELECT zk_fence_check(R, (SELECT NEW::bigint)::bigint)")
{
	fresh_resource();
	(my $statement = $how) =~ s/\bR\b/'$resource'/;
	$statement =~ s/\bNEW\b/$newer_token/;
	$older->query("BEGIN; SELECT zk_fence_check('$resource', $older_token); INSERT INTO plain VALUES ('$resource', 1, 'older')");
	$newer->query('BEGIN');
	$newer->send($statement);
	ok(waits($newer), "$how: waits");
	$older->query('COMMIT');
	my $answer = $newer->wait;
	if ($how =~ /\(SELECT/) { like($answer, qr/ERROR:  40001/, "$how: with a query in it that is not known to read nothing"); }
	else { unlike($answer, qr/ERROR/, "$how: in a statement of its own"); }
	$newer->query('ROLLBACK');
}

# REPEATABLE READ: a token equal to the mark first, and then the newer one; our own trace
# must not cover that of the older writer.
fresh_resource();
$newer->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM plain');
$older->query("BEGIN; SELECT zk_fence_check('$resource', $older_token); INSERT INTO plain VALUES ('$resource', 1, 'older'); COMMIT");
unlike($newer->query("SELECT zk_fence_check('$resource', $older_token)"), qr/ERROR/, 'the same token: passes');
like($newer->query("SELECT zk_fence_check('$resource', $newer_token)"), qr/ERROR:  40001/, 'then the newer one: 40001');
$newer->query('ROLLBACK');

# Somebody who looks at zk_fence with a row lock covers it as well.
fresh_resource();
my $admin = ZkTest::Session->new($node);
$newer->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM plain');
$older->query("BEGIN; SELECT zk_fence_check('$resource', $older_token); INSERT INTO plain VALUES ('$resource', 1, 'older'); COMMIT");
$admin->query("BEGIN; SELECT FROM zk_fence WHERE resource = '$resource' FOR SHARE");
$newer->send("SELECT zk_fence_check('$resource', $newer_token)");
waits($newer);
$admin->query('COMMIT');
like($newer->wait // '', qr/ERROR:  40001/, 'behind FOR SHARE: 40001');
$newer->query('ROLLBACK');

# So do two at once, whom the row names together, also when both have ended.
fresh_resource();
$newer->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM plain');
$older->query("BEGIN; SELECT zk_fence_check('$resource', $older_token); INSERT INTO plain VALUES ('$resource', 1, 'older'); COMMIT");
$_->query("BEGIN; SELECT FROM zk_fence WHERE resource = '$resource' FOR SHARE") foreach $admin, $observer;
$_->query('COMMIT') foreach $admin, $observer;
like($newer->query("SELECT zk_fence_check('$resource', $newer_token)"), qr/ERROR:  40001/, 'behind two who had locked the row: 40001');
$newer->query('ROLLBACK');

# A savepoint that was rolled back covers the transaction around it, which goes on.
fresh_resource();
$older->query("BEGIN; SELECT zk_fence_check('$resource', $older_token);
	SAVEPOINT s; SELECT zk_fence_once('$resource', now(), $older_token); ROLLBACK TO s");
$newer->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM plain');
$older->query("INSERT INTO plain VALUES ('$resource', 1, 'older'); COMMIT");
like($newer->query("SELECT zk_fence_check('$resource', $newer_token)"), qr/ERROR:  40001/, 'behind_a_savepoint_that_was_rolled_back: 40001');
$newer->query('ROLLBACK');

# One's own is rolled back, and the token presented again: whom it had covered is still known, to
# others and to oneself.
fresh_resource();
$newer->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM plain');
$older->query("BEGIN; SELECT zk_fence_check('$resource', $older_token); INSERT INTO plain VALUES ('$resource', 1, 'older'); COMMIT");
$admin->query("BEGIN; SAVEPOINT s; SELECT zk_fence_check('$resource', $newer_token); ROLLBACK TO s");
unlike($admin->query("SELECT zk_fence_check('$resource', $newer_token); COMMIT"), qr/ERROR/, 'presented again after ROLLBACK TO: passes');
like($newer->query("SELECT zk_fence_check('$resource', $newer_token)"), qr/ERROR:  40001/, 'a_token_presented_twice_round_a_savepoint: 40001');
$newer->query('ROLLBACK');
fresh_resource();
$newer->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM plain');
$older->query("BEGIN; SELECT zk_fence_check('$resource', $older_token); INSERT INTO plain VALUES ('$resource', 1, 'older'); COMMIT");
$newer->query("SAVEPOINT s; SELECT zk_fence_check('$resource', $older_token); ROLLBACK TO s");
like($newer->query("SELECT zk_fence_check('$resource', $newer_token)"), qr/ERROR:  40001/, 'likewise for oneself');
$newer->query('ROLLBACK');

# The same, where another older one passes between two savepoints.
fresh_resource();
$newer->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM plain');
my $savepoint = "SAVEPOINT s; SELECT zk_fence_check('$resource', $newer_token); ROLLBACK TO s";
$admin->query("BEGIN; $savepoint");
$older->query("BEGIN; SELECT zk_fence_check('$resource', $older_token); INSERT INTO plain VALUES ('$resource', 1, 'older'); COMMIT");
unlike($admin->query("$savepoint; SELECT zk_fence_check('$resource', $newer_token); COMMIT"), qr/ERROR/, 'between two savepoints: passes');
like($newer->query("SELECT zk_fence_check('$resource', $newer_token)"), qr/ERROR:  40001/, 'an_older_one_between_two_savepoints: 40001');
$newer->query('ROLLBACK');

# Nor does a mark that was reset, or written for a tick, before it was raised.
foreach my $how ("zk_fence_once_reset('R', '2020-01-01')", "zk_fence_reset('R', 1)")
{
	fresh_resource();
	$newer->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM plain');
	$older->query("BEGIN; SELECT zk_fence_check('$resource', $older_token); INSERT INTO plain VALUES ('$resource', 1, 'older'); COMMIT");
	unlike($admin->query("BEGIN; SELECT $how; SELECT zk_fence_check('R', $newer_token); COMMIT" =~ s/'R'/'$resource'/gr), qr/ERROR/, "$how, and a newer token passes");
	like($newer->query("SELECT zk_fence_check('$resource', $newer_token)"), qr/ERROR:  40001/, 'a_mark_reset_before_it_is_raised: 40001');
	$newer->query('ROLLBACK');
}

# Who has passed is not refused later, when somebody ends who had presented a token in a savepoint only.
fresh_resource();
$older->query("BEGIN; SAVEPOINT s; SELECT zk_fence_check('$resource', $older_token); ROLLBACK TO s");
$newer->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM plain');
unlike($newer->query("SELECT zk_fence_check('$resource', $newer_token)"), qr/ERROR/, 'beside a token of a savepoint that was rolled back: passes');
$older->query('COMMIT');
unlike($newer->query("SELECT zk_fence_check('$resource', $newer_token)"), qr/ERROR/, 'passed_and_refused_later: it passes on');
$newer->query('ROLLBACK');

# An AFTER trigger runs by the statement's snapshot: the check in it is none of its own.
fresh_resource();
$observer->query(<<"END");
CREATE FUNCTION check_after() RETURNS trigger LANGUAGE plpgsql AS \$\$ BEGIN PERFORM zk_fence_check(NEW.r, $newer_token); RETURN NULL; END \$\$;
CREATE TRIGGER check_after AFTER INSERT ON plain FOR EACH ROW WHEN (NEW.who = 'newer') EXECUTE FUNCTION check_after();
INSERT INTO plain VALUES ('$resource', 1, 'first')
END
$older->query("BEGIN; SELECT zk_fence_check('$resource', $older_token); INSERT INTO plain SELECT '$resource', max(i) + 1, 'older' FROM plain WHERE r = '$resource'");
$newer->send("INSERT INTO plain SELECT '$resource', max(i) + 1, 'newer' FROM plain WHERE r = '$resource'");
ok(waits($newer), 'an AFTER trigger waits for the older one');
$older->query('COMMIT');
like($newer->wait // '', qr/ERROR:  40001/, 'a_check_in_an_after_trigger: 40001');
is(numbers('plain'), '1 2', 'no number twice');

# After a reset nothing is presented, and no number is a token.
fresh_resource();
like($observer->query("BEGIN; SELECT zk_fence_check('$resource', $newer_token); SELECT zk_fence_reset('$resource', $older_token); SELECT zk_fence_check('$resource', 0)"),
	qr/ERROR:  22023/, 'token_zero_after_a_reset: refused');
$observer->query('ROLLBACK');

$_->quit foreach $older, $newer, $observer, $admin, $holder;
$node->stop;
done_testing();
