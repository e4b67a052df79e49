# The batch procedures beside other transactions: writers, an opposite move, changes of the tables, a crash.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkBatchRig qw(start_rig stop_rig session_in run batch tables ids both digest await hold_at await_hold trigger set_standby);
use ZkTest;

my ($home, $far) = start_rig("wal_writer_delay = 10s\nwal_level = replica\nmax_wal_senders = 1");

my $plain = 'CREATE TABLE item (id int PRIMARY KEY, v text)';
my $filled = "$plain; INSERT INTO item SELECT n, 'old' FROM generate_series(1, 6) n";

# The keys are listed once.
tables(live => "$plain; INSERT INTO item SELECT n, n / 3 FROM generate_series(0, 8) n");
batch('purge', where => 'v = (SELECT min(v) FROM item)', more => 'chunk_rows => 2');
is(ids('live'), '3 4 5 6 7 8', 'a purge of the oldest day deletes one day');
tables(archive => $plain, live => <<"END");
$filled;
CREATE FUNCTION refill() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO item VALUES (OLD.id + 10); RETURN NULL; END';
CREATE TRIGGER refill AFTER DELETE ON item FOR EACH ROW EXECUTE FUNCTION refill()
END
batch('move', more => 'chunk_rows => 2');
is(both(), '11 12 13 14 15 16 / 1 2 3 4 5 6', 'a steady writer does not keep a move running');

# during_first_chunk($procedure, $meanwhile, %options): the chunks have two rows. $meanwhile runs while the first
# is open. The option "afterwards" has code that runs when that chunk may end.
sub during_first_chunk
{
	my ($procedure, $meanwhile, %options) = @_;
	my $afterwards = delete $options{afterwards};
	my $release = hold_at($procedure eq 'purge' ? ('live', 'DELETE') : ('archive', 'INSERT'), 1);
	my $session = batch($procedure, where => q{v = 'old'}, more => 'chunk_rows => 2', send => 1, %options);
	await_hold('archive');
	$meanwhile->();
	$release->();
	$afterwards->() if $afterwards;
	return $session->wait;
}

my $application = session_in('live');
run($application, 'SET search_path = app');
foreach my $procedure (qw(move copy purge))
{
	tables(live => $filled, archive => $plain);
	my $offset = -s $far->logfile;
	my $answer = during_first_chunk($procedure, sub {
		run($application, q{UPDATE item SET v = 'young' WHERE id = 3; DELETE FROM item WHERE id = 4; BEGIN; UPDATE item SET v = v WHERE id = 5});
	});
	run($application, 'COMMIT');
	is(both(), { move => '3 5 / 1 2 6', copy => '1 2 3 5 6 / 1 2 5 6', purge => '3 5 / ' }->{$procedure},
		"$procedure: rows that have changed, gone or are locked");
	is(join(' ', $answer =~ /WARNING:  \w+: (left \d+ locked)/g), $procedure eq 'copy' ? '' : 'left 1 locked', "$procedure: the report of locked rows");
	like($answer, qr/NOTICE:  \w+: left 1 row .* no longer met the condition/, "$procedure: and of changed ones");
	unlike(log_since($far, $offset), qr/lock timeout/, "$procedure: the batch has not waited for the locked row");
}
tables(live => $filled =~ s/ PRIMARY KEY//r);
like(during_first_chunk('purge', sub { run($application, 'UPDATE item SET v = v WHERE id = 6') }), qr/WARNING:  \w+: lost track of 1 row/,
	'a purge without a key reports a row that has moved');

tables(live => $filled, archive => $plain);
during_first_chunk('move', sub {
	like($application->query('SELECT FROM item WHERE id = 1 FOR KEY SHARE NOWAIT'), qr/55P03/, 'the application cannot change a row that is being copied');
});

# The commit runs the query of a cursor WITH HOLD.
tables(live => $filled, archive => "$plain; " . trigger('AFTER INSERT',
	q{EXECUTE format('DECLARE c%s CURSOR WITH HOLD FOR SELECT 1 / (random() * 0)::int', NEW.id); RETURN NULL}));
like(batch('move'), qr/ERROR:  22012: destination table(?!.*left)/, "the destination's commit fails");
is(both(), '1 2 3 4 5 6 / ', 'and the source has not committed');

tables(live => "$filled; CREATE TABLE line (item int REFERENCES item ON DELETE CASCADE)", archive => $plain);
like(during_first_chunk('move', sub { run($application, 'INSERT INTO line VALUES (3)') }), qr/ERROR:  55000: .* rows of app\.line/, 'a child that arrives later');
is(both() . ' / ' . run('live', 'TABLE line'), '3 4 5 6 / 1 2 / 3', 'is not destroyed');

# The insert waits for a transaction that deletes an equal copy, as an opposite move does.
tables(live => $filled, archive => $filled);
my $deleter = session_in('archive');
run($deleter, 'SET search_path = app; BEGIN; DELETE FROM item');
my $session = batch('move', send => 1);
await_hold('archive');
run($deleter, 'COMMIT');
$session->wait;
is(both(), ' / 1 2 3 4 5 6', 'a copy that another transaction deletes is written again');

# alter_between_chunks($procedure, $place => $statement, ...): each statement waits for the first chunk, and precedes the second.
# The destination's statement commits before the source's, as a DBA must do it.
sub alter_between_chunks
{
	my ($procedure, %statements) = @_;
	my %sessions = (live => $application, archive => $deleter);
	my @places = grep { $statements{$_} } qw(archive live);
	my $start = sub {
		foreach my $place (@places)
		{
			$sessions{$place}->send("BEGIN; LOCK item; $statements{$place}");
			my $is_blocked = "SELECT count(*) FROM pg_locks WHERE NOT granted AND pid = " . $sessions{$place}->backend;
			poll_until(sub { $sessions{$place}->answered || run('live', $is_blocked) });
		}
	};
	my $commit = sub {
		is($sessions{$_}->wait . $sessions{$_}->query('COMMIT'), '', "$statements{$_} succeeds") foreach @places;
	};
	return during_first_chunk($procedure, $start, afterwards => $commit);
}

my $new_column = q{ALTER TABLE item ADD note text DEFAULT 'new'};
foreach my $case (
	[ qr/55000: .* rows of app\.line/, live => 'CREATE TABLE line (item int REFERENCES item ON DELETE CASCADE); INSERT INTO line VALUES (3)' ],
	[ qr/42703: .* lacks the column "note"/, live => $new_column ],
	[ qr/42809: .* inheritance children/, live => q{CREATE TABLE child () INHERITS (item); INSERT INTO child VALUES (3, 'old')} ],
	[ qr/55000: .* was altered during the batch/, live => 'ALTER TABLE item DROP CONSTRAINT item_pkey, ADD PRIMARY KEY (v, id)' ],
	[ qr/55000: .* is unlogged/, archive => 'ALTER TABLE item SET UNLOGGED' ])
{
	my ($error, %statements) = @$case;
	tables(live => $filled, archive => $plain);
	like(alter_between_chunks('move', %statements), $error, 'the move notices it');
	is(ids('live', 'ONLY item') . ' / ' . ids('archive'), '3 4 5 6 / 1 2', 'and leaves the further chunks');
}
foreach my $procedure (qw(move copy))
{
	tables(live => $filled, archive => $plain);
	like(alter_between_chunks($procedure, live => "$new_column; CREATE INDEX ON item (v)", archive => 'ALTER TABLE item ADD note text'),
		qr/NOTICE:  00000: \w+ 6 rows/, "$procedure: a column that both tables get");
	is(ids('archive', q{item WHERE note = 'new'}), '3 4 5 6', 'is in the further chunks');
}

# Wide rows after narrow ones, which compress well
tables(archive => 'CREATE TABLE item (id int PRIMARY KEY, v jsonb, chunk xid8 DEFAULT pg_current_xact_id())', live => <<'END');
CREATE TABLE item (id int PRIMARY KEY, v jsonb);
INSERT INTO item SELECT n, to_jsonb(repeat('x', CASE WHEN n = 60 THEN 3000000 WHEN n > 20 THEN 150000 ELSE 1 END)) FROM generate_series(1, 62) n
END
my $rows = digest('live');
batch('move');
is(digest('archive', columns => 'id, v'), $rows, 'wide rows move');
is(run('archive', q{SELECT string_agg(last::text, ' ' ORDER BY last) FROM (SELECT max(id) AS last FROM item GROUP BY chunk::text) c}), '34 48 60 62',
	'a chunk ends with the row that takes it over 2 MB');
tables(archive => 'CREATE TABLE item (id int PRIMARY KEY, chunk xid8 DEFAULT pg_current_xact_id())',
	live => 'CREATE TABLE item (id int PRIMARY KEY); INSERT INTO item SELECT generate_series(1, 10001)');
batch('move', more => 'chunk_rows => 2000000000');
is(run('archive', 'SELECT count(DISTINCT chunk::text) FROM item'), 2, 'or at 10,000 rows');

tables(live => "$plain; INSERT INTO item VALUES (1, 'private')", archive => "$plain; CREATE UNIQUE INDEX ON item ((1 / (id - 1)))");
my $offset = -s $far->logfile;
like(batch('move'), qr/22012: destination table/, 'an error in the destination');
ok(log_since($far, $offset) =~ /^\tWITH written/m && log_since($far, $offset) !~ /private/, 'logs its statement without the rows');

# A cancel ends a local commit's wait for a standby with a WARNING.
tables(live => $filled, here => $plain);
set_standby($home, 'missing');
my $caller = batch('move', to => 'here', before => 'SET synchronous_commit = on', send => 1);
await('the commit', sub { run('here', q{SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'}) });
run('here', 'SELECT pg_cancel_backend(' . $caller->backend . ')');
like($caller->wait, qr/ERROR:  57014: .* standby has not confirmed/, 'a commit that no standby has fails the call');
is(ids('live'), '1 2 3 4 5 6', 'and the source keeps the rows');
set_standby($home, '');

# Durability does not depend on the release of zklock in the destination.
$_->quit foreach $application, $deleter;
tables(live => $filled, here => q{CREATE TABLE item (id int PRIMARY KEY, v text, mode text DEFAULT current_setting('synchronous_commit'))});
batch('move', to => 'here', where => "id = $_->[0]", before => "SET synchronous_commit = $_->[1]") foreach [ 1, 'off' ], [ 2, 'remote_apply' ];
is(run('here', q{SELECT string_agg(mode, ' ' ORDER BY id) FROM item}), 'local remote_apply', 'only synchronous_commit = off is raised');
tables(here => $filled, archive => $plain);
run('archive', <<'END');
ALTER ROLE batch SET synchronous_commit = off;
CREATE OR REPLACE FUNCTION "Zk".zk_fence_check(resource text, token bigint) RETURNS void LANGUAGE sql SECURITY DEFINER AS ''
END
batch('move', from => 'here');
$far->stop('immediate');
$far->start;
is($far->safe_psql('archive', 'SELECT count(*) FROM app.item'), 6, 'moved rows survive a crash of the destination');

stop_rig();
done_testing();
