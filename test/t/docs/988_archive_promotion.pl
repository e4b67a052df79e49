# The nightly archive of doc/archive.md survives the promotion of the source's asynchronous standby, and of the
# destination's synchronous one, in the middle of a move. The job servers need pg_cron.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Cluster;
use Test::More;
use ZkArchive qw(require_pg_cron job_server data_server must_install create_tables store_schedule
  archive_call call_archive);
use ZkTest;

require_pg_cron();
my $zk = coordinator()->start;
my ($pg1, $pg2) = map { job_server($_, $zk) } qw(pg1 pg2);
my $live = data_server('live', 'shop');
my $archive = data_server('archive', 'history');

sub standby_of
{
	my ($primary) = @_;
	my $standby = PostgreSQL::Test::Cluster->new($primary->name . '2');
	$primary->backup('base');
	$standby->init_from_backup($primary, 'base', has_streaming => 1);
	$standby->start;
	return $standby;
}

# Returns the variables for a side. The standby comes first, so the job must pass over it.
sub hosts
{
	my ($side, @nodes) = @_;
	return ("${side}_host" => join(',', map { $_->host } @nodes), "${side}_port" => join(',', map { $_->port } @nodes));
}

# Returns the number and a checksum of the old rows of each table.
sub contents
{
	my ($node, $database) = @_;
	my $query = q{SELECT count(*), md5(string_agg(t::text, '' ORDER BY t)) FROM %s t};
	return join ' ', map { sql($node, sprintf($query, $_), $database) }
	  'orders', 'order_line', '(SELECT * FROM event WHERE id <= 2500)';
}

# Calls the job, and returns the caller and the blocker when the destination holds up a chunk of this table.
sub call_until_held
{
	my ($node, $table) = @_;
	my $blocker = ZkTest::Session->new($archive, database => 'history');
	my $caller = ZkTest::Session->new($node, user => 'archiver');
	$blocker->query("SELECT pg_advisory_lock(hashtext('$table'))");
	$caller->send(archive_call($node));
	$archive->poll_query_until('history',
		q{SELECT count(*) = 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted})
	  or die "the job does not reach $table";
	return ($caller, $blocker);
}

create_tables($live, $archive, 'secret');
sql($live, <<'END', 'shop');
INSERT INTO orders SELECT n, now() - interval '40 days' FROM generate_series(101, 150) n;
INSERT INTO order_line SELECT id, n, 'more' FROM orders, generate_series(4, 25) n
END

# The second chunk of each table waits for an advisory lock.
sql($archive, <<'END', 'history');
CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$
BEGIN
	PERFORM pg_advisory_xact_lock_shared(hashtext(TG_TABLE_NAME));
	RETURN NULL;
END $$;
CREATE TRIGGER hold AFTER INSERT ON event FOR EACH ROW WHEN (NEW.id = 1500) EXECUTE FUNCTION hold();
CREATE TRIGGER hold AFTER INSERT ON order_line FOR EACH ROW WHEN (NEW.order_id = 120) EXECUTE FUNCTION hold()
END
my $original = contents($live, 'shop');
my ($live2, $archive2) = map { standby_of($_) } $live, $archive;
sql($archive, q{ALTER SYSTEM SET synchronous_standby_names = '*'});
$archive->reload;
$archive->poll_query_until('postgres', q{SELECT sync_state = 'sync' FROM pg_stat_replication}) or die 'no standby';

store_schedule($pg1);
foreach my $node ($pg1, $pg2)
{
	must_install($node, password => 'secret', hosts('source', $live2, $live), hosts('destination', $archive2, $archive));
}
sql($pg1, q{SELECT zk_job_add_tick('archive')});

# The source's standby gets none of the deletions. The source dies while its second chunk is open.
sql($live2, q{ALTER SYSTEM SET primary_conninfo = ''});
$live2->restart;
my ($caller, $blocker) = call_until_held($pg1, 'event');
is(sql($live, 'SELECT count(*) FROM event', 'shop'), 1501, 'the job has moved one chunk');
$live->stop('immediate');
$blocker->quit;
like($caller->wait, qr/ERROR: .*"archive_source"/, 'it fails with the source');
$caller->quit;
like(call_archive($pg2), qr/^busy\|/, 'the next attempt waits for the retry delay');

sql($pg2, q{SELECT zk_job_set_retry('archive')});
like(call_archive($pg2), qr/ERROR: .*read-only/s, 'and fails as long as the standby is not promoted');
$live2->promote;
is(sql($live2, 'SELECT count(*) FROM event', 'shop'), 2501, 'the promoted source has the moved rows again');

# The job continues there, until the destination dies.
($caller, $blocker) = call_until_held($pg1, 'order_line');
is(join(' ', map { sql($live2, "SELECT count(*) FROM $_", 'shop') } qw(event orders order_line)), '1 50 1100',
	'the job finishes that table on the new source, and moves one chunk of families');
$archive->stop('immediate');
like($caller->wait, qr/ERROR: .*"archive_destination"/, 'it fails with the destination');
$_->quit foreach $caller, $blocker;
$archive2->promote;

like(call_archive($pg2), qr/^done\|/m, 'the next attempt finishes on both promoted standbys');
is(contents($archive2, 'history'), $original, 'the archive has each old row once');
is(contents($live2, 'shop'), '0| 0| 0|', 'and the source has none');

$_->stop foreach $pg1, $pg2, $live2, $archive2;
done_testing();
