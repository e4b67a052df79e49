# ZkTest - what the TAP tests share: servers with zklock, connections that can be left
# waiting, a look into a lock's directory.
#
#	use ZkTest;
#	my $zk = coordinator()->start;
#	my $node = zk_server('a', $zk);
#	my $session = ZkTest::Session->new($node);
#	$session->send("SELECT zk_lock_acquire('x')");
#	... $session->wait ...
#
# What keeps the locks is chosen by $ENV{ZKLOCK_COORDINATOR}: zookeeper (the default) or etcd. A test
# that is about zklock asks through what is here, and runs on both; one that is about ZooKeeper itself
# says so at its beginning:
#
#	zookeeper_only('nodes have digits there');
#
# PostgreSQL's own BackgroundPsql waits for every answer. Here most tests are about a
# statement that has not answered yet, and about how long after some event it does.
#
# Copyright (c) 2026, zklock developers

package ZkTest;

use strict;
use warnings;

use Carp;
use Exporter 'import';
use File::Find qw(find);
use IPC::Run ();
use List::Util qw(uniq);
use Time::HiRes qw(time sleep);

use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils ();
use Test::More ();
use EtcdCluster;
use ZkEnsemble;
use ZkProcess qw(process_state);
use ZkWire qw(query_directly with_lost_connection);

our @EXPORT = qw(coordinator on_etcd zookeeper_only etcd_only $coordinator zk_server wait_for_lease wait_for_full_lease worker_of debug_worker postmaster_of processes_of shut_out move_to roles_of poll_until
  files_below shared_library instrumented begin_load end_load zk_pair_without_standby
  contenders queue in_mode hold_lock session_of expire_session heartbeats lock_directory lose wait_for_loss nodes_become nodes_left members
  sql rows log_since lease_ran_short timed_query waits_behind_others process_state ever_faster_than ROOT BEFORE_RECHECK
  SURVIVAL_ATTEMPTS answer_becomes session_becomes);

use constant ROOT => '/zklock';

# The timeout of a wait that must end by a notification. The worker also checks each queue every 15 s,
# which would hide a lost notification from a longer wait.
use constant BEFORE_RECHECK => 10;

# How often a test causes a fault that must not cost the lock, if the lease runs short meanwhile. See the
# rule for time in test/README.
use constant SURVIVAL_ATTEMPTS => 8;

# A contender of ours: on ZooKeeper what Curator writes for an InterProcessMutex.
my $uuid = qr/[0-9a-f]{8}-(?:[0-9a-f]{4}-){3}[0-9a-f]{12}/;
my $contender = on_etcd() ? qr/^[0-9a-f]{16}-[0-9a-f]+$/ : qr/^_c_$uuid-(?:lock-|__READ__|__WRIT__)\d{10}$/;

# A permit of a semaphore, in its directory "leases".
my $permit = on_etcd() ? $contender : qr/^_c_$uuid-lease-\d{10}$/;

# The coordinator's name, as messages have it.
our $coordinator = on_etcd() ? 'etcd' : 'ZooKeeper';

# PostgreSQL's test library counts up from a random port, and takes any port that is closed. Start it well
# below the ports of ZkCluster, which are closed while a node is down or a proxy refuses.
INIT { $PostgreSQL::Test::Cluster::last_port_assigned = 10_200 + int rand 9000; }

sub on_etcd
{
	my $choice = $ENV{ZKLOCK_COORDINATOR} || 'zookeeper';
	croak "ZKLOCK_COORDINATOR=$choice is neither zookeeper nor etcd" unless $choice =~ /^(?:zookeeper|etcd)$/;
	return $choice eq 'etcd';
}

# coordinator(%options): a ZkEnsemble or an EtcdCluster, not started yet. The options are those that both
# have (see ZkCluster), and zookeeper => { ... } and etcd => { ... } for what only one has.
sub coordinator
{
	my (%opt) = @_;
	my ($zookeeper, $etcd) = map { delete $opt{$_} // {} } qw(zookeeper etcd);
	return ZkEnsemble->new(%opt, %$zookeeper) unless on_etcd();
	return EtcdCluster->new(%opt, %$etcd);
}

Test::More::plan(skip_all => EtcdCluster::missing()) if on_etcd() && EtcdCluster::missing();

# zookeeper_only($why), etcd_only($why): the whole file is about something that the other coordinator
# does not have. test/run prints the reasons.
sub zookeeper_only
{
	my ($why) = @_;
	Test::More::plan(skip_all => "ZooKeeper only: $why") if on_etcd();
	return;
}

sub etcd_only
{
	my ($why) = @_;
	Test::More::plan(skip_all => "etcd only: $why") unless on_etcd();
	return;
}

# zk_server($name, $zk, conf => $more): a started server with the extension in database
# postgres and a lease. The ZooKeeper session timeout is 10 s unless conf says otherwise.
sub zk_server
{
	my ($name, $zk, %opt) = @_;
	my $node = PostgreSQL::Test::Cluster->new($name);
	my $hosts = $opt{hosts} // $zk->hosts;
	my $conf = $opt{conf} // '';
	$conf = "zklock.server_tick_time = $zk->{tick}ms\n$conf" unless on_etcd();

	$node->init;
	$node->append_conf('postgresql.conf', <<"END");
shared_preload_libraries = 'zklock'
zklock.hosts = '$hosts'
zklock.server_name = '$name'
max_connections = 60
log_error_verbosity = verbose
$conf
END
	$node->start;
	sql($node, 'CREATE EXTENSION zklock');
	wait_for_lease($node);
	return $node;
}

# An ensemble of one node behind a proxy, server a, which goes through the proxy, and server b, which
# does not, so that it can take over what a loses. A commit on a that sets synchronous_commit = on
# waits for a standby that never comes: this holds it up after its commit record.
sub zk_pair_without_standby
{
	my $zk = coordinator(tick => 500, proxy => 1)->start;
	my $node_a = zk_server('a', $zk, conf => <<'END');
zklock.session_timeout = 4s
wal_level = replica
max_wal_senders = 4
synchronous_standby_names = 'standby'
synchronous_commit = local
END
	my $node_b = zk_server('b', $zk, hosts => $zk->direct_hosts(1));
	return ($zk, $node_a, $node_b);
}

# Wait until the server can take locks. A standby need not allow them by default.
sub wait_for_lease
{
	my ($node, $timeout) = @_;
	my $name = 'zktest/lease-of-' . $node->name . "-$$";
	my ($error, $allow) = ('', '');
	poll_until(
		sub {
			my $answer = eval { sql($node, "${allow}SELECT zk_lock_try_acquire('$name') IS NOT NULL") };
			$error = $@;
			$allow = 'SET zklock.standby_locks = on; ' if $error =~ /locks during recovery/;
			return defined $answer;
		},
		$timeout) // croak "server " . $node->name . " got no lease: $error";
	return;
}

sub worker_of
{
	my ($node) = @_;
	return sql($node, q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'zklock worker'});
}

# debug_worker($node, @commands): run gdb commands in the server's worker, and return gdb's output.
# The worker is stopped while gdb is attached, which can cost it the session. So gdb reads the server's
# symbols before it attaches, and afterwards only those of zklock's libraries.
sub debug_worker
{
	my ($node, @commands) = @_;
	my $worker = worker_of($node);
	my @script = ('set auto-solib-add off', "file /proc/$worker/exe", "attach $worker", 'sharedlibrary /zklock[^/]*$', @commands);
	IPC::Run::run([ qw(gdb -nx -batch), map { ('-ex', $_) } @script ], '<', '/dev/null', '>&', \my $output);
	return $output;
}

sub postmaster_of
{
	my ($node) = @_;
	my ($pid) = PostgreSQL::Test::Utils::slurp_file($node->data_dir . '/postmaster.pid') =~ /^(\d+)/;
	return $pid;
}

# All processes of the server, the postmaster's last.
sub processes_of
{
	my ($node) = @_;
	my $postmaster = postmaster_of($node);
	my @children = split ' ', PostgreSQL::Test::Utils::slurp_file("/proc/$postmaster/task/$postmaster/children");
	return (@children, $postmaster);
}

# files_below($directory, $pattern): the sorted paths that match, at any depth.
sub files_below
{
	my ($directory, $pattern) = @_;
	my @files;
	find({ no_chdir => 1, wanted => sub { push @files, $_ if -f && $_ =~ $pattern } }, $directory);
	@files = sort @files;
	return @files;
}

# Compile test/faults/$name.c into a library for the server; returns where it is.
sub shared_library
{
	my ($name, @arguments) = @_;
	my $library = PostgreSQL::Test::Utils::tempdir($name) . "/$name.so";
	my $pg_config = $ENV{PGCONFIG} || 'pg_config';
	chomp(my $include = `$pg_config --includedir-server`);
	system('cc', '-std=gnu23', '-O1', '-shared', '-fPIC', "-I$include", '-Isrc', '-o', $library, "test/faults/$name.c", @arguments) == 0
	  or croak "cannot compile test/faults/$name.c";
	return $library;
}

# Is the server under a sanitizer or valgrind? Then it has preloaded libraries, sizes and a
# pace of its own.
sub instrumented
{
	my ($bin) = grep { -x "$_/postgres" } split /:/, $ENV{PATH};
	return -e "$bin/postgres.real";
}

# These nodes of the coordinator have no clients until their proxies accept again.
sub shut_out
{
	my ($zk, @zk_nodes) = @_;
	$zk->proxy($_, 'refuse') foreach @zk_nodes;
	$zk->proxy($_, 'cut') foreach @zk_nodes;
	return;
}

# Return the leader of the coordinator, and then its followers. A busy node can miss one question about its role.
sub roles_of
{
	my ($zk) = @_;
	my @nodes;
	poll_until(
		sub {
			my $leader = $zk->leader;
			@nodes = ($leader, $zk->followers);
			return defined $leader && uniq(@nodes) == $zk->up;
		}) // croak 'the coordinator has no leader, or a node does not follow';
	return @nodes;
}

# Make the servers' workers talk to node $zk_node of the coordinator, by refusing the others for a
# moment.
sub move_to
{
	my ($zk, $nodes, $zk_node) = @_;
	my @nodes = ref $nodes eq 'ARRAY' ? @$nodes : $nodes;
	my $there = sub { return !grep { ($zk->node_of(worker_of($_)) // 0) != $zk_node } @nodes };
	return if $there->();
	my @others = grep { $_ != $zk_node } $zk->all;
	shut_out($zk, @others);
	my $moved = poll_until($there);
	$zk->proxy($_, 'accept') foreach @others;
	croak "the worker does not move to node $zk_node" unless defined $moved;
	wait_for_lease($_) foreach @nodes;
	return;
}

# Wait until the lease is as long as the rule of the coordinator (zookeeper/lease.h, etcd/lease.h) can
# make it when answers come within 0.2 s: a slow heartbeat of a moment ago must not count into what is measured. After twice the
# timeout it is forgotten; a machine that never gets there is measured as it is.
sub wait_for_full_lease
{
	my ($node) = @_;
	# what is held back for heartbeat periods, for clocks, and for what a follower may be late by
	my $margin = q{session_timeout / 16 - greatest(session_timeout / 10, interval '0.5 s')};
	$margin .= q{ - session_timeout / 32 - coalesce(nullif(current_setting('zklock.server_tick_time')::interval, '0') / 2, session_timeout / 4)}
	  unless on_etcd();
	wait_for_lease($node);
	poll_until(
		sub {
			sql($node, <<"END") eq 't';
SELECT lease_left > session_timeout - $margin - interval '0.2 s'
FROM zk_session
END
		}, 25);
	return;
}

# Locks are asked for and given back all the time, whatever comes of it.
sub begin_load
{
	my ($node) = @_;
	my $file = PostgreSQL::Test::Utils::tempdir('load') . '/load.sql';
	open my $fh, '>', $file or die "$file: $!";
	print $fh "SELECT zk_lock_acquire('load', timeout => '1 s');\nSELECT zk_lock_release('load');\n" x 100_000;
	close $fh or die;
	return map {
		my $pid = fork // die "fork: $!";
		if ($pid == 0)
		{
			open STDOUT, '>', '/dev/null';
			open STDERR, '>', '/dev/null';
			exec 'psql', '-Xqt', '-d', $node->connstr('postgres'), '-f', $file or POSIX::_exit(127);
		}
		$pid;
	} 1, 2;
}

sub end_load { kill 'KILL', @_; waitpid $_, 0 foreach @_; return; }

# Seconds until the condition came true, or undef when it did not within $timeout. The default
# is PostgreSQL's; see the rule for time in test/README.
sub poll_until
{
	my ($condition, $timeout) = @_;
	$timeout //= $PostgreSQL::Test::Utils::timeout_default;
	my $start = time;
	until ($condition->())
	{
		return if time - $start > $timeout;
		sleep 0.01;
	}
	return time - $start;
}

# answer_becomes($source, $query, $expected, $name): assert that a query gets this answer sooner or later.
# The source is a server or a session, and the answer is a text or a pattern.
sub answer_becomes
{
	my ($source, $query, $expected, $name) = @_;
	my $pattern = ref $expected ? $expected : qr/\A\Q$expected\E\z/;
	my $answer;
	poll_until(
		sub {
			$answer = $source->isa('ZkTest::Session') ? $source->query($query) : sql($source, $query);
			return $answer =~ $pattern;
		});
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	return Test::More::like($answer, $pattern, $name);
}

# session_becomes($source, $expression, $expected, $name): the same for an expression on zk_session.
sub session_becomes
{
	my ($source, $expression, $expected, $name) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	return answer_becomes($source, "SELECT $expression FROM zk_session", $expected, $name);
}

# ever_faster_than($seconds, $attempt): repeat $attempt, which returns the seconds that it took, until it
# takes less than $seconds. This shows that a timer of that length is not involved, on a busy machine too.
sub ever_faster_than
{
	my ($seconds, $attempt) = @_;
	return defined poll_until(sub { $attempt->() < $seconds });
}

# Where the contenders for a lock are: the names in it are what ls() of the coordinator gives, and
# lock_directory($lock) . "/$name" is what get(), set(), stat() and delete() take. On etcd it ends in
# a slash of its own, so that it is a prefix of no other lock's.
sub lock_directory { my ($lock) = @_; return ROOT . "/$lock" . (on_etcd() ? '/' : ''); }

# Names of all nodes in a lock's directory; dies if one is not a contender of ours, or of hold_lock(),
# since nothing else may ever lie there.
my %held;
sub contenders
{
	my ($zk, $lock) = @_;
	my @nodes = $zk->ls(lock_directory($lock));
	my $ours = $lock =~ m{/leases$} ? $permit : $contender;
	my @foreign = grep { $_ !~ $ours && !$held{$_} } @nodes;
	croak "in the directory of $lock: @foreign" if @foreign;
	return @nodes;
}

# queue($zk, $lock): the contenders in the order in which they have queued.
sub queue
{
	my ($zk, $lock) = @_;
	# etcd lists them so
	return on_etcd() ? contenders($zk, $lock) : sort { substr($a, -10) cmp substr($b, -10) } contenders($zk, $lock);
}

# in_mode($zk, $lock, $mode): those in the queue that want or hold it so: exclusive, read or write.
# ZooKeeper has a node for each mode of a holder that has two; etcd has one, which says the mode that
# keeps out less.
my %mode_in_name = (exclusive => qr/-lock-/, read => qr/-__READ__/, write => qr/-__WRIT__/);
sub in_mode
{
	my ($zk, $lock, $mode) = @_;
	return grep { $_ =~ $mode_in_name{$mode} } queue($zk, $lock) unless on_etcd();
	return grep { ($zk->get(lock_directory($lock) . "/$_") // '') =~ /"mode": ?"$mode"/ } queue($zk, $lock);
}

# hold_lock($zk, $lock, $data): queue for a lock as a client of somebody else does: Curator's mutex, or
# "etcdctl lock". Returns an object with the fields path, czxid, which is the token, session, in hex, and
# password, and the method release.
sub hold_lock
{
	my ($zk, $lock, $data) = @_;
	my $name = on_etcd() ? 'LEASE' : '_c_00000000-0000-0000-0000-000000000000-lock-';
	my $foreign = $zk->hold(lock_directory($lock) . "/$name", $data);
	$held{ $foreign->{path} =~ s{^.*/}{}r } = 1;
	return $foreign;
}

# session_of($zk, $server): the session that holds what the server holds, in hex; undef when there is none.
sub session_of
{
	my ($zk, $server) = @_;
	my ($member) = split / /, members($zk, $server);
	my $stat = defined $member ? $zk->stat(ROOT . "/.zklock/$member") : undef;
	return $stat ? $stat->{ephemeralOwner} : undef;
}

# expire_session($zk, $server): end that session, as another client can: true when there was one. On
# ZooKeeper it takes the password, which the proxy of node 1 has seen in the last handshake.
sub expire_session
{
	my ($zk, $server) = @_;
	return $zk->close_session(session_of($zk, $server) // return 0) if on_etcd();
	return $zk->close_session($zk->proxy(1, 'session') =~ /^ok (\S+) (\S+)/);
}

# heartbeats($zk, $node): how many the server's session has seen. ZooKeeper's write into the member node.
sub heartbeats
{
	my ($zk, $node) = @_;
	return sql($node, 'SELECT heartbeats FROM zk_session') if on_etcd();
	my ($member) = split / /, members($zk, $node->name);
	return $zk->stat(ROOT . "/.zklock/$member")->{version};
}

# lose($zk, $lock): delete the node of the lock's holder, so that the holder loses it. With $node, the
# holder's server, wait until that server has noticed: the lock is lost there, or gone with the
# connection that held it.
sub lose
{
	my ($zk, $lock, $node) = @_;
	my ($holder) = queue($zk, $lock);
	$zk->delete(lock_directory($lock) . "/$holder");
	return unless $node;
	poll_until(sub { sql($node, "SELECT count(*) FROM zk_locks WHERE name = '$lock' AND state = 'held'") eq '0' })
	  // croak "the loss of $lock is not noticed";
	return;
}

# wait_for_loss($node, $lock, $timeout): wait until the server knows that a lock which a backend still has
# is lost. That another server has it does not say so: until the worker hears of it, it has only lapsed.
# Returns the seconds that it took, or undef after $timeout seconds.
sub wait_for_loss
{
	my ($node, $lock, $timeout) = @_;
	return poll_until(sub { sql($node, "SELECT state FROM zk_locks WHERE name = '$lock'") eq 'lost' }, $timeout);
}

# nodes_become($zk, $lock, $n, $timeout): wait until the lock has exactly $n contenders. Returns the
# seconds that it took, or undef after $timeout seconds.
sub nodes_become
{
	my ($zk, $lock, $n, $timeout) = @_;
	return poll_until(sub { contenders($zk, $lock) == $n }, $timeout);
}

# nodes_left($zk, $timeout): how many nodes of exclusive locks there are, of all names but those that
# wait_for_lease() takes, which go a moment after it. Waits up to $timeout seconds, or not at all, for
# there to be none.
sub nodes_left
{
	my ($zk, $timeout) = @_;
	my $exclusive = on_etcd() ? qr{//[0-9a-f]{16}-[0-9a-f]+$} : qr/lock-\d{10}$/;
	my $n;
	poll_until(
		sub {
			# Many thousand nodes take longer to list than a client of the tests waits by default.
			$n = grep { $_ =~ $exclusive && $_ !~ m{/lease-of-} } $zk->lsr(ROOT, timeout => $PostgreSQL::Test::Utils::timeout_default);
			return $n == 0;
		},
		$timeout // 0);
	return $n;
}

# members($zk, $server): the member nodes of a server, or of all servers, in one string. A member node
# is named after the server and its session, so the string changes when the session does. It is '' when there is none.
sub members
{
	my ($zk, $server) = @_;
	my $of = defined $server ? qr/^\Q$server\E-/ : qr/^\w+-/;
	return join ' ', grep { $_ =~ $of } $zk->ls(ROOT . '/.zklock');
}

# sql($node, $query, $database): the answer, as safe_psql gives it. A single statement needs no psql; see ZkWire.
sub sql
{
	my ($node, $query, $database) = @_;
	$database //= 'postgres';
	return query_directly($node, $database, $query) // $node->safe_psql($database, $query);
}

# rows($node, $what): how many rows of table work there are with that what, which most tests
# write to see what was committed.
sub rows
{
	my ($node, $what) = @_;
	return sql($node, "SELECT count(*) FROM work WHERE what = '$what'");
}

# log_since($node, $offset): what the server has logged behind that position, which is taken before
# with -s $node->logfile.
sub log_since
{
	my ($node, $offset) = @_;
	return PostgreSQL::Test::Utils::slurp_file($node->logfile, $offset);
}

# Return whether, after that position in its log, the server's lease has lapsed or was too short for a commit.
sub lease_ran_short
{
	my ($node, $offset) = @_;
	return log_since($node, $offset) =~ /lease (?:lapsed|ran out|had run out)|too little to commit/ ? 1 : 0;
}

# timed_query($node, $query): the answer, with error messages and their codes, and the seconds that
# psql measured.
sub timed_query
{
	my ($node, $query) = @_;
	my ($status, $stdout, $stderr) = $node->psql('postgres', "\\set VERBOSITY verbose\n\\timing on\n$query");
	$stderr = with_lost_connection($stderr) if $status == ZkWire::PSQL_BAD_CONNECTION;
	my ($took) = $stdout =~ /^Time: ([\d.]+) ms/m;
	$stdout =~ s/^Time: .*\n?//m;
	return ("$stdout$stderr", ($took // 1e9) / 1000);
}

# waits_behind_others($observer, $session): does the statement of $session wait for another backend of
# its server? $observer is a connection to the same server.
sub waits_behind_others
{
	my ($observer, $session) = @_;
	return defined poll_until(
		sub {
			$session->answered
			  || $observer->query('SELECT cardinality(pg_blocking_pids(' . $session->backend . ')) > 0') eq 't';
		})
	  && !$session->answered;
}

# A wall clock that the test sets, for a server that is started with this environment
# (see fakeclock.c).
package ZkTest::Clock;

use strict;
use warnings;

use Carp;
use IO::File;

sub possible { return !ZkTest::instrumented(); }

sub new
{
	my ($class) = @_;
	# a directory of its own: a test beside this one has a clock too
	my $file = PostgreSQL::Test::Utils::tempdir('fakeclock') . '/offset';
	my $self = bless {
		library => ZkTest::shared_library('fakeclock'),
		file => $file,
		# written in place: it is mapped
		fh => IO::File->new($file, '>:raw') // croak("$file: $!"),
	}, $class;
	$self->set(0);
	return $self;
}

sub environment { my ($self) = @_; return (LD_PRELOAD => $self->{library}, FAKECLOCK => $self->{file}); }

sub set
{
	my ($self, $days) = @_;
	return $self->shift_by($days * 86400);
}

sub shift_by
{
	my ($self, $seconds) = @_;
	sysseek $self->{fh}, 0, 0;
	syswrite $self->{fh}, pack 'q', $seconds * 1_000_000;
	return;
}

# A connection. psql in the background, with its output in a pipe that is read when
# there is something.
package ZkTest::Session;

use strict;
use warnings;

use Carp;
use IO::Select;
use IPC::Open3;
use POSIX qw(WNOHANG);
use Time::HiRes qw(time);
use ZkWire qw(with_lost_connection);

# ZkTest::Session->new($node, %options)
#
#	database	default postgres
#	user		default the superuser
#	name		application_name (default zktest)
sub new
{
	my ($class, $node, %opt) = @_;
	local $ENV{PGAPPNAME} = $opt{name} // 'zktest';
	local $ENV{PGUSER} = $opt{user} if $opt{user};
	my $pid = open3(my $in, my $out, undef, 'psql', '-XAtqw', '-v', 'VERBOSITY=verbose',
		'-d', $node->connstr($opt{database} // 'postgres'), '-f', '-');
	my $self = bless {
		pid => $pid,
		in => $in,
		out => $out,
		select => IO::Select->new($out),
		buffer => '',
		turn => 0,
		ended => 0,
	}, $class;
	$self->{backend} = $self->query('SELECT pg_backend_pid()');
	croak "cannot connect: $self->{backend}" unless $self->{backend} =~ /^\d+$/;
	return $self;
}

sub backend { my ($self) = @_; return $self->{backend}; }

# Start a statement, or several, and come back at once.
sub send
{
	my ($self, $sql) = @_;
	my $mark = $self->{mark} = sprintf '-- end of %d --', ++$self->{turn};
	local $SIG{PIPE} = 'IGNORE';
	my $in = $self->{in};
	print $in "$sql\n;\\echo '$mark'\n";
	$in->flush;
	return;
}

# More input for a statement that reads it.
sub feed
{
	my ($self, $text) = @_;
	local $SIG{PIPE} = 'IGNORE';
	my $in = $self->{in};
	print $in $text;
	$in->flush;
	return;
}

# Wait for the answer: values and error messages as psql prints them, or undef when
# there is none within $timeout seconds. Without $timeout, a missing answer is fatal to the test.
# A connection that ended has answered, with ERROR 08006 in the last line.
sub wait
{
	my ($self, $timeout) = @_;
	return $self->wait($PostgreSQL::Test::Utils::timeout_default) // croak 'no answer' unless defined $timeout;
	my $until = time + $timeout;
	while (1)
	{
		if ($self->{buffer} =~ s/^(.*?)\Q$self->{mark}\E\n//s)
		{
			my $answer = $1;
			# a word on the way is no answer
			$answer =~ s/^.*NOTICE:  00000: .* cannot be acquired until \S+ answers\nDETAIL:.*\nLOCATION:.*\n//mg;
			chomp $answer;
			return $answer;
		}
		if ($self->{ended})
		{
			my $answer = $self->{buffer};
			$self->{buffer} = '';
			return with_lost_connection($answer);
		}
		my $left = $until - time;
		return if $left <= 0 && !$self->{select}->can_read(0);
		next unless $self->{select}->can_read($left > 0 ? $left : 0);
		my $n = sysread $self->{out}, $self->{buffer}, 65536, length $self->{buffer};
		$self->{ended} = 1 unless $n;
	}
}

sub query
{
	my ($self, $sql, $timeout) = @_;
	$self->send($sql);
	return $self->wait($timeout // $PostgreSQL::Test::Utils::timeout_default) // croak "no answer to: $sql";
}

# Has the statement answered, and with something that matches $pattern, if there is one? Does not wait.
sub answered
{
	my ($self, $pattern) = @_;
	my $answer = $self->wait(0);
	return 0 unless defined $answer;
	$self->{buffer} = "$answer\n$self->{mark}\n$self->{buffer}";
	return !$pattern || $answer =~ $pattern ? 1 : 0;
}

# The client leaves in an orderly way.
sub quit
{
	my ($self) = @_;
	my $pid = delete $self->{pid} or return;
	close $self->{in};
	waitpid $pid, 0;
	$self->{ended} = 1;
	return;
}

# The client's process dies.
sub kill_client
{
	my ($self) = @_;
	my $pid = delete $self->{pid} or return;
	kill 'KILL', $pid;
	waitpid $pid, 0;
	$self->{ended} = 1;
	return;
}

sub DESTROY
{
	my ($self) = @_;
	local ($?, $!);
	$self->kill_client;
	return;
}

1;
