# A job's timeout ends the connection of a client that hangs in a transaction that has written. Other clients, and
# other losses, keep their connection.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkSchedules qw(job_server schedule_hourly run_due job_becomes);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);
sql($node, q{CREATE TABLE stock (job text PRIMARY KEY, count int); CREATE TABLE loaded (line text)});

# Returns a client that has begun an attempt of a new job, and has run these statements.
sub client_of
{
	my ($name, $timeout, @statements) = @_;
	sql($node, schedule_hourly($name, "timeout => '$timeout'") . "; INSERT INTO stock VALUES ('$name', 0)");
	my $client = ZkTest::Session->new($node);
	my $answer = $client->query(join ';', "SELECT outcome FROM zk_job_begin('$name')", @statements);
	$answer eq 'started' or die "$name: $answer";
	return $client;
}

sub add { my ($name, $count) = @_; return "UPDATE stock SET count = count + $count WHERE job = '$name'"; }
sub backends { my ($client) = @_; return 'SELECT count(*) FROM pg_stat_activity WHERE pid = ' . $client->backend; }
sub break_lock { my ($name) = @_; return sql($node, "SELECT zk_lock_break('$name')"); }

my %stays = (
	broken => client_of('broken', '1 h', 'BEGIN', add('broken', 100)),
	reader => client_of('reader', '3 s', 'BEGIN', 'DO $$ BEGIN PERFORM FROM stock; END $$'),
	committed => client_of('committed', '3 s', add('committed', 1)));
break_lock('broken');

my %ends = (
	idle => client_of('idle', '4 s', 'BEGIN', add('idle', 100)),
	copying => client_of('copying', '4 s', 'BEGIN', add('copying', 100)),
	'broken first' => client_of('broken first', '4 s', 'BEGIN', add('broken first', 100)));
$ends{copying}->feed("COPY loaded FROM STDIN;\n");
break_lock('broken first');

foreach my $name (sort keys %ends)
{
	answer_becomes($node, backends($ends{$name}), 0, "$name: the connection ends") or next;
	job_becomes($node, $name, 'state', 'failing');
	my $next = ZkTest::Session->new($node);
	like($next->query(run_due($name, add($name, 1))), qr/^done\|/m, "$name: the next attempt does the tick");
	is(sql($node, "SELECT count FROM stock WHERE job = '$name'"), 1, "$name: only its change is committed");
}
like($ends{idle}->query('COMMIT'), qr/FATAL:  ZK001: .*\nDETAIL: .* the job's timeout of 4 s/, 'the client learns why');

foreach my $name (sort keys %stays)
{
	is(sql($node, backends($stays{$name})), 1, "$name: the connection stays");
	like($stays{$name}->query(add($name, 1)), qr/ERROR:  ZK001/, "$name: its next statement fails");
}

# The timeout belongs to the attempt, and not to the connection.
my $client = $stays{committed};
$client->query(q{SELECT zk_lock_release_all(); BEGIN; SELECT zk_xact_lock_acquire('other');} . add('committed', 1));
break_lock('other');
$stays{reader}->query('ROLLBACK; SELECT zk_lock_release_all(); SELECT pg_sleep(1)');
like($client->query('COMMIT'), qr/ERROR:  ZK001/, 'a later loss of another lock ends no connection');

$_->quit foreach values %stays, values %ends;
$node->stop;
done_testing();
