# The check for unsafe moves keeps no memory for the statements of a function that is called for each row.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 40s');
my $columns = join ', ', map { "c$_ int" } 1 .. 50;
my $options = "host '" . $node->host . "', port '" . $node->port . "', dbname 'postgres'";
sql($node, <<"END");
CREATE EXTENSION postgres_fdw;
CREATE SERVER here FOREIGN DATA WRAPPER postgres_fdw OPTIONS ($options);
CREATE USER MAPPING FOR PUBLIC SERVER here;
CREATE TABLE stored ($columns);
CREATE FOREIGN TABLE far ($columns) SERVER here OPTIONS (table_name 'stored');
CREATE FUNCTION in_sql(n int) RETURNS void LANGUAGE sql AS 'INSERT INTO far (c1) VALUES (n)';
CREATE FUNCTION in_plpgsql(n int) RETURNS void LANGUAGE plpgsql AS 'BEGIN INSERT INTO far (c1) VALUES (n); END';
CREATE FUNCTION memory() RETURNS numeric LANGUAGE sql AS 'SELECT sum(total_bytes) FROM pg_backend_memory_contexts'
END

# Returns the bytes that a backend has at the last of 500 calls in one statement.
sub memory
{
	my ($function, $first) = @_;
	my $session = ZkTest::Session->new($node);
	$session->query("BEGIN; $first");
	my $answer = $session->query(
		"SELECT max(CASE WHEN n = 500 THEN memory() END), count($function(n)) FROM generate_series(1, 500) n");
	$session->quit;
	return $answer =~ /\A(\d+)\|\d+\z/ ? $1 : die $answer;
}

# Version 1.8 kept 190 bytes for each column and each call, which is over 4 MB here.
foreach my $function (qw(in_sql in_plpgsql))
{
	my $more = memory($function, q{SELECT zk_xact_lock_acquire('import')}) - memory($function, 'SELECT');
	cmp_ok($more, '<', 1_000_000, "$function: a lock costs no memory for each call");
}

$node->stop;
done_testing();
