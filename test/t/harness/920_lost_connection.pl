# The helpers of the tests report a lost connection as an ERROR, so that no check takes it for success.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Cluster;
use Test::More;
use ZkExtendedSession;
use ZkSchedules qw(answer);
use ZkTarget qw(run_as);
use ZkTest;

my $node = PostgreSQL::Test::Cluster->new('a');
$node->init;
$node->start;

my $lost = qr/^ERROR:  08006: the connection has ended\z/m;
my $fatal = qr/FATAL:  57P01.*$lost/s;
my $suicide = 'SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(600)';

foreach my $class ('ZkTest::Session', 'ZkExtendedSession')
{
	my $session = $class->new($node, name => 'test');
	is($session->query('SET work_mem = 4096'), '', "$class: success without a result is an empty text");
	unlike($session->query('SELECT 1 / 0'), $lost, "$class: an error does not end the connection");
	like($session->query($suicide), $fatal, "$class: FATAL is followed by an ERROR");
	like($session->query('SET work_mem = 4096'), $lost, "$class: statement $_ after that fails") foreach 1, 2;

	$session = $class->new($node, name => 'test');
	$session->send($suicide);
	poll_until(sub { $session->answered });
	like($session->wait, $fatal, "$class: answered() keeps the last message for wait()");

	$session = $class->new($node, name => 'test');
	sql($node, 'SELECT pg_terminate_backend(' . $session->backend . ", 1000 * $PostgreSQL::Test::Utils::timeout_default)");
	like($session->query('COMMIT'), $lost, "$class: a connection that was ended while idle");

	$session = $class->new($node, name => 'test');
	$session->send('SELECT pg_sleep(600)');
	is(scalar $session->wait(0.01), undef, "$class: a wait with a timeout can end without an answer");
	local $PostgreSQL::Test::Utils::timeout_default = 0.01;
	like(eval { $session->wait; 'no exception' } // $@, qr/^no answer/, "$class: a wait without one cannot");
	$session->kill_client;
	like($session->wait, $lost, "$class: a killed client");
}

like((timed_query($node, $suicide))[0], $fatal, 'timed_query');
like(answer($node, $suicide), $fatal, 'answer');
like(run_as($node, 'postgres', undef, $suicide), $fatal, 'run_as');
like(run_as($node, 'missing', undef, 'SELECT 1'), $lost, 'run_as without a connection');
like(eval { sql($node, $suicide); 'no exception' } // $@, qr/FATAL/, 'sql');

$node->stop;
done_testing();
