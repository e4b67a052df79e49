# Behind PgBouncer in transaction mode, runs share backends and change them. Each statement of
# zklock-run must concern its own grant.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use ZkRun;
use ZkSchedules qw(job_server schedule_hourly);
use ZkPooler qw(has_pgbouncer start_pgbouncer);
use ZkTest;

plan skip_all => 'there is no pgbouncer' unless has_pgbouncer();

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);
my $dir = PostgreSQL::Test::Utils::tempdir_short();
my $port = PostgreSQL::Test::Cluster::get_free_port();
my $user = getpwuid $<;

# All clients share one backend.
append_to_file("$dir/users", qq{"$user" ""\n});
append_to_file("$dir/pgbouncer.ini", <<"END");
[databases]
postgres = host=@{[ $node->host ]} port=@{[ $node->port ]} pool_mode=transaction pool_size=1
statements = host=@{[ $node->host ]} port=@{[ $node->port ]} dbname=postgres pool_mode=statement pool_size=1
[pgbouncer]
listen_addr =
listen_port = $port
unix_socket_dir = $dir
auth_type = trust
auth_file = $dir/users
admin_users = $user
END
start_pgbouncer($dir, $port);

my $pool = "host=$dir port=$port user=$user dbname=postgres";
sub connstr { return $pool; }
sql($node, "ALTER DATABASE postgres SET $_") foreach 'default_transaction_isolation = serializable', q{statement_timeout = '1h'};
my $client = ZkTest::Session->new(bless {}, __PACKAGE__);

sub run { my (@arguments) = @_; return ZkRun->start($node, '-d', $pool, @arguments); }

sub wait_for_clients
{
	my ($count) = @_;
	my $waiting = sub { return scalar(() = (run_command([ 'psql', '-XAt', '-d', "$pool dbname=pgbouncer", '-c', 'SHOW CLIENTS' ]))[0] =~ /\|waiting\|/g) };
	poll_until(sub { $waiting->() == $count }) // die "not $count waiting clients";
	return;
}

# Both runs wait for the backend, so that their statements alternate.
sub start_two
{
	my (@arguments) = @_;
	$client->query('BEGIN');
	my @runs = map { run(qw(-g 4s), @arguments, qw(-- echo ran)) } 1, 2;
	wait_for_clients(2);
	$client->query('COMMIT');
	return @runs;
}

sub one_is_refused
{
	my ($what, @runs) = @_;
	is(join(' ', sort map { $_->status } @runs), '0 69', "$what: one run is refused") or diag map { $_->stderr } @runs;
	is(join('', map { $_->stdout } @runs), "ran\n", "$what: one command runs");
	like(join('', map { $_->stderr } @runs), qr/already holds lock .*session mode/, "$what: the other run says why");
	return;
}

# The application keeps its isolation level during a run, and has all its settings afterwards.
my $settings = 'SELECT name, setting FROM pg_settings ORDER BY 1';
my $before = $client->query($settings);
my $shared = run(qw(-g 4s settings -- psql -XAt -d), $pool, '-c', 'SHOW transaction_isolation');
is($shared->status . ' ' . $shared->stdout, "0 serializable\n", 'a run does not lower the isolation level of the pool');
is($client->query($settings), $before, 'and leaves no setting');
isnt(run(qw(--job unknown -- true))->status, 0, 'a run fails');
is($client->query($settings), $before, 'and leaves none either');

sql($node, schedule_hourly('statements'));
foreach my $output ("ran\n", '')
{
	my $run = ZkRun->start($node, '-d', "$pool dbname=statements", qw(-g 4s --job statements -- echo ran));
	is($run->status . $run->stdout, "0$output", 'in statement mode, a tick runs once');
}

one_is_refused('a try', start_two('free'));
sql($node, schedule_hourly('job'));
one_is_refused('a job', start_two(qw(--job job)));

# Both tries fail. The second wait reaches the backend after the first one was granted.
my $holder = ZkTest::Session->new($node);
$holder->query(q{SELECT zk_lock_acquire('taken')});
my @runs = start_two('taken');
poll_until(sub { contenders($zk, 'taken') == 2 }) // die 'no waiter';
wait_for_clients(1);
$holder->query(q{SELECT zk_lock_release('taken')});
one_is_refused('a wait', @runs);

@runs = map { run(qw(-g 4s), $_, qw(-- true)) } qw(one two);
is(join(' ', map { $_->status } @runs), '0 0', 'runs with different names can share a backend');

# Another client replaces the run's grant by its own. The run meets that one with a check, or with its
# last statement.
foreach my $case ([ 'lock', 'check' ], [ 'lock', 'end' ], [ 'job', 'check' ], [ 'job', 'end' ])
{
	my ($kind, $statement) = @$case;
	my $name = "$kind/$statement";
	sql($node, schedule_hourly($name)) if $kind eq 'job';
	my $run = run(qw(-g 4s), $kind eq 'job' ? '--job' : (), $name, '--', 'sh', '-c', 'trap "exit 0" USR1; echo $$; while sleep 0.1; do :; done');
	my $command = $run->await(stdout => qr/(\d+)\n/);
	kill 'STOP', $run->pid;
	$client->query("SELECT zk_lock_release('$name')");
	my $token = $client->query("SELECT zk_lock_acquire('$name')");
	poll_until(sub { !kill 'USR1', $command }) // die 'the command does not end' if $statement eq 'end';
	kill 'CONT', $run->pid;
	is($run->status, 70, "$name: the run counts its lock as lost");
	like($run->stderr, qr/does not have this run's grant/, "$name: and says why") if $statement eq 'check';
	is($client->query("SELECT zk_fencing_token('$name')"), $token, "$name: it does not release the other grant");
	$client->query('SELECT zk_lock_release_all()');
}

$_->quit foreach $client, $holder;
$node->stop;
done_testing();
