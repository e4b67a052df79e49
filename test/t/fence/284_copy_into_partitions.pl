# A COPY does not list the partitions again to learn whether one is foreign, and still notices a new one.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => "zklock.session_timeout = 40s\nautovacuum = off");
my ($host, $port) = ($node->host, $node->port);
sql($node, <<"END");
CREATE EXTENSION postgres_fdw;
CREATE SERVER here FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '$host', port '$port', dbname 'postgres');
CREATE USER MAPPING FOR CURRENT_USER SERVER here;
CREATE TABLE stored (day int);
CREATE FOREIGN TABLE far (day int) SERVER here OPTIONS (table_name 'stored');
CREATE TABLE event (day int) PARTITION BY LIST (day);
CREATE TABLE today PARTITION OF event FOR VALUES IN (1);
CREATE TABLE earlier PARTITION OF event DEFAULT PARTITION BY LIST (day);
END

my $session = ZkTest::Session->new($node);
my $copy = q{COPY event FROM PROGRAM 'echo 1'};
my $scans = q{SELECT pg_stat_get_xact_numscans('pg_inherits_parent_index'::regclass)};
$session->query("$copy; BEGIN; $copy");
my $before = $session->query($scans);
is($session->query("$copy; $scans"), $before, 'a further COPY lists no partitions');
$session->query('COMMIT');

# PostgreSQL commits the foreign server first, so only a write that zklock has noticed is stopped in time.
sql($node, 'ALTER TABLE earlier ATTACH PARTITION far FOR VALUES IN (0)');
$session->query(q{LOAD 'postgres_fdw'; SELECT zk_xact_lock_acquire('earlier')});
unlike($session->query(q{BEGIN; SELECT zk_xact_lock_acquire('job'); COPY event FROM PROGRAM 'echo 0'}), qr/ERROR/, 'a COPY into a new foreign partition');
lose($zk, 'job', $node);
like($session->query('COMMIT'), qr/ERROR:  ZK001/, 'does not commit after a loss');
is(sql($node, 'SELECT count(*) FROM stored'), 0, 'nor does the foreign server');

$session->quit;
$node->stop;
done_testing();
