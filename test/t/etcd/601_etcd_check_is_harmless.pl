# The check for diverged members costs a healthy cluster no lock and no failed request, and is repeated by itself.

use strict;
use warnings;

use HTTP::Tiny;
use Test::More;
use PostgreSQL::Test::Utils;
use ZkTest;

etcd_only('the check for diverged members of etcd');

my $etcd = coordinator(nodes => 3, proxy => 1)->start;
my $dir = PostgreSQL::Test::Utils::tempdir();
append_to_file("$dir/credentials", "locker:secret\n");
chmod 0600, "$dir/credentials";
$etcd->add_user('locker', 'secret', ROOT . '/');
$etcd->enable_auth('root');
$etcd->move_leader(1);
my $node = zk_server('a', $etcd, conf => "zklock.session_timeout = 20s\nzklock.credentials_file = '$dir/credentials'");
move_to($etcd, $node, 1);
my $holder = ZkTest::Session->new($node);
my $token = $holder->query(q{SELECT zk_lock_acquire('held')});

# Only the check writes below this prefix.
sub checks
{
	my $found = $etcd->v3_ok('kv/range', { key => EtcdCli::b64(ROOT . '/.zklock/checks/'), range_end => EtcdCli::b64(ROOT . '/.zklock/checks0') }, node => 1);
	return map { $_->{key} } @{ $found->{kvs} // [] };
}

sub next_check
{
	my ($cause, $timeout) = @_;
	my %old = map { ($_ => 1) } checks();
	$cause->();
	return defined poll_until(sub { scalar grep { !$old{$_} } checks() }, $timeout);
}

sub two_heartbeats
{
	my $beats = heartbeats($etcd, $node);
	poll_until(sub { heartbeats($etcd, $node) >= $beats + 2 }) // die 'no heartbeats';
	return;
}

sub is_unharmed
{
	my ($what) = @_;
	two_heartbeats();
	is($holder->query(q{SELECT zk_fencing_token('held')}), $token, "$what: the lock is kept");
	unlike(log_since($node, 0), qr/zklock: .*diverged/, "$what: no member counts as diverged");
	return;
}

sub survives_check
{
	my ($what) = @_;
	ok(next_check(sub { $node->reload }), "$what: a check runs");
	is_unharmed($what);
	like(sql($node, q{SELECT zk_lock_acquire('other')}), qr/^\d+$/, "$what: locks are granted");
	return;
}

# Returns the numbers of logins, and of requests that etcd's alert rules count as failed.
sub logins_and_failures
{
	my $metrics = join '', map { HTTP::Tiny->new->get($etcd->url($_) . '/metrics')->{content} } $etcd->all;
	my @totals = (0, 0);
	while ($metrics =~ /^grpc_server_handled_total\{grpc_code="(\w+)",grpc_method="(\w+)".* (\S+)$/mg)
	{
		my ($code, $method, $count) = ($1, $2, $3);
		$totals[0] += $count if $method eq 'Authenticate';
		$totals[1] += $count if $code !~ /^(?:OK|Canceled)$/;
	}
	return @totals;
}

# Some versions deny the status, which the worker requests within a second of each new connection.
two_heartbeats();
my (undef, $failures) = logins_and_failures();
survives_check('healthy');
is((logins_and_failures())[1], $failures, 'healthy: no request fails');

# Other writes separate the answer of the slow member from those of its peers.
$etcd->proxy(3, 'delay', 150);
ok(next_check(sub { $node->reload }), 'slow: a check runs');
sql($node, q{SELECT zk_job_schedule('job/' || i, '1 day') FROM generate_series(1, 60) i});
is_unharmed('slow');

# The slow member finds no check key, and creates it again with a later revision.
$etcd->proxy(3, 'hold_at', 'create');
ok(next_check(sub { $node->reload }), 'deleted key: a check runs');
$etcd->etcdctl('del', '--prefix', ROOT . '/.zklock/checks/');
$etcd->proxy(3, 'pass');
ok(defined poll_until(sub { scalar checks() }), 'deleted key: it is created again');
is_unharmed('deleted key');
$etcd->proxy(3, 'delay', 0);

$etcd->proxy(3, 'fail_reply', 'authenticate', 'denied');
survives_check('a refused login');
$etcd->proxy(3, 'pass');
$etcd->proxy(3, 'fail_reply', 'create', 'nospace');
survives_check('a refused write');
$etcd->proxy(3, 'pass');

$etcd->freeze_node(3);
survives_check('frozen');
$etcd->kill_node(3);
survives_check('down');
$etcd->empty_node(3);
$etcd->start_node(3, wait => 0);
survives_check('new');
$etcd->wait_for_quorum;
survives_check('caught up');

# No check can write. The holder also keeps its lock on a new connection, and can release.
$holder->query(q{SELECT zk_lock_acquire('released')});
$etcd->v3_ok('maintenance/alarm', { action => 'ACTIVATE', alarm => 'NOSPACE', memberID => $etcd->status(1)->{header}{member_id} });
$node->reload;
my $connects = sql($node, 'SELECT connects FROM zk_session');
$etcd->proxy(1, 'cut');
poll_until(sub { sql($node, "SELECT connects > $connects FROM zk_session") eq 't' }) // die 'no new connection';
is_unharmed('full');
$holder->query(q{SELECT zk_lock_release('released')});
ok(defined nodes_become($etcd, 'released', 0), 'full: a release removes its key');
$etcd->disarm;
$etcd->put('/disarmed', 1);
wait_for_lease($node);

# Once no check has run for longer than a repetition takes, only the period starts one.
poll_until(sub { !next_check(sub { }, 7) }) // die 'the checks do not stop';
my @before = logins_and_failures();
ok(next_check(sub { }, 53), 'an idle server repeats the check within a minute');
is_unharmed('idle');
is_deeply([ logins_and_failures() ], \@before, 'idle: the check needs no login, and no request fails');
is(sql($node, 'SELECT trouble FROM zk_session'), '', 'there is no trouble');
is(sql($node, 'SELECT string_agg(name, $$,$$) FROM zk_cluster_locks()'), 'held', 'a check key is not listed as a lock');

$holder->quit;
$node->stop('immediate');
done_testing();
