# BenchWide - statements in wide shapes: many partitions, many held keys, temporary tables, and many locks of others.
#
# Copyright (c) 2026, zklock developers

package BenchWide;

use strict;
use warnings;

use Exporter 'import';

use BenchServer;

our @EXPORT_OK = qw(wide_shapes start_wide run_wide);

my $work = $ENV{ZKLOCK_WORK};

# Returns a server with the tables, and with a target of each kind in a further database. $bin is as for BenchServer.
sub start_wide
{
	my ($coordinator, $bin) = @_;
	my $server = BenchServer->new('wide', coordinator => $coordinator, bin => $bin, conf => <<'END');
fsync = off
autovacuum = off
max_locks_per_transaction = 1024
plan_cache_mode = force_generic_plan
zklock.max_locks = 2500
END
	foreach my $table (qw(plain keyed))
	{
		$server->query("CREATE TABLE $table (id int, n int) PARTITION BY LIST (id);" . join '',
			map { "CREATE TABLE $table$_ PARTITION OF $table FOR VALUES IN ($_);" } 1 .. 1000);
	}
	$server->query('CREATE TABLE single (id int PRIMARY KEY, n int); CREATE EXTENSION postgres_fdw');
	$server->query("INSERT INTO $_ SELECT generate_series(1, 1000), 0") foreach qw(plain keyed single);
	$server->query(<<"END") foreach qw(keyed single);
CREATE TRIGGER guard AFTER INSERT OR UPDATE OR DELETE ON $_ FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('key/', 'id', 'key')
END
	my %install = (extension => 'CREATE EXTENSION zklock;', managed => '\i ' . ($bin ? "$work/other/" : '') . 'sql/zklock-target.sql');
	$server->query(<<"END") foreach sort keys %install;
CREATE DATABASE $_;
\\connect $_
SET client_min_messages = warning;
$install{$_}
CREATE TABLE entry AS SELECT 0 AS n;
\\connect postgres
CREATE SERVER $_ FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '$work', port '${\ $server->port}', dbname '$_');
CREATE USER MAPPING FOR CURRENT_USER SERVER $_ OPTIONS (user 'postgres');
CREATE SCHEMA $_;
IMPORT FOREIGN SCHEMA public LIMIT TO (zk_fence_remote, entry) FROM SERVER $_ INTO $_
END
	$server->query('VACUUM ANALYZE');
	return $server;
}

# Returns [ label, options of run_wide ] for each row.
sub wide_shapes
{
	my ($read, $update) = ('SELECT n FROM %s WHERE id = :id', 'UPDATE %s SET n = n + 1 WHERE id = :id');
	my $one = q{SELECT zk_lock_acquire('key/1')};
	my $keys = q{SELECT zk_locks_acquire(ARRAY(SELECT '%s/' || i FROM generate_series(1, 1000) i))};
	my $churn = 'CREATE TEMP TABLE scratch () ON COMMIT DROP; COMMIT; PERFORM pg_sleep(0.002);';
	my $locks = 'SELECT count(pg_advisory_lock(i)) FROM generate_series(1, 50000) i';
	my @shapes;
	foreach my $case ([ '1,000 partitions' ], [ '1,000 partitions beside temporary tables', busy => $churn ])
	{
		my ($shape, @beside) = @$case;
		push @shapes, [ "$shape, no lock: a read", work => sprintf($read, 'plain'), @beside ],
		  [ "$shape, no lock: an update", work => sprintf($update, 'plain'), @beside ],
		  [ "$shape, a lock: a read", first => $one, work => sprintf($read, 'keyed'), @beside ],
		  [ "$shape, a lock: an update", first => $one, work => sprintf($update, 'keyed'), @beside ];
	}
	push @shapes, [ '1,000 partitions, no lock: a `COPY` of no rows', work => q{COPY plain FROM '/dev/null'} ],
	  [ "1,000 keys of another backend, no lock: a read", other => sprintf($keys, 'other'), work => sprintf($read, 'single') ],
	  [ '1,000 held keys: a read', first => sprintf($keys, 'key'), work => sprintf($read, 'single') ],
	  [ '1,000 held keys: a read of a table for other keys', first => sprintf($keys, 'other'), work => sprintf($read, 'single') ],
	  [ '1,000 held keys: a read of 1,000 partitions', first => sprintf($keys, 'key'), work => sprintf($read, 'keyed') ];
	foreach my $kind (qw(extension managed))
	{
		my ($shape, $write) = ("50,000 locks of others in the $kind target", "UPDATE $kind.entry SET n = n + 1");
		my @beside = (database => $kind, other => $locks, busy => $churn);
		push @shapes, [ "$shape, no lock: a commit", work => $write, @beside ],
		  [ "$shape, a lock: a fenced commit", first => $one, @beside,
			work => "BEGIN;\nSELECT zk_fence_present('$kind.zk_fence_remote', 'key/1');\n$write;\nCOMMIT" ];
	}
	return @shapes;
}

# Returns the result of pgbench, whose client runs "first" once and then repeats "work". Another session, in "database",
# has run "other" before, and repeats "busy" meanwhile, in PL/pgSQL.
sub run_wide
{
	my ($server, $shape, $for) = @_;
	my (undef, %how) = @$shape;
	my $other = $server->session;
	$other->query("\\connect $how{database}\nSELECT") if $how{database};
	$other->query($how{other}) if $how{other};
	my $end = "statement_timestamp() + make_interval(secs => $for + 0.1)";
	$other->send("DO 'BEGIN WHILE clock_timestamp() < $end LOOP $how{busy} END LOOP; END'") if $how{busy};
	my $first = $how{first} ? "\\if not :ready\n\\set ready true\n$how{first};\n\\endif\n" : '';
	my $result = $server->pgbench(script => "$first$how{work};\n", define => { ready => 'false', id => 1 }, seconds => $for);
	$other->answer if $how{busy};
	$other->close;
	return $result;
}

1;
