# A refused server names its credentials file, and uses the corrected file after a reload. A reload with a
# wrong file does not replace a login that works.

use strict;
use warnings;

use Test::More;
use ZkSecureTest;
use ZkTest;

zookeeper_only("ZooKeeper's digest scheme");

my $zk = secure_ensemble(tls => 1, named => 0, extra => { 'ssl.clientAuth' => 'none' });
my $security = $zk->security;
my $plain = "zklock.hosts = '127.0.0.1:" . $zk->port(1, 'client') . q{'};
my $names_file = qr/does not permit.*zklock\.credentials_file/;

sub set_password { my ($name, $password) = @_; return $security->secret("$name.login", "zklock:$password\n"); }
sub login { my @login = @_; return "zklock.acl = creator\nzklock.credentials_file = '" . set_password(@login) . "'\n"; }

my $first = secure_server('a', $zk, login('a', 'hunter2'));
connects($first, 'the first server');
$zk->create($_, '') foreach '/open', '/open/.zklock';

# As on a shared ensemble, each worker's attempt to create the root is refused. That says nothing of its login.
$zk->zkcli_sh('setAcl', '/', 'world:anyone:r');
my $node = secure_server('b', $zk);
says($node, qr/credentials_file is not set/, 'no credentials');

# Reloads, and waits until the worker has read the file and has had time to act.
sub reload_and_settle
{
	my $offset = -s $node->logfile;
	$node->reload;
	$node->wait_for_log(qr/credentials/, $offset);
	my $count = session_field($node, 'heartbeats');
	eventually(sub { session_field($node, "heartbeats > $count + 1 OR trouble ~ 'permit'") eq 't' })
	  or die 'no heartbeats';
	return;
}

foreach my $what ('with TLS', 'without TLS')
{
	restart_with($node, login('b', 'hutner2') . ($what eq 'with TLS' ? '' : $plain));
	says($node, $names_file, $what);
	my ($error) = timed_query($node, q{SELECT zk_lock_acquire('x', timeout => '200 ms')});
	like($error, qr/ZK003.*$names_file/s, "$what: the error names the file");
	like(sql($node, q{SELECT detail FROM zk_check() WHERE status = 'error'}), $names_file, "$what: so does zk_check()");
	my $worker = worker_of($node);
	my $waiter = ZkTest::Session->new($node);
	$waiter->send(q{SELECT zk_lock_acquire('awaited')});

	# The corrected file has the wrong mode at first.
	my $file = set_password('b', 'hunter2');
	chmod 0644, $file;
	$node->reload;
	says($node, qr/accessible by others/, "$what: a public file");
	chmod 0600, $file;
	connects($node, "$what: the corrected password");
	is(worker_of($node), $worker, "$what: the worker is the same");
	like($waiter->wait, qr/^\d+$/m, "$what: a waiter gets its lock");
	$waiter->quit;
}

my $connects = session_field($node, 'connects');
set_password('b', 'hutner2');
reload_and_settle();
is(session_field($node, 'connects'), $connects, 'a login that was never refused is kept');

# A new worker reads the wrong file, and may not write the session's member node.
kill 'TERM', worker_of($node);
says($node, qr/member node.*credentials_file/, 'a new worker');
set_password('b', 'hunter2');
reconnects($node, sub { $node->reload }, 'a correction for that worker');
connects($node, 'a correction for that worker');

# An open root gives a lease to any password. The corrected login may not write that session's member node.
my $open = "zklock.root = '/open'\n";
restart_with($first, login('a', 'hunter2') . $open);
my $holder = ZkTest::Session->new($first);
my $read = q{SELECT zk_lock_acquire('closed', mode => 'read')};
$holder->query($read);
restart_with($node, login('b', 'hutner2') . $open . 'zklock.session_timeout = 4s');
like((timed_query($node, $read))[0], qr/42501.*credentials_file/s, 'an open root: a lock is refused');
my $session = session_field($node, 'session_id');
my $before_reload = -s $node->logfile;
set_password('b', 'hunter2');
$node->reload;
my $granted_in;
eventually(sub { ($granted_in) = (timed_query($node, "$read; SELECT session_id FROM zk_session"))[0] =~ /\A\d+\n(\w+)/ });
isnt($granted_in // $session, $session, 'an open root: the old session grants no lock to the new login');
ok(eventually(sub { session_field($node, "session_id <> '$session'") eq 't' }), 'an open root: a new session begins');
like(log_since($node, $before_reload), qr/ended, .*\n.*The login in \S+ changed/,
	'an open root: the worker does not wait for refused heartbeats');
like(sql($node, $read), qr/^\d+$/, 'an open root: the lock is granted');
$holder->quit;

# A new worker inherits a lease that its login cannot renew. Everybody may use these locks.
restart_with($node, login('b', 'hunter2') . $open . 'zklock.session_timeout = 20s');
connects($node, 'an inherited lease');
$zk->create("/open/$_", '') foreach qw(free released);
my $client = ZkTest::Session->new($node);
$client->query(q{SELECT zk_lock_acquire('released')});
set_password('b', 'hunter3');
kill 'TERM', worker_of($node);
says($node, qr/member node/, 'an inherited lease');
like((timed_query($node, q{SELECT zk_lock_acquire('free', timeout => '1 s')}))[0],
	qr/ZK003.*$names_file/s, 'an inherited lease: no lock is granted');
$client->query(q{SELECT zk_lock_release('released')});
like(sql($first, q{SELECT zk_lock_acquire('released', timeout => '10 s')}), qr/^\d+$/, 'an inherited lease: a former lock becomes free');
$client->send(q{SELECT zk_lock_acquire('free')});
set_password('b', 'hunter2');
$node->reload;
like($client->wait, qr/^\d+$/m, 'an inherited lease: the request is granted once the heartbeats pass');
$client->quit;

keeps_secrets($node, qw(hunter2 hutner2 hunter3));
$_->stop foreach $node, $first;
done_testing();
