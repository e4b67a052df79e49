# EtcdCluster - real etcd members for the tests, and the faults they have.
#
#	my $etcd = EtcdCluster->new(nodes => 3, proxy => 1);
#	$etcd->start;
#	... $etcd->hosts ...		etcd://127.0.0.1:...,...
#	$etcd->kill_node($etcd->leader);
#	$etcd->wait_for_quorum;
#
# Most methods, and the rules that hold for them, are in ZkCluster; looks and changes in
# EtcdCli. A node is a member of the cluster, with the name mN.
#
# Copyright (c) 2026, zklock developers

package EtcdCluster;

use strict;
use warnings;

use Carp;
use File::Path qw(make_path remove_tree);
use HTTP::Tiny ();
use List::Util qw(max sum0);
use POSIX ();
use Time::HiRes ();
use ZkProcess;

use parent qw(ZkCluster EtcdCli);

# Another version than the machine's: the directory with its programs.
$ENV{PATH} = "$ENV{ZKLOCK_ETCD_BIN}:$ENV{PATH}" if $ENV{ZKLOCK_ETCD_BIN};

=pod

=over

=item EtcdCluster::missing()

Why there can be no cluster here; undef when there can.

=item EtcdCluster::version()

Of etcd: 3.4.23. Empty if there is no etcd. Dies if there is one that cannot start.

=item EtcdCluster->new(%options)

The options of ZkCluster, and

	heartbeat, election	in milliseconds (default: etcd's, 100 and 1000)
	quota		bytes of the database (default: etcd's)
	args		further flags of etcd: [ ... ]
	args_of		likewise, of one node: { 3 => [ ... ] }
	tls			1: clients use TLS (etcds://); 'client': and must show a certificate. The files are
				those of tls_file()

=cut

sub missing { return version() ? undef : 'etcd is not installed (etcd-server)'; }

my $version;

sub version
{
	return $version if defined $version;
	my ($program) = $ENV{ZKLOCK_ETCD_BIN} ? "$ENV{ZKLOCK_ETCD_BIN}/etcd" : grep { -e } map { "$_/etcd" } split /:/, $ENV{PATH};
	return $version = '' if !$program;
	my $output = `"$program" --version 2>&1` // '';
	($version) = $output =~ /^etcd Version: (\S+)/m or die "$program does not start: $output\n";
	return $version;
}

sub product { return 'etcd'; }

sub _defaults
{
	return (
		name => 'etcd',
		heartbeat => 100,
		election => 1000,
		quota => 0,
		args => [],
		args_of => {},
		tls => 0);
}

# Tests ask past TLS: a member listens on a port without it too.
sub _node_ports { return qw(client front peer peer_front plain); }
sub _link_ports { return; }

sub url
{
	my ($self, $node) = @_;
	return 'http://127.0.0.1:' . $self->{port}{$node}{ $self->{tls} ? 'plain' : 'client' };
}

sub _addresses
{
	my ($self, @ports) = @_;
	return ($self->{tls} ? 'etcds' : 'etcd') . '://' . $self->SUPER::_addresses(@ports);
}

# Where the others find a member.
sub _peer_url
{
	my ($self, $node) = @_;
	return 'http://127.0.0.1:' . $self->{port}{$node}{ $self->{quorum_proxy} ? 'peer_front' : 'peer' };
}

sub _members { my ($self, @nodes) = @_; return join ',', map { "m$_=" . $self->_peer_url($_) } @nodes; }

sub _configure
{
	my ($self, $node) = @_;
	make_path("$self->{dir}/$node");
	$self->_make_certificates if $self->{tls} && !-d "$self->{dir}/tls";
	return;
}

sub _command
{
	my ($self, $node) = @_;
	my $port = $self->{port}{$node};
	my $client = ($self->{tls} ? 'https' : 'http') . "://127.0.0.1:$port->{client}";
	my @command = ('etcd',
		'--name' => "m$node",
		'--data-dir' => "$self->{dir}/$node/data",
		'--listen-client-urls' => join(',', $client, $self->{tls} ? $self->url($node) : ()),
		'--advertise-client-urls' => $client,
		'--listen-peer-urls' => "http://127.0.0.1:$port->{peer}",
		'--initial-advertise-peer-urls' => $self->_peer_url($node),
		'--initial-cluster' => $self->_members($self->{joins}{$node} ? @{ $self->{joins}{$node} } : $self->all),
		'--initial-cluster-state' => $self->{joins}{$node} ? 'existing' : 'new',
		'--initial-cluster-token' => "$self->{name}-$self->{owner}",
		'--heartbeat-interval' => $self->{heartbeat},
		'--election-timeout' => $self->{election},
		'--logger' => 'zap',
		'--log-outputs' => 'stderr');
	push @command, '--quota-backend-bytes' => $self->{quota} if $self->{quota};
	# Data in the page cache outlives a killed process, if not a machine.
	push @command, '--unsafe-no-fsync' if $self->_skips_fsync;
	push @command, '--cert-file' => $self->tls_file('server.crt'), '--key-file' => $self->tls_file('server.key')
	  if $self->{tls};
	push @command, '--client-cert-auth', '--trusted-ca-file' => $self->tls_file('ca.crt') if $self->{tls} eq 'client';
	# etcd's settings in the environment of whoever runs the tests are not the members'.
	return ('env', map({ "-u$_" } grep { /^ETCD/ } keys %ENV), 'GOMAXPROCS=' . ($ENV{GOMAXPROCS} // 2), @command, @{ $self->{args} },
		@{ $self->{args_of}{$node} // [] });
}

sub _skips_fsync { my ($self) = @_; return !$self->{fsync} && version() !~ /^3\.[0-4]\./; }

# A member without its data is another member: the others must be told, unless there are none.
sub start_node
{
	my ($self, $node, %opt) = @_;
	$self->_join($node)
	  if $self->{nodes} > 1 && $self->{known}{$node} && !-d "$self->{dir}/$node/data";
	$self->{known}{$node} = 1;
	return $self->SUPER::start_node($node, %opt);
}

sub _join
{
	my ($self, $node) = @_;
	my ($old) = grep { ($_->{name} // '') eq "m$node" } $self->member_list;
	# both are refused until the others have seen that all of them are there
	poll(sub { !$old || !defined $self->v3('cluster/member/remove', { ID => $old->{ID} })->{error} })
	  or croak "m$node is not removed";
	poll(sub { !defined $self->v3('cluster/member/add', { peerURLs => [ $self->_peer_url($node) ] })->{error} })
	  or croak "m$node is not taken as a member";
	$self->{joins}{$node} = [ $self->all ];
	return;
}

sub empty_node
{
	my ($self, $node) = @_;
	croak "node $node is running" if $self->{pid}{$node};
	remove_tree("$self->{dir}/$node/data");
	# Nobody knows anything any more: what begins is another cluster.
	delete @$self{qw(known joins)} unless grep { -d "$self->{dir}/$_/data" } $self->all;
	return;
}

=item $etcd->replace_node($n)

Another machine in place of member $n, which was killed: other ports, no data.

=cut

sub replace_node
{
	my ($self, $node) = @_;
	$self->empty_node($node);
	$self->_move_node($node);
	return $self->start_node($node, wait => 0);
}

# etcd refuses to change its members until all have been connected for some seconds.
sub add_nonvoter
{
	my ($self) = @_;
	my $learner = { peerURLs => [ $self->_peer_url(ZkCluster::NONVOTER) ], isLearner => JSON::PP::true };
	poll(sub { $self->{learner} = $self->v3('cluster/member/add', $learner)->{member} }) or croak 'the learner is not added';
	$self->{joins}{ +ZkCluster::NONVOTER } = [ $self->all, ZkCluster::NONVOTER ];
	delete $self->{known}{ +ZkCluster::NONVOTER };
	return $self->SUPER::add_nonvoter;
}

sub remove_nonvoter
{
	my ($self) = @_;
	$self->SUPER::remove_nonvoter;
	poll(sub { !defined $self->v3('cluster/member/remove', { ID => $self->{learner}{ID} })->{error} })
	  or croak 'the learner is not removed';
	return;
}

# ---------------------------------------------------------------------
# What members say

=item $etcd->status($n)

The member's answer to Maintenance.Status, or undef: version, dbSize, leader, raftTerm, ...

=item $etcd->member_list

=item $etcd->usage

Two running totals: the requests that have failed with a code that etcd's own alerts count, and the
entries of the log. Changes of the members are not among those requests. A member forgets its failures
when it ends, so call this method before that too.

=cut

sub status
{
	my ($self, $node) = @_;
	my $answer = $self->_post($node, 'maintenance/status', {}, 1);
	return defined $answer->{error} ? undef : $answer;
}

sub member_list { my ($self) = @_; return @{ $self->v3_ok('cluster/member/list', {})->{members} // [] }; }

sub usage
{
	my ($self) = @_;
	my $alerting = qr/Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded/;
	foreach my $node (grep { $self->{state}{$_} eq 'running' } keys %{ $self->{state} })
	{
		my $response = HTTP::Tiny->new->get($self->url($node) . '/metrics');
		croak "node $node has no metrics: $response->{content}" unless $response->{success};
		$self->{failures}{ $self->pid($node) } =
		  sum0($response->{content} =~ /^grpc_server_handled_total\{grpc_code="$alerting",grpc_method="(?!Member).*\} (\S+)$/mg);
	}
	return (sum0(values %{ $self->{failures} }), max(map { ($self->status($_) // {})->{raftIndex} // 0 } $self->up));
}

sub mode
{
	my ($self, $node) = @_;
	my $status = $self->status($node) // return;
	return unless $status->{leader};
	return 'follower' if $status->{leader} ne $status->{header}{member_id};
	return $self->{nodes} == 1 ? 'standalone' : 'leader';
}

# A member says who leads before it can answer.
sub wait_for_quorum
{
	my ($self, $timeout) = @_;
	$self->SUPER::wait_for_quorum($timeout);
	$self->_wait_for(
		sub {
			return !grep {
				defined $self->v3('kv/range', { key => EtcdCli::b64('/') }, node => $_, timeout => 2)->{error}
			} $self->up;
		},
		$timeout,
		'no quorum');
	return;
}

# ---------------------------------------------------------------------
# What an administrator does

=item $etcd->move_leader($n)

=item $etcd->compact($revision), $etcd->defrag($n), $etcd->alarms, $etcd->disarm

compact: to the newest revision, unless one is given.

=item $etcd->freeze_disk($n), $etcd->thaw_disk($n), EtcdCluster::cannot_freeze_disk()

Whatever the member wants to have on disk waits, and all else goes on: a leader loses its office, and
does not know it. Needs strace; cannot_freeze_disk() is why not, or undef.

=item $etcd->enable_auth($root_password), $etcd->disable_auth, $etcd->add_user($name, $password, $prefix)

The methods here go on as root. The user may read and write what begins with $prefix, or
nothing when there is none.

=item $etcd->metric($node, $start), $etcd->wait_for_watches($node, $count)

metric returns the value of the first metric whose line starts so, or 0. wait_for_watches waits until
the member has that many watches, and has sent them all past events.

=item $etcd->save($file), $etcd->restore($file, @flags)

A snapshot of the cluster, and a cluster made from it: all members are killed, and start with those
data. @flags are more flags of "etcdctl snapshot restore". For restore, $file can also be a reference to
a list with one snapshot for each member.

=cut

sub move_leader
{
	my ($self, $node) = @_;
	my $leader = $self->leader // croak 'there is no leader';
	return if $leader == $node;
	my $id = ($self->status($node) // croak "node $node does not answer")->{header}{member_id};
	$self->v3_ok('maintenance/transfer-leadership', { targetID => $id }, node => $leader);
	poll(sub { ($self->leader // 0) == $node }) or croak "node $node does not lead";
	return;
}

sub compact
{
	my ($self, $revision) = @_;
	$self->v3_ok('kv/compaction', { revision => $revision // $self->revision, physical => JSON::PP::true });
	return;
}

sub metric
{
	my ($self, $node, $start) = @_;
	return HTTP::Tiny->new->get($self->url($node) . '/metrics')->{content} =~ /^\Q$start\E\S* (\S+)$/m ? $1 : 0;
}

sub wait_for_watches
{
	my ($self, $node, $count) = @_;
	my $watches = sub { return $self->metric($node, "etcd_debugging_mvcc_$_[0]_total") };
	poll(sub { $watches->('watcher') == $count }) or croak "node $node has " . $watches->('watcher') . " watches instead of $count";
	return if $count == 0;
	# etcd serves past events every 100 ms. Its count of the watches that lag can stay too high after a disconnection.
	poll(sub { $watches->('slow_watcher') == 0 }, 2);
	Time::HiRes::sleep(0.3);
	return;
}

sub defrag { my ($self, $node) = @_; $self->v3_ok('maintenance/defragment', {}, node => $node, timeout => 30); return; }

sub cannot_freeze_disk { return (grep { -x "$_/strace" } split /:/, $ENV{PATH}) ? undef : 'there is no strace'; }

sub freeze_disk
{
	my ($self, $node) = @_;
	my $pid = $self->{pid}{$node} or croak "node $node is not running";
	croak "the disk of node $node is frozen" if $self->{disk}{$node};
	croak 'option fsync is needed' if $self->_skips_fsync;
	my $strace = fork // croak "fork: $!";
	if ($strace == 0)
	{
		open STDOUT, '>', '/dev/null';
		open STDERR, '>&', \*STDOUT;
		# ten minutes; it ends with the member
		my $syncs = 'fdatasync,fsync';
		exec qw(strace -f -qq -o /dev/null), '-e', "trace=$syncs", '-e', "inject=$syncs:delay_enter=600000000", '-p', $pid
		  or POSIX::_exit(127);
	}
	$self->{disk}{$node} = $strace;
	poll(sub { !grep { ZkProcess::read_file("$_/status") !~ /^TracerPid:\t$strace$/m } glob "/proc/$pid/task/*" })
	  or croak "strace does not trace node $node";
	return;
}

sub thaw_disk
{
	my ($self, $node) = @_;
	my $strace = delete $self->{disk}{$node} or return;
	kill 'KILL', $strace;
	waitpid $strace, 0;
	return;
}

sub alarms
{
	my ($self) = @_;
	return map { $_->{alarm} } @{ $self->v3_ok('maintenance/alarm', { action => 'GET' })->{alarms} // [] };
}

sub disarm
{
	my ($self) = @_;
	foreach my $alarm (@{ $self->v3_ok('maintenance/alarm', { action => 'GET' })->{alarms} // [] })
	{
		$self->v3_ok('maintenance/alarm', { action => 'DEACTIVATE', memberID => $alarm->{memberID}, alarm => $alarm->{alarm} });
	}
	return;
}

sub enable_auth
{
	my ($self, $password) = @_;
	$self->v3_ok('auth/user/add', { name => 'root', password => $password });
	$self->v3_ok('auth/role/add', { name => 'root' });
	$self->v3_ok('auth/user/grant', { user => 'root', role => 'root' });
	$self->v3_ok('auth/enable', {});
	$self->{root_password} = $password;
	$self->authenticate;
	return;
}

# If the login fails, as it does while authentication is disabled, later calls go without a token.
sub authenticate
{
	my ($self, %opt) = @_;
	delete $self->{token};
	$self->{token} = $self->v3('auth/authenticate', { name => 'root', password => $self->{root_password} }, %opt)->{token};
	return;
}

sub disable_auth { my ($self) = @_; $self->v3_ok('auth/disable', {}); delete @$self{qw(token root_password)}; return; }

sub add_user
{
	my ($self, $name, $password, $prefix) = @_;
	$self->v3_ok('auth/user/add', { name => $name, password => $password });
	return unless defined $prefix;
	(my $end = $prefix) =~ s/(.)$/chr(1 + ord $1)/se;
	$self->v3_ok('auth/role/add', { name => $name });
	$self->v3_ok('auth/role/grant', { name => $name, perm =>
		{ permType => 'READWRITE', key => EtcdCli::b64($prefix), range_end => EtcdCli::b64($end) } });
	$self->v3_ok('auth/user/grant', { user => $name, role => $name });
	return;
}

sub _run
{
	my ($self, @command) = @_;
	my $log = "$self->{dir}/etcdctl.log";
	my $pid = fork // croak "fork: $!";
	if ($pid == 0)
	{
		$ENV{ETCDCTL_API} = 3;
		open STDOUT, '>>', $log;
		open STDERR, '>&', \*STDOUT;
		exec @command or POSIX::_exit(127);
	}
	waitpid $pid, 0;
	croak "@command failed: " . (read_file($log) // '') if $?;
	return;
}

=item $etcd->etcdctl(@command)

The output of etcd's own shell.

=cut

sub etcdctl
{
	my ($self, @command) = @_;
	local $ENV{ETCDCTL_API} = 3;
	my @user = $self->{root_password} ? ('--user', "root:$self->{root_password}") : ();
	open my $out, '-|', 'etcdctl', '--endpoints', join(',', map { $self->url($_) } $self->up), @user, @command
	  or croak "etcdctl: $!";
	my $output = do { local $/; <$out> } // '';
	close $out;
	return $output;
}

sub save
{
	my ($self, $file) = @_;
	my ($node) = $self->up;
	my @user = $self->{root_password} ? ('--user', "root:$self->{root_password}") : ();
	return $self->_run('etcdctl', '--endpoints', $self->url($node), @user, 'snapshot', 'save', $file);
}

sub restore
{
	my ($self, $file, @flags) = @_;
	$self->kill_all;
	# A member would wait for the log index in the old token.
	delete $self->{token};
	foreach my $node ($self->all)
	{
		remove_tree("$self->{dir}/$node/data");
		# etcdctl restores up to 3.5, etcdutl from there on
		$self->_run(version() =~ /^3\.[0-5]\./ ? 'etcdctl' : 'etcdutl', 'snapshot', 'restore',
			ref $file ? $file->[ $node - 1 ] : $file, '--name', "m$node",
			'--data-dir', "$self->{dir}/$node/data", '--initial-cluster', $self->_members($self->all),
			'--initial-cluster-token', "$self->{name}-$self->{owner}",
			'--initial-advertise-peer-urls', $self->_peer_url($node), @flags);
	}
	return $self->start_all;
}

# ---------------------------------------------------------------------
# TLS

=item $etcd->tls_file($name)

Path of ca.crt, server.crt, server.key, client.crt, client.key (for the user "client"), and of
other.crt and other.key, which another authority has signed.

=back

=cut

sub tls_file { my ($self, $name) = @_; return "$self->{dir}/tls/$name"; }

sub _make_certificates
{
	my ($self) = @_;
	my $dir = "$self->{dir}/tls";
	make_path($dir);
	my @key = qw(-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes);
	foreach my $ca (qw(ca otherca))
	{
		$self->_run('openssl', 'req', '-x509', @key, '-days', 2, '-subj', "/CN=$ca", '-keyout', "$dir/$ca.key", '-out', "$dir/$ca.crt");
	}
	write_file("$dir/extensions", "subjectAltName=IP:127.0.0.1,DNS:localhost\nextendedKeyUsage=serverAuth,clientAuth\n");
	foreach my $one ([ 'server', 'ca' ], [ 'client', 'ca' ], [ 'other', 'otherca' ])
	{
		my ($name, $ca) = @$one;
		$self->_run('openssl', 'req', @key, '-subj', "/CN=$name", '-keyout', "$dir/$name.key", '-out', "$dir/$name.csr");
		$self->_run('openssl', 'x509', '-req', '-in', "$dir/$name.csr", '-CA', "$dir/$ca.crt", '-CAkey', "$dir/$ca.key",
			'-CAcreateserial', '-days', 2, '-extfile', "$dir/extensions", '-out', "$dir/$name.crt");
	}
	chmod 0600, glob "$dir/*.key";
	return;
}

# ---------------------------------------------------------------------
# The network

sub _links { return 'peer'; }

# A member has one address for all others, so the proxy has to find out who dialed.
sub _link_routes
{
	my ($self) = @_;
	return map { "peer$_=127.0.0.1:$self->{port}{$_}{peer_front}=127.0.0.1:$self->{port}{$_}{peer}=from/$self->{dir}" } $self->all;
}

sub _client_protocol { my ($self) = @_; return $self->{tls} ? '=raw' : '=h2'; }

1;
