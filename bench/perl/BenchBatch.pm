# BenchBatch - the servers, the tables and the statements for measuring the batch procedures.
#
# The source and the destination are two servers of their own. A job's server reaches each of them "near", on
# loopback, and "far", through a relay with a round trip of 2 ms.
#
# Copyright (c) 2026, zklock developers

package BenchBatch;

use strict;
use warnings;

use Exporter 'import';
use List::Util qw(max sum);
use POSIX ();
use Time::HiRes qw(sleep time);
use BenchDelay;
use BenchServer;

our @EXPORT_OK = qw(start_sides stop_sides start_home measure_batch measure_orders peak_memory);

my $quiet = 'client_min_messages = warning';
my $old = q{at < now() - interval '30 days'};
my $aged = q{now() - interval '40 days' + n * interval '1 ms'};
my ($live, $archive, @relays, %ports);

# The tables: their columns, a further statement, and the values of row n.
my %shapes = (
	guide => [ 'id bigint PRIMARY KEY, amount numeric, at timestamptz', '', "n, n, $aged" ],
	random => [ 'id uuid PRIMARY KEY, amount numeric, at timestamptz',
		'INSERT INTO item SELECT gen_random_uuid(), amount, now() FROM item', "gen_random_uuid(), n, $aged" ],
	wide => [ 'id bigint PRIMARY KEY, amount text, at timestamptz', '', "n, repeat(md5(n::text), 150000 / 32), $aged" ],
	event => [
		'id bigint PRIMARY KEY, at timestamptz, tenant int, actor uuid, kind text, path text, status smallint, '
		  . 'amount numeric(12, 2), seen boolean, payload jsonb',
		'CREATE INDEX ON item (tenant, at)', <<"END" ]);
n, $aged, n % 50, md5((n % 999)::text)::uuid, 'kind' || n % 7, '/orders/' || n || '/lines', 200 + n % 5, n / 7.0, n % 2 = 0,
jsonb_build_object('order', n, 'agent', 'Browser/5.0 (X11; Linux)', 'tags', jsonb_build_array('a', 'b', n % 9), 'trace', md5(n::text))
END

sub start_sides
{
	($live, $archive) = map { BenchServer->new($_, conf => "$quiet\nlisten_addresses = '127.0.0.1'\nautovacuum = off") } qw(live archive);
	$_->query('CREATE EXTENSION zklock') foreach $live, $archive;
	my ($delay) = BenchDelay::calibrate(2000);
	@relays = map { [ BenchDelay::start_relay($_->port, $delay) ] } $live, $archive;
	%ports = (live_near => $live->port, archive_near => $archive->port, live_far => $relays[0][1], archive_far => $relays[1][1]);
	return;
}

sub stop_sides
{
	BenchDelay::stop_relay($_->[0]) foreach @relays;
	$_->stop foreach $live, $archive;
	return;
}

# start_home($coordinator, $bin): returns a job's server. $bin has the programs of another zklock.
sub start_home
{
	my ($coordinator, $bin) = @_;
	my $home = BenchServer->new('a', coordinator => $coordinator, bin => $bin, conf => $quiet);
	$home->query('CREATE EXTENSION postgres_fdw; CREATE EXTENSION dblink');
	$home->query(<<"END") foreach sort keys %ports;
CREATE SERVER $_ FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '$ports{$_}', dbname 'postgres', batch_size '100');
CREATE USER MAPPING FOR CURRENT_USER SERVER $_;
CREATE SCHEMA $_
END
	return $home;
}

# Creates both tables, and fills the source.
sub fill
{
	my ($home, $shape, $rows) = @_;
	my ($columns, $more, $values) = @{ $shapes{$shape} };
	my $table = "DROP TABLE IF EXISTS item; CREATE TABLE item ($columns)";
	$archive->query("$table; $more; CHECKPOINT");
	$live->query("$table; INSERT INTO item SELECT $values FROM generate_series(1, $rows) n; $more");
	$live->query('VACUUM ANALYZE item; CHECKPOINT');
	$columns =~ s/ PRIMARY KEY//;
	$home->query("DROP FOREIGN TABLE IF EXISTS $_.item; CREATE FOREIGN TABLE $_.item ($columns) SERVER $_ OPTIONS (schema_name 'public')")
	  foreach sort keys %ports;
	return;
}

# Returns the processor seconds of the server's backends that have ended. Waits for those that are ending.
sub cpu_of
{
	my ($server) = @_;
	my $postmaster = (split /\n/, BenchServer::slurp("$server->{dir}/postmaster.pid"))[0];
	$server->wait_until(q{SELECT count(*) = 1 FROM pg_stat_activity WHERE backend_type = 'client backend'});

	# The postmaster learns a backend's time shortly after that has left pg_stat_activity.
	sleep 0.05;
	my @stat = split ' ', BenchServer::slurp("/proc/$postmaster/stat") =~ s/^.*\) //sr;
	return ($stat[13] + $stat[14]) / POSIX::sysconf(POSIX::_SC_CLK_TCK());
}

# Returns the statement for some work.
sub statement_for
{
	my ($work, $way) = @_;
	my $cutoff = q{cutoff timestamptz := now() - interval '30 days'};
	return "CALL zk_batch_purge('item', \$\$$old\$\$, 'live_$way', resource => 'batch')" if $work eq 'purge';
	return <<"END" if $work eq 'unsafe';
DO \$\$ DECLARE $cutoff; BEGIN
	WITH moved AS (DELETE FROM live_$way.item WHERE at < cutoff RETURNING *) INSERT INTO archive_$way.item SELECT * FROM moved;
END \$\$
END
	return <<"END" if $work eq 'loop';
DO \$\$ DECLARE $cutoff; last bigint := 0; BEGIN
	WHILE last IS NOT NULL LOOP
		WITH gone AS (DELETE FROM item WHERE id = ANY (ARRAY(SELECT id FROM item WHERE id > last AND at < cutoff ORDER BY id LIMIT 1000)) RETURNING id)
		SELECT max(id) INTO last FROM gone;
		COMMIT;
	END LOOP;
END \$\$
END
	return "CALL zk_batch_@{[ $work eq 'move' ? 'move' : 'copy' ]}('item', \$\$$old\$\$, 'live_$way', 'archive_$way', resource => 'batch')";
}

# Runs statements in a new session, and returns their seconds and the peak of its backend's resident memory in MB.
sub timed
{
	my ($server, @statements) = @_;
	my $session = $server->session;
	my $pid = $session->query('SELECT pg_backend_pid()');
	my $locks = $statements[0] =~ /^CALL/;
	$session->query(q{SELECT zk_lock_acquire('batch')}) if $locks;
	my $start = time;
	$session->query($_) foreach @statements;
	my $seconds = time - $start;
	my ($peak) = BenchServer::slurp("/proc/$pid/status") =~ /^VmHWM:\s*(\d+)/m;
	$session->query('SELECT zk_lock_release_all()') if $locks;
	$session->close;
	return ($seconds, $peak / 1024);
}

# Runs statements on $server that process this many rows, and returns the figures of measure_batch().
sub cost_of
{
	my ($home, $rows, $server, @statements) = @_;
	my @before = map { cpu_of($_) } $archive, $live, $home;
	my ($seconds, $memory) = timed($server, @statements);
	my @cpu = map { cpu_of($_) - shift @before } $archive, $live, $home;
	return { seconds => $seconds, memory => $memory, us => 1e6 * $seconds / $rows, cpu => 1e6 * sum(@cpu) / $rows,
		cpu_destination => 1e6 * $cpu[0] / $rows };
}

# measure_batch($home, $work, $rows, %options): returns the seconds, and for each row the microseconds of elapsed time,
# of all processor time, and of the destination's. "memory" is the peak of the calling backend, in MB. The options are
# "shape" and "way". $work is one of these:
#
#	move, copy, purge	the procedure
#	again				a copy for which the destination lacks one row in a thousand
#	unsafe				a move in one statement through postgres_fdw
#	loop				a purge by plain DELETE statements in the source
sub measure_batch
{
	my ($home, $work, $rows, %options) = @_;
	my $statement = statement_for($work, $options{way} // 'near');
	fill($home, $options{shape} // 'guide', $rows);
	if ($work eq 'again')
	{
		timed($home, 'INSERT INTO archive_near.item SELECT * FROM live_near.item WHERE id % 1000 <> 0');
		$archive->query('VACUUM ANALYZE item; CHECKPOINT');
	}
	my $cost = cost_of($home, $rows, $work eq 'loop' ? $live : $home, $statement);

	my $counts = join ' ', map { $_->query("SELECT count(*) FROM item WHERE $old") } $live, $archive;
	my $expected = join ' ', $work =~ /copy|again/ ? $rows : 0, $work =~ /purge|loop/ ? 0 : $rows;
	die "$work has left $counts rows instead of $expected" if $counts ne $expected;
	return $cost;
}

# Creates orders, their lines and their payments on both servers, and fills the source with old ones.
sub fill_orders
{
	my ($orders) = @_;
	$_->query(<<'END') foreach $live, $archive;
DROP TABLE IF EXISTS orders, order_line, payment;
CREATE TABLE orders (id bigint PRIMARY KEY, total numeric, at timestamptz);
CREATE TABLE order_line (id bigint PRIMARY KEY, order_id bigint REFERENCES orders, price numeric);
CREATE TABLE payment (id bigint PRIMARY KEY, order_id bigint REFERENCES orders, amount numeric);
CREATE INDEX ON order_line (order_id);
CREATE INDEX ON payment (order_id)
END
	$live->query(<<"END");
INSERT INTO orders SELECT n, 30, $aged FROM generate_series(1, $orders) n;
INSERT INTO order_line SELECT 3 * n + k, n, 10 FROM generate_series(1, $orders) n, generate_series(0, 2) k;
INSERT INTO payment SELECT n, n, 30 FROM generate_series(1, $orders) n
END
	$live->query('VACUUM ANALYZE orders, order_line, payment');
	$_->query('CHECKPOINT') foreach $live, $archive;
	return;
}

# measure_orders($home, $way, $orders): moves orders with three lines and a payment each. Returns what measure_batch()
# does, for a row of any table. $way is "together" for one call, or "separate" for a copy of the orders and three moves.
sub measure_orders
{
	my ($home, $way, $orders) = @_;
	my $sides = q{'live_near', 'archive_near', resource => 'batch'};
	my $of_old = "order_id IN (SELECT id FROM orders WHERE $old)";
	my @calls = ("CALL zk_batch_move_with_children('orders', \$\$$old\$\$, $sides, children => '{order_line, payment}')");
	@calls = map { "CALL zk_batch_$_->[0]('$_->[1]', \$\$$_->[2]\$\$, $sides)" }
	  [ copy => orders => $old ], [ move => order_line => $of_old ], [ move => payment => $of_old ], [ move => orders => $old ]
	  if $way eq 'separate';

	fill_orders($orders);
	my $cost = cost_of($home, 5 * $orders, $home, @calls);
	my $count = 'SELECT count(*) FROM (SELECT FROM orders UNION ALL SELECT FROM order_line UNION ALL SELECT FROM payment) r';
	my $counts = join ' ', map { $_->query($count) } $live, $archive;
	die "the move of $orders orders has left $counts rows" if $counts ne '0 ' . 5 * $orders;
	return $cost;
}

# Returns the most private memory that one backend of the three servers has during a move of rows of 150 kB, in MB.
sub peak_memory
{
	my ($home) = @_;
	fill($home, 'wide', 2000);
	my $session = $home->session;
	my ($peak, $until) = (0, time + 300);
	$session->query(q{SELECT zk_lock_acquire('batch')});
	$session->send(statement_for('move', 'near') . '; SELECT zk_lock_release_all()');
	while ($live->query('SELECT EXISTS (TABLE item)') eq 't')
	{
		die "the move of wide rows has not ended\n" if time > $until;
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

1;
