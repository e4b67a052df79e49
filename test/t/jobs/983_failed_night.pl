# "A failed night" in doc/troubleshooting.md: each cause shows the text that the page gives, and its remedy works
# as it is printed. The names are those of the installation.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkBatchRig qw(start_rig stop_rig add_database run session_in);
use ZkManual qw(named_blocks);
use ZkSchedules qw(run_due);
use ZkTest;

my $page = 'doc/troubleshooting.md';
my %block = named_blocks($page);
(undef, @block{qw(overwrite-grant overwrite-copies)}) = split /^-- \d\..*/m, slurp_file('doc/examples/overwrite_copies.sql');
my ($section) = slurp_file($page) =~ /^## A failed night\n(.*?)^### /ms;
my @rows = map { [ split / \| /, $_ ] } $section =~ /^\| (`.*) \|$/mg;

my ($home, $far) = start_rig('timezone = UTC');
my ($source, $destination) = qw(archive_source archive_destination);
run('here', q{CREATE ROLE archiver LOGIN; SELECT zk_grant('archiver', 'job'); GRANT USAGE ON SCHEMA links TO archiver});
run('live', q{CREATE ROLE archiver LOGIN PASSWORD 'secret'});
foreach my $place ($source, $destination)
{
	add_database($place, fence => 'extension');
	run($place, q{SELECT "Zk".zk_grant('archiver', 'fence')});
	run('here', <<"END");
CREATE USER MAPPING FOR archiver SERVER $place OPTIONS (user 'archiver', password 'secret');
GRANT USAGE ON FOREIGN SERVER $place TO archiver
END
}
my $archiver = ZkTest::Session->new($home, user => 'archiver');

my $old = q{placed_at < timestamptz ''2026-02-01''};
my $move = "CALL zk_batch_move_with_children('orders', '$old', '$source', '$destination', "
  . q{chunk_rows => 70, children => ARRAY['order_line'])};
my $command;

# Begins a night with 150 orders that have one line each. Its tick was five hours ago.
sub prepare
{
	($command) = (@_, $move);
	run($_, <<'END') foreach $source, $destination;
DROP TABLE IF EXISTS note, audit, order_line, orders;
CREATE TABLE orders (id bigint PRIMARY KEY, placed_at timestamptz NOT NULL);
CREATE TABLE order_line (order_id bigint REFERENCES orders ON DELETE CASCADE, line_no int, item text,
	PRIMARY KEY (line_no, order_id));
GRANT SELECT, INSERT ON orders, order_line TO archiver
END
	run($source, <<'END');
GRANT UPDATE, DELETE ON orders, order_line TO archiver;
INSERT INTO orders SELECT generate_series(1, 150), '2026-01-01';
INSERT INTO order_line SELECT id, 1, 'tea' FROM orders
END
	run('here', <<'END');
SELECT zk_job_unschedule('archive');
SELECT zk_tick_reset('archive');
SELECT zk_job_schedule('archive', '1 day', first_at => now() - interval '5 hours')
END
	return;
}

# A call before the deadline, and one on the morning after it.
sub at_night { return $archiver->query(run_due('archive', $command)); }
sub in_morning { return $archiver->query(run_due('archive', "SELECT zk_batch_stop_at(\$1 + '4 hours'); $command")); }

sub row_of
{
	my ($cause) = @_;
	return (grep { $_->[1] =~ /\Q$cause/ } @rows)[0] // die "the page has no row for \"$cause\"";
}

# Returns the statement that the page gives as the remedy.
sub remedy { my ($cause) = @_; return row_of($cause)->[2] =~ /`(.*?)`/ ? $1 : die "no statement for \"$cause\""; }

# Checks that the page's queries lead to that row in the morning.
sub shows
{
	my ($cause) = @_;
	in_morning();
	my $shown = run('here', $block{'failed-night'});
	note $shown;
	my ($first) = grep { grep { index($shown, $_) >= 0 } $_->[0] =~ /`(.*?)`/g } @rows;
	return is($first->[0], row_of($cause)->[0], "$cause: that is the first row that applies");
}

sub sizes { return join ' ', map { run($_, 'SELECT count(*) FROM order_line') } $source, $destination; }

# Checks that the page's commands now finish the work.
sub finishes
{
	my ($cause, $sizes) = @_;
	run('here', $block{'run-today'});
	like(in_morning(), qr/^done\|/m, "$cause: the job runs today");
	is(sizes(), $sizes // '0 150', "$cause: and takes all rows");
	return is(run('here', q{SELECT state FROM zk_jobs}), 'idle', "$cause: it is idle");
}

is(scalar @rows, 10, 'each row of the page has a case here');

prepare();
shows('too late');
finishes('too late');

prepare();
run($destination, q{ALTER TABLE order_line ADD CONSTRAINT has_item CHECK (item <> '')});
run($source, q{UPDATE order_line SET item = '' WHERE order_id = 7});
at_night() foreach 1, 2;
shows('A bad row');
is(sizes(), '1 149', 'the other rows have moved');
my ($key) = slurp_file($home->logfile) =~ /.*The first row that was left has ([^.]*)\./s;
like($key, qr/\b7\b/, "the server's log has the key");
run($source, q{UPDATE order_line SET item = 'tea' WHERE order_id = 7});
finishes('A bad row');

prepare();
run($destination, q{ALTER TABLE order_line ADD CONSTRAINT has_item CHECK (item <> '')});
run($source, q{UPDATE order_line SET item = '' WHERE order_id <> 149});
at_night() foreach 1, 2;
shows('More than 100');
is(sizes(), '150 0', 'repeating does not reach the good row');
run($source, q{UPDATE order_line SET item = 'tea' WHERE item = ''});
finishes('More than 100');

# A missing partition takes a few rows, and then so many that the batch stops looking for single ones.
foreach my $last (3, 150)
{
	prepare();
	run($destination, <<'END');
DROP TABLE orders CASCADE;
CREATE TABLE orders (id bigint, placed_at timestamptz, PRIMARY KEY (id, placed_at)) PARTITION BY RANGE (placed_at);
CREATE TABLE orders_2025 PARTITION OF orders FOR VALUES FROM ('2025-01-01') TO ('2026-01-01');
GRANT SELECT, INSERT ON orders TO archiver
END
	run($source, "UPDATE orders SET placed_at = '2025-06-01' WHERE id > $last");
	at_night();
	shows('lacks a partition');
	run($destination, remedy('lacks a partition'));
	finishes("no partition for $last rows");
}

foreach my $place ($source, $destination)
{
	prepare();
	run($place, q{CREATE TRIGGER guard BEFORE INSERT OR DELETE ON orders EXECUTE FUNCTION "Zk".zk_fence_guard('invoices')});
	like($archiver->query($move =~ s/\)\z/, dry_run => true)/r), qr/WARNING: .*guard.*invoices/s, 'a dry run names the lock');
	at_night();
	shows('a guard');
	$command = join ';', remedy('a guard'), $move =~ s/\)\z/, resource => 'invoices')/r, q{SELECT zk_lock_release('invoices')};
	finishes("a guard in $place");
}

# The locked rows are those of the purge, and then their children.
my $purge = "CALL zk_batch_purge('orders', '$old', '$source')";
foreach my $locked ('orders WHERE id <= 3', 'order_line')
{
	prepare($purge);
	my $application = session_in($source);
	run($application, "BEGIN; SELECT FROM $locked FOR KEY SHARE");
	at_night();
	shows('locked rows');
	my ($pid) = run($source, remedy('locked rows')) =~ /^(\d+)\|.*FOR KEY SHARE/m;
	is($pid, $application->backend, "$locked: the page's query finds the transaction");
	$application->quit;
	finishes("locked $locked", '0 0');
}

foreach my $action ('CASCADE', 'NO ACTION')
{
	prepare();
	run($source, <<"END");
CREATE TABLE note (order_id bigint PRIMARY KEY REFERENCES orders ON DELETE $action);
GRANT SELECT, UPDATE, DELETE ON note TO archiver;
INSERT INTO note VALUES (7)
END
	run($destination, 'CREATE TABLE note (order_id bigint PRIMARY KEY); GRANT SELECT, INSERT ON note TO archiver');
	at_night();
	shows('does not list a child table');
	$command =~ s/'order_line'/'order_line', 'note'/;
	finishes("an unlisted child with $action");
}

prepare();
run($source, <<'END');
CREATE TABLE audit (id bigint);
CREATE FUNCTION log_order() RETURNS trigger LANGUAGE plpgsql AS $$
	BEGIN INSERT INTO audit VALUES (OLD.id); RETURN NULL; END $$;
CREATE TRIGGER log AFTER DELETE ON orders FOR EACH ROW EXECUTE FUNCTION log_order()
END
run('here', q{SELECT zk_job_set_retry('archive', '10 hours')});
at_night();
shows('lacks a privilege');
run($source, remedy('lacks a privilege'));

# The retry delay, and both ways around it
my $why = 'SELECT running_tick, holder, failures, retry_at > now() FROM (' . $block{'why-busy'} =~ s/;$/) why/mr;
like(at_night(), qr/^busy\|/, 'the retry delay makes the job busy');
is(run('here', $why), '||1|t', "the page's query shows that");
run('here', $block{'run-today'});
like(at_night(), qr/^done\|/m, 'an added tick runs at once');
is(sizes(), '0 150', 'and takes all rows');

prepare('SELECT 1 / 0');
run('here', q{SELECT zk_job_set_retry('archive', '10 hours')});
at_night();
run('here', $block{'no-delay'});
$command = $move;
like(at_night(), qr/^done\|/m, 'without the delay, the failed tick runs at once');

prepare();
run('here', q{SELECT zk_lock_acquire('archive')});
like(at_night(), qr/^busy\|/, 'a holder outside an attempt makes the job busy');
like(run('here', $why), qr/\A\|\w+\|0\|\z/, 'the query names its server');
run('here', q{SELECT zk_lock_release('archive')});
poll_until(sub { run('here', $why) eq '||0|' }) // die 'the lock stays taken';

# Leaves the first chunk in both tables, as a move does that is interrupted between its commits.
sub interrupt
{
	prepare();
	run($destination, <<'END');
INSERT INTO orders SELECT generate_series(1, 70), '2026-01-01';
INSERT INTO order_line SELECT generate_series(1, 70), 1, 'tea'
END
	return;
}

interrupt();
run($source, q{UPDATE order_line SET item = 'pen' WHERE order_id = 7});
my $move_line = "CALL zk_batch_move('order_line', 'order_id = 7', '$source', '$destination')";
my ($hint) = $archiver->query(run_due('archive', $move_line)) =~ /^HINT:  (.*)$/m;
like($hint, qr/interrupted move.*owner update the copy/, 'the hint names the cause and the remedy');
unlike($hint, qr/delet|overwrite/i, 'it advises no deletion, and no argument that a move lacks');
at_night();
shows('A different copy');
run($destination, $block{'update-copy'});
finishes('A different copy');
is(run($destination, q{SELECT order_id FROM order_line WHERE item = 'pen'}), 7, 'the change is archived');

interrupt();
run($source, q{UPDATE order_line SET item = 'pen' WHERE order_id <= 60});
at_night();
like($archiver->query($block{'overwrite-copies'}), qr/ERROR:  42501/, 'the copy needs the grant');
$archiver->query('SELECT zk_lock_release_all()');
run($destination, $block{'overwrite-grant'});
unlike($archiver->query($block{'overwrite-copies'}), qr/ERROR|WARNING/, 'with it, the recipe runs');
run($destination, 'REVOKE UPDATE ON order_line FROM archiver');
finishes('many copies');
is(run($destination, q{SELECT count(*) FROM order_line WHERE item = 'pen'}), 60, 'all changes are archived');

# The limit of the role stands in for that of a chunk, which is 60 s. Each deletion scans 300,000 rows.
prepare($purge);
run($source, <<'END');
ALTER TABLE order_line DROP CONSTRAINT order_line_pkey, ALTER order_id DROP NOT NULL;
INSERT INTO orders SELECT generate_series(151, 1000), '2026-01-01';
INSERT INTO order_line SELECT NULL, generate_series(1, 300000), 'tea';
ALTER ROLE archiver SET statement_timeout = '2s'
END
like(at_night(), qr/ERROR:  57014.*has no index/s, 'a cascade without an index is too slow');
shows('slow cascade');
run($source, remedy('slow cascade'));
run($source, 'ALTER ROLE archiver RESET statement_timeout');
finishes('slow cascade', '300000 0');

$archiver->quit;
stop_rig();
done_testing();
