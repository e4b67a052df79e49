# batch - zk_batch_move, compared with the unsafe single statement through postgres_fdw
#
# The table and the servers are those of doc/batches.md. The source and the destination are two more servers.
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use List::Util qw(max);
use Time::HiRes qw(time);

use BenchDelay;
use BenchMeasure;
use BenchPage;
use BenchRuns;
use BenchServer;

use constant { ROWS => 50_000, WIDE_ROWS => 2000, WIDE_BYTES => 150_000 };

my $heading = 'Batches';
my $old = q{at < now() - interval '30 days'};
my ($home, $live, $archive);

# Fills the source. With "random", the keys are random, and half of the rows are young.
sub fill
{
	my ($rows, %options) = @_;
	my $key = $options{random} ? 'uuid' : 'bigint';
	my $table = "DROP TABLE IF EXISTS item; CREATE TABLE item (id $key PRIMARY KEY, amount @{[ $options{wide} ? 'text' : 'numeric' ]}, at timestamptz)";
	my $amount = $options{wide} ? "repeat(md5(n::text), @{[ WIDE_BYTES / 32 ]}::int)" : 'n';
	my ($id, $count, $age) = $options{random} ? ('gen_random_uuid()', 2 * $rows, 'n % 2') : ('n', $rows, 1);
	$archive->query("$table; CHECKPOINT");
	$live->query("$table; INSERT INTO item SELECT $id, $amount, now() - $age * interval '40 days' FROM generate_series(1, $count) n");
	$live->query('VACUUM ANALYZE item; CHECKPOINT');
	return;
}

# Returns the seconds of a statement, which must move that many rows.
sub timed_move
{
	my ($session, $statement, $rows) = @_;
	my $start = time;
	$session->query($statement);
	my $seconds = time - $start;
	my $moved = $archive->query('SELECT count(*) FROM item');
	die "$moved of $rows rows have moved" if $moved != $rows || $live->query("SELECT count(*) FROM item WHERE $old");
	return $seconds;
}

sub move_rows
{
	my ($way, $rows, %options) = @_;
	fill($rows, %options);
	my $session = $home->session;
	$session->query(q{SELECT zk_lock_acquire('move')}) if !$options{unsafe};
	my $seconds = timed_move($session, $options{unsafe}
		? "DO \$\$ DECLARE cutoff timestamptz := now() - interval '30 days'; BEGIN
			WITH moved AS (DELETE FROM live_$way.item WHERE at < cutoff RETURNING *) INSERT INTO archive_$way.item SELECT * FROM moved; END \$\$"
		: "CALL zk_batch_move('item', \$\$$old\$\$, 'live_$way', 'archive_$way', resource => 'move')", $rows);
	$session->query('SELECT zk_lock_release_all()');
	$session->close;
	return { seconds => $seconds, us => 1e6 * $seconds / $rows };
}

# Returns the most private memory that one backend of the three servers has during a move of wide rows, in MB.
sub peak_memory
{
	fill(WIDE_ROWS, wide => 1);
	my $session = $home->session;
	my $peak = 0;
	$session->query(q{SELECT zk_lock_acquire('move')});
	$session->send("CALL zk_batch_move('item', \$\$$old\$\$, 'live_near', 'archive_near', resource => 'move'); SELECT zk_lock_release_all()");
	while ($live->query('SELECT EXISTS (TABLE item)') eq 't')
	{
		my @backends = map { split /\n/, $_->query(q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend'}) } $home, $live, $archive;
		foreach my $pid ((@backends) x 100)
		{
			$peak = max($peak, (eval { BenchServer::slurp("/proc/$pid/status") } // '') =~ /^RssAnon:\s*(\d+)/m);
		}
	}
	$session->answer;
	$session->close;
	return $peak / 1024;
}

sub add_servers
{
	my ($way, %ports) = @_;
	$home->query(<<"END") foreach sort keys %ports;
CREATE SERVER ${_}_$way FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '$ports{$_}', dbname 'postgres', batch_size '100');
CREATE USER MAPPING FOR CURRENT_USER SERVER ${_}_$way;
CREATE SCHEMA ${_}_$way;
CREATE FOREIGN TABLE ${_}_$way.item (id bigint, amount numeric, at timestamptz) SERVER ${_}_$way OPTIONS (schema_name 'public')
END
	return;
}

sub section_batch
{
	my $quiet = 'client_min_messages = warning';
	$home = BenchServer->new('a', coordinator => ensemble($coordinators[0], 1), conf => $quiet);
	($live, $archive) = map { BenchServer->new($_, conf => "$quiet\nlisten_addresses = '127.0.0.1'") } qw(live archive);
	$_->query('CREATE EXTENSION zklock') foreach $live, $archive;
	$home->query('CREATE EXTENSION postgres_fdw; CREATE EXTENSION dblink');
	my ($delay) = BenchDelay::calibrate(2000);
	my @relays = map { [ BenchDelay::start_relay($_->port, $delay) ] } $live, $archive;
	add_servers('near', live => $live->port, archive => $archive->port);
	add_servers('far', live => $relays[0][1], archive => $relays[1][1]);

	foreach my $way ([ near => 'on loopback' ], [ far => 'at a round trip of 2 ms' ])
	{
		my $r = take_turns($runs, safe => sub { return move_rows($way->[0], ROWS) }, unsafe => sub { return move_rows($way->[0], ROWS, unsafe => 1) });
		tell_users($heading, "Move 50,000 rows, $way->[1]", sprintf('%.2f s', $r->{safe}{seconds}),
			sprintf('the unsafe statement: %.2f s', $r->{unsafe}{seconds}), [ ratios($r, 'safe', 'unsafe', 'seconds') ]);
	}
	foreach my $random ($full ? (0, 1) : ())
	{
		my $r = take_turns($runs, large => sub { return move_rows('near', 10 * ROWS, random => $random) },
			small => sub { return move_rows('near', ROWS, random => $random) });
		figure('`zk_batch_move`: the time of one of 500,000 rows, compared with one of 50,000' . ($random ? ', with random keys among young rows' : ''),
			sprintf('%.1f µs, a tenth %.1f µs', $r->{large}{us}, $r->{small}{us}), [ ratios($r, 'large', 'small', 'us') ]);
	}
	explain($heading, 'The rows are those of [the guide](batches.md), and move between two other servers. The unsafe statement is one `DELETE` and '
			. '`INSERT` through postgres_fdw, with a `batch_size` of 100. '
			. sprintf('With rows of 150 kB, no backend had more than %.0f MB of private memory.', peak_memory()));
	BenchDelay::stop_relay($_->[0]) foreach @relays;
	$_->stop foreach $home, $live, $archive;
	return;
}

1;
