# While a backend-level lock is held, zklock reports DateStyle with additional blanks. That changes no driver's dates.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkTest;

my $python = '/usr/bin/python3';
plan skip_all => 'no Python with PyGreSQL, psycopg and psycopg2' if system("$python -c 'import pgdb, psycopg, psycopg2' 2>/dev/null");

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 40s');
local @ENV{qw(PGHOST PGPORT PGDATABASE)} = ($node->host, $node->port, 'postgres');
delete local @ENV{qw(PGDATESTYLE PGTZ PGOPTIONS)};

# Prints the date and the timestamp that a driver reads before, during and after a hold, and whether it was told a tab.
my $program = <<'END';
import sys, pgdb, psycopg, psycopg2
connection = {'pgdb': pgdb.connect, 'psycopg': psycopg.connect, 'psycopg2': lambda: psycopg2.connect('')}[sys.argv[1]]()
cursor = connection.cursor()
def reported():
    return connection._cnx.parameter('DateStyle') if sys.argv[1] == 'pgdb' else connection.info.parameter_status('DateStyle')
for step in 'SELECT 1', "SELECT zk_lock_acquire('billing')", "SELECT zk_lock_release('billing')":
    cursor.execute(step)
    connection.commit()
    cursor.execute("SELECT make_date(2026, 4, 3), make_timestamp(2026, 4, 3, 5, 6, 7)")
    print(*cursor.fetchone(), '\t' in reported())
END

foreach my $style (map { ("$_, DMY", "$_, MDY") } qw(ISO SQL Postgres German))
{
	sql($node, "ALTER DATABASE postgres SET DateStyle = '$style'");
	foreach my $driver (qw(pgdb psycopg psycopg2))
	{
		my ($out, $err) = run_command([ $python, '-c', $program, $driver ]);
		is($out, join("\n", map { "2026-04-03 2026-04-03 05:06:07 $_" } qw(False True False)), "$driver with $style") or diag $err;
	}
}

$node->stop;
done_testing();
