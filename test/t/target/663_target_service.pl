# A job whose target is set up as doc/managed-targets.md says: a pooler that loses prepared statements, an
# endpoint that names the reader, and a move by logical replication.
#
# Either coordinator will do.

use strict;
use warnings;

use File::Basename qw(dirname);
use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkSchedules qw(job_server schedule_hourly run_due answer);
use ZkTarget qw(target_file start_plain_server create_database run_as run_file install_target);
use ZkTest;

my $root = dirname(target_file()) . '/..';
my %block = slurp_file("$root/doc/managed-targets.md") =~ /^```sql ([\w-]+)\n(.*?)^```$/msg;

foreach my $file (glob("$root/doc/*.md $root/doc/examples/*"), "$root/README.md", "$root/test/demo")
{
	like($_, qr/target_session_attrs 'read-write'/, 'the foreign server of ' . $file =~ s{.*/}{}r . ' refuses a reader')
	  foreach slurp_file($file) =~ /CREATE SERVER \w+ FOREIGN[^;]*/g;
}

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk, conf => "max_replication_slots = 4\nwal_retrieve_retry_interval = 100ms");
my $service = start_plain_server('service', "wal_level = logical\nmax_wal_senders = 10\nmax_replication_slots = 10\nwal_retrieve_retry_interval = 100ms");
sql($_, 'CREATE ROLE billing LOGIN; CREATE ROLE backup LOGIN REPLICATION') foreach $service, $node;
my $tables = <<'END';
SELECT zk.zk_grant('billing', 'fence');
CREATE TABLE public.entry (tick timestamptz);
CREATE TRIGGER guard BEFORE INSERT ON public.entry EXECUTE FUNCTION zk.zk_fence_guard('job');
GRANT SELECT, INSERT ON public.entry TO billing;
END
foreach my $database (qw(accounts listed everything))
{
	install_target($service, create_database($service, $database), 'CREATE SCHEMA zk; SET search_path = zk');
	sql($service, "SET ROLE owner; $tables", $database);
}
my ($host, $port) = ($service->host, $service->port);
sql($node, 'CREATE EXTENSION postgres_fdw;' . $block{server} =~ s/'ledger\.example'/'$host', port '$port'/r
	  . 'IMPORT FOREIGN SCHEMA public FROM SERVER ledger INTO ledger;' . schedule_hourly('job', q{mode => 'target', max_delay => '1 day'}));
my $call = run_due('job', 'INSERT INTO ledger.entry VALUES ($1)', q{target => 'ledger.zk_fence_remote'});

# A pooler that renames prepared statements makes the DEALLOCATE of postgres_fdw fail. So does this trigger.
sql($service, <<'END', 'accounts');
CREATE FUNCTION forget() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN DEALLOCATE ALL; RETURN NULL; END $$;
CREATE TRIGGER forget AFTER INSERT ON zk.zk_fence EXECUTE FUNCTION forget();
END
like(answer($node, $_), qr/ERROR:  26000: .*\nHINT: .*pooler in transaction mode.*session mode/, "the hint names the pooler: $_")
  foreach $call, q{BEGIN; SELECT zk_xact_lock_acquire('job'); SELECT zk_fence_present('ledger.zk_fence_remote', 'job')};
sql($service, 'DROP FUNCTION forget CASCADE', 'accounts');

my $scheduler = ZkTest::Session->new($node);
sql($service, 'ALTER DATABASE accounts SET default_transaction_read_only = on');
like($scheduler->query($call), qr/ERROR:  08001/, 'a call does not connect to a reader');
sql($service, 'ALTER DATABASE accounts RESET ALL');
like($scheduler->query($call), qr/^done/m, 'so its session finds the writer afterwards');
$scheduler->quit;

# The subscriptions connect as a role that can only read, and whose grant precedes a run of the file.
sql($service, "SET ROLE owner; $block{reader} GRANT SELECT ON entry TO backup; $block{publication} RESET ROLE; CREATE PUBLICATION all_tables FOR ALL TABLES", 'accounts');
install_target($service, 'accounts', 'SET search_path = zk');
sql($node, 'CREATE DATABASE extended');
sql($node, "CREATE SCHEMA zk; CREATE EXTENSION zklock SCHEMA zk; $tables", 'extended');
my $marks = sql($service, 'SELECT token FROM zk.zk_fence', 'accounts');
foreach my $move ([ $service, 'listed', 'move' ], [ $service, 'everything', 'all_tables' ], [ $node, 'extended', 'move' ])
{
	my ($server, $database, $publication) = @$move;
	sql($service, "SELECT pg_create_logical_replication_slot('$database', 'pgoutput')", 'accounts');
	sql($server, "CREATE SUBSCRIPTION $database CONNECTION 'host=$host port=$port dbname=accounts user=backup' PUBLICATION $publication WITH (create_slot = false)", $database);
	ok($server->poll_query_until($database, q{SELECT bool_and(srsubstate IN ('r', 's')) FROM pg_subscription_rel}), "$database: the tables are copied");
	sql($service, "SELECT zk.zk_fence_check('later/$database', 1)", 'accounts');
	ok($server->poll_query_until($database, "SELECT count(*) = 1 FROM zk.zk_fence WHERE resource = 'later/$database' AND token = 1"), 'later marks follow');
	sql($server, "DROP SUBSCRIPTION $database", $database);

	sql($node, "ALTER SERVER ledger OPTIONS (SET host '@{[$server->host]}', SET port '@{[$server->port]}', SET dbname '$database')");
	like(answer($node, $call), qr/\Anot due/, 'the job finds its ticks finished');
	is(sql($server, 'SELECT count(*), count(DISTINCT tick) FROM entry', $database), '3|3', 'each has its work once');
	like(run_as($server, $database, 'billing', "SELECT zk.zk_fence_check('job', $marks - 1)"), qr/ZK002/, 'a stale token is refused');
}

# The extension is another installation too.
like(run_file($node, 'extended', undef, 'BEGIN; CREATE SCHEMA plain; SET search_path = plain'), qr/WARNING: .*another installation of zklock: zk\.zk_fence /,
	'the file warns of the extension in another schema');

$_->stop foreach $node, $service;
done_testing();
