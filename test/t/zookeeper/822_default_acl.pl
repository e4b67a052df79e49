# With a login, a new installation's znodes are closed to other clients. An open installation stays open.
# In any other, new znodes copy the root's ACL.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkProcess qw(write_file);
use ZkSchedules qw(schedule_hourly);
use ZkSecureTest qw(eventually says);
use ZkTest;

zookeeper_only('ACLs');

use constant NO_AUTH => 7;    # zkcli's exit status for a refusal

my $zk = coordinator(tick => 500, proxy => 1)->start;
my $dir = PostgreSQL::Test::Utils::tempdir();
my ($one, $two) = map { zk_server($_, $zk, conf => 'zklock.session_timeout = 20s') } qw(a b);
foreach my $user (qw(alice bob))
{
	write_file("$dir/$user", "$user:secret\n");
	chmod 0600, "$dir/$user";
}

sub restart_as
{
	my ($node, $user, $root, $acl) = @_;
	$node->adjust_conf('postgresql.conf', 'zklock.acl', $acl);
	$node->append_conf('postgresql.conf', "zklock.root = '$root'\nzklock.credentials_file = '" . ($user && "$dir/$user") . q{'});
	$node->append_conf('postgresql.conf', "zklock.acl = $acl") if $acl;
	$node->restart;
	return;
}

my $names = 0;

# Lets the server create each kind of znode. Returns whether a client without a login finds them "open" or "closed".
sub access_after_use
{
	my ($node, $root) = @_;
	my $name = 'name' . ++$names;
	wait_for_lease($node);
	my $holder = ZkTest::Session->new($node);
	$holder->query("SELECT zk_lock_acquire('$name/below'); " . schedule_hourly($name)) !~ /ERROR/ or die "no lock $name";
	my $contender = $holder->query("SELECT node FROM zk_lock_queue('$name/below')");
	$contender =~ /\A[\w-]+\z/ or die $contender;
	my %found = map { (($zk->zkcli([ 'get', "$root/$_" ]))[0] => 1) } $name, "$name/below", "$name/below/$contender", ".zklock/jobs/$name";
	$holder->quit;
	return join ' ', map { $_ == 0 ? 'open' : $_ == NO_AUTH ? 'closed' : "status $_" } sort keys %found;
}

sub restart_worker
{
	my ($node) = @_;
	my $worker = worker_of($node);
	sql($node, "SELECT pg_terminate_backend($worker)");
	return eventually(sub { (worker_of($node) || $worker) != $worker }) || die 'no new worker';
}

# Both servers find no root.
$zk->proxy(1, 'freeze');
restart_as($_, 'alice', '/apps/new') foreach $one, $two;
$zk->proxy(1, 'pass');
is(access_after_use($_, '/apps/new'), 'closed', 'a new installation is closed: server ' . $_->name) foreach $one, $two;
is(($zk->zkcli([ 'ls', '/apps/new' ]))[0], NO_AUTH, 'so is its root');
restart_worker($one);
is(access_after_use($one, '/apps/new'), 'closed', 'a new worker keeps it closed');

restart_as($two, 'bob', '/apps/new');
says($two, qr/not authenticated; check the login.*zklock\.acl = open\z/, 'another login');
like((timed_query($two, q{SELECT zk_lock_acquire('x', timeout => '300 ms')}))[0], qr/ERROR:  ZK003: .*zklock\.acl/s, 'the error names zklock.acl');
restart_as($two, '', '/apps/new');
says($two, qr/credentials_file is not set.*zklock\.acl = open\z/, 'no login');
restart_as($two, 'bob', '/apps/beside');
is(access_after_use($two, '/apps/beside'), 'closed', 'another installation can share the parent of the root');

sub as_administrator
{
	my (@commands) = @_;
	my $input = join "\n", 'addauth digest alice:secret', @commands, "quit\n";
	local $ENV{CLASSPATH} = $zk->class_path;
	IPC::Run::run([ '/usr/share/zookeeper/bin/zkCli.sh', '-server', $zk->direct_hosts ], '<', \$input, '>&', \my $output);
	return $output;
}

# The first server creates a lock's directory, two contenders at once and a job. Can the second one use them?
sub shares
{
	my ($label) = @_;
	my $name = 'name' . ++$names;
	wait_for_lease($_) foreach $one, $two;
	my ($holder, $rival) = map { ZkTest::Session->new($_) } $one, $two;
	my $job = schedule_hourly($name);
	$holder->query("SELECT zk_lock_acquire(n) FROM unnest('{$name/a, $name/b}'::text[]) n; $job") !~ /ERROR/ or die "no lock $name";
	is($rival->query("SELECT zk_lock_try_acquire('$name/a') IS NULL, (SELECT count(*) FROM zk_lock_queue('$name/b'))"), 't|1', "$label: the locks are seen");
	$holder->quit;
	unlike($rival->query("SELECT zk_lock_acquire('$name/a'); SELECT zk_job_pause('$name')"), qr/ERROR/, "$label: and shared, like the job");
	$rival->quit;
	return;
}

# The manual's way to admit two logins
$_->stop foreach $one, $two;
as_administrator('addauth digest bob:secret', 'setAcl -R /apps/new auth::cdrwa');
$_->start foreach $one, $two;
restart_as($two, 'bob', '/apps/new');
shares('two logins');
is(access_after_use($two, '/apps/new'), 'closed', 'two logins: other clients stay out');
restart_worker($one);
shares('two logins, a new worker');

# Without ADMIN, ZooKeeper hides the digests.
as_administrator('addauth digest bob:secret', 'create /hidden x auth::cdrw');
restart_as($one, 'alice', '/hidden');
is(access_after_use($one, '/hidden'), 'closed', 'a root with hidden digests is usable, and closed');
like(log_since($one, 0), qr{only a part of the ACL of "/hidden"}, 'the log says that others can be locked out');

# The manual's way to open an installation
restart_as($one, 'alice', '/apps/new');
$_->stop foreach $one, $two;
as_administrator('setAcl -R /apps/new world:anyone:cdrwa');
$_->start foreach $one, $two;
restart_as($two, 'bob', '/apps/new');
is(access_after_use($_, '/apps/new'), 'open', 'an opened installation serves different logins: server ' . $_->name) foreach $one, $two;

restart_as($one, 'alice', ROOT);
is(access_after_use($one, ROOT), 'open', 'an installation that began without a login stays open');
restart_worker($one);
is(access_after_use($one, ROOT), 'open', 'a new worker keeps it open');

$zk->create('/prepared');
restart_as($one, 'alice', '/prepared');
is(access_after_use($one, '/prepared'), 'open', 'so does an empty root that is open');

$zk->zkcli_sh('create', '/readable', 'x', 'world:anyone:r,ip:127.0.0.1:cr');
restart_as($one, 'alice', '/readable');
is(access_after_use($one, '/readable'), 'open', 'below a root that anyone can read, anyone can read');
is(($zk->zkcli([ 'set', "/readable/.zklock/jobs/name$names", 'x' ]))[0], NO_AUTH, 'a root that anyone can only read is not open');

restart_as($one, 'alice', '/earlier', 'open');
is(access_after_use($one, '/earlier'), 'open', 'zklock.acl = open keeps a new installation open');
$zk->zkcli_sh('setAcl', '/earlier', 'ip:127.0.0.1:cdrwa');
restart_as($one, 'alice', '/earlier');
is(access_after_use($one, '/earlier'), 'open', 'an open installation below a closed root stays open');

$_->stop foreach $one, $two;
done_testing();
