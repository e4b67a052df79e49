# The coordinator gets no value of a data error, and no token of a syntax error, in any language. The caller and
# the server's log get the whole message.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(link_ledger);
use ZkSchedules qw(job_server schedule_hourly run_due job runs answer record_path history_path);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);
my $ledger = PostgreSQL::Test::Cluster->new('ledger');
$ledger->init;
$ledger->start;
sql($ledger, <<'END');
CREATE EXTENSION zklock;
CREATE VIEW card AS SELECT (current_user || ' "secret')::int AS number;
CREATE FUNCTION translated() RETURNS int LANGUAGE plpgsql AS $$
BEGIN
	RAISE invalid_text_representation USING MESSAGE = 'secret ist keine Zahl';
END $$;
CREATE VIEW foreign_card AS SELECT translated();
END
link_ledger($node, $ledger);
sql($node, <<'END');
CREATE EXTENSION dblink;
CREATE TABLE item (id int PRIMARY KEY, card text);
INSERT INTO item VALUES (1, 'secret (left 4111 rows)'), (2, '7');
END
sql($ledger, 'CREATE TABLE item (id int PRIMARY KEY, card int); CREATE TABLE "a: b" (LIKE item INCLUDING ALL)');

my $count = 0;
my $due = sub { return run_due(@_) };
my $in_target = sub { return run_due(@_, q{target => 'ledger.zk_fence_remote'}) };
my $remote = sub { return "CALL zk_job_run_remote('$_[0]', \$c\$$_[1]\$c\$, 'ledger')" };

foreach my $case (
	[ $due, q{SELECT 'secret'::int}, '22P02: invalid input syntax for type ...: "..."' ],
	[ $due, q{SELECT now() AT TIME ZONE 'secret'}, '22023: time zone "..." not recognized' ],
	[ $due, q{ALTER ROLE app PASSWORD 'x' 'secret'}, '42601: syntax error' ],
	[ $due, q{ALTER ROLE app PASSWORD 'secret}, '42601: syntax error' ],
	[ $due, q{DO $$ BEGIN EXECUTE 'ALTER ROLE app PASSWORD secret'; END $$}, '42601: syntax error' ],
	[ $due, q{DO $$ BEGIN RAISE SQLSTATE '22999' USING MESSAGE = 'secret'; END $$}, '22999: data exception' ],
	[ $due, q{DO $$ BEGIN RAISE SQLSTATE '22999' USING MESSAGE = 'source table secret: (left 4111 rows)'; END $$},
		'22999: data exception' ],
	[ $in_target, 'TABLE ledger.card', '22P02: invalid input syntax' ],
	[ $in_target, 'TABLE ledger.foreign_card', '22P02: invalid input syntax' ],
	[ $remote, 'TABLE card', '22P02: invalid input syntax' ],
	[ $remote, q{ALTER ROLE app PASSWORD secret}, '42601: syntax error' ],
	[ $due, q{CALL zk_batch_move('item', 'true', NULL, 'ledger')},
		'22P02: destination table "item" on server "ledger": invalid input syntax (left 1 row)' ],
	[ $due, q{CALL zk_batch_copy('item', 'true', NULL, 'ledger', '"a: b"')},
		'22P02: destination table "a: b" on server "ledger": invalid input syntax (left 1 row)' ])
{
	my ($call, $command, $expected) = @$case;
	my $name = 'job' . ++$count;
	sql($node, schedule_hourly($name, $call == $due ? () : q{mode => 'target'}));
	my $offset = -s $node->logfile;
	like(answer($node, $call->($name, $command)), qr/ERROR:  \w+: [^\n]*secret/, "$command: the caller has the value");
	like(log_since($node, $offset), qr/ERROR: [^\n]*secret/, 'so has the log');
	is(job($node, $name, 'last_error'), "a: $expected", 'last_error has the cause');
	next if runs($node, $name, 'count(*)') == 0;
	like(log_since($node, $offset), qr/job "$name": tick .* failed .*secret/, "the attempt's line in the log has the value");
	unlike($zk->get(record_path($name)) . $zk->get(history_path('fail', $name)), qr/secret|4111 /, 'the coordinator has not');
}

sql($node, <<'END');
CREATE TABLE customer (name text);
CREATE TRIGGER guard AFTER INSERT OR UPDATE OR DELETE ON customer
	FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('customer/', 'name', 'key')
END
sql($node, schedule_hourly('by key'));
like(answer($node, run_due('by key', q{INSERT INTO customer VALUES ('secret')})), qr{ZK004: [^\n]*customer/secret}, 'the caller gets the key of a guard');
is(job($node, 'by key', 'last_error'), 'a: ZK004: no fencing token for "customer/..."', 'last_error has only its prefix');

sql($node, q{CREATE TABLE own (); CREATE TRIGGER guard BEFORE INSERT ON own EXECUTE FUNCTION zk_fence_guard('ledger')});
sql($ledger, q{CREATE FUNCTION refused() RETURNS void RETURN zk_fence_require('secret'); CREATE VIEW guarded AS SELECT refused()::text});
sql($node, 'IMPORT FOREIGN SCHEMA public LIMIT TO (guarded) FROM SERVER ledger INTO ledger');
foreach my $case (
	[ 'plain', 'INSERT INTO own DEFAULT VALUES', 'ledger' ],
	[ 'own/name', q{SELECT zk_fence_check('own/name', NULL)}, 'own/name' ],
	[ 'own/other', q{SELECT zk_fence_check('secret/"own/other"', NULL)}, 'secret/...' ],
	[ 'relayed', 'TABLE ledger.guarded', '...' ])
{
	my ($name, $command, $shown) = @$case;
	answer($node, schedule_hourly($name) . ';' . run_due($name, $command));
	is(job($node, $name, 'last_error'), qq{a: ZK004: no fencing token for "$shown"}, "$name: ZK004 names $shown");
}

# The table of a failed batch does not get into a later error of its backend.
my $session = ZkTest::Session->new($node);
$session->query(schedule_hourly($_)) foreach qw(batch later);
like($session->query(run_due('batch', q{CALL zk_batch_move('item', 'true', NULL, 'ledger')})), qr/22P02: destination/, 'a batch fails');
$session->query(run_due('later', q{SELECT 'secret'::int}));
is(job($node, 'later', 'last_error'), 'a: 22P02: invalid input syntax for type ...: "..."', 'a later error names no table');
$session->quit;

sql($node, schedule_hourly('other'));
answer($node, run_due('other', 'TABLE absent'));
is(job($node, 'other', 'last_error'), 'a: 42P01: relation "absent" does not exist', 'other errors keep their message');

$_->stop foreach $node, $ledger;
done_testing();
