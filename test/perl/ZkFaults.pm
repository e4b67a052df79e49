# ZkFaults - random faults of the coordinator, the network, the servers and their clients.
#
#	my ($zk, $conf) = start_chaos_coordinator($one_sided);
#	... start the servers with $conf ...
#	begin_faults(seed => $seed, servers => \@servers, clients => \@clients, count => \%count);
#	while (...) { ... drive the clients ...; advance_faults(); }
#	end_faults();
#
# A client is a hash with its server, its session if it is connected, and the sql that is running.
# %count gets an entry "fault: NAME" for each kind of fault that has struck.
#
# The seed fixes the sequence of faults, which the test's log lists. A fault can still find nothing to strike.
#
# Copyright (c) 2026, zklock developers

package ZkFaults;

use strict;
use warnings;

use Digest::SHA qw(sha1);
use Exporter 'import';
use POSIX qw(:sys_wait_h);
use Test::More ();
use Time::HiRes qw(time sleep);

use ZkProcess qw(write_file);
use ZkTest;

our @EXPORT = qw(start_chaos_coordinator begin_faults advance_faults end_faults in_quiet_period fault_names make_room chance pick
  generator_for);

use constant QUOTA => 24_000_000;    # of etcd's database, in bytes

my ($zk, @servers, @clients, $count, $vigil);

# Before etcd 3.6, a member can diverge if it restarts between the start of an alarm and the next write;
# 833 tests that. No node is killed while this file exists. It is a file because a child raises the alarm.
my $alarm_file;

# These two are for the clients, and use Perl's generator.
sub chance { my ($percent) = @_; return rand(100) < $percent; }
sub pick { my @choices = @_; return $choices[ int rand @choices ]; }

# Returns a generator that works like rand, and whose numbers depend only on these values.
sub generator_for
{
	my @key = @_;
	my $position = 0;
	return sub { return $_[0] * unpack('N', sha1(join ' ', @key, $position++)) / 2**32 };
}

# Each fault gets a new generator, because the count of numbers that it draws depends on the servers' state.
my ($seed, $number, $generator);

sub draw { my ($limit) = @_; return $generator->($limit); }
sub choose { my @choices = @_; return $choices[ int draw(scalar @choices) ]; }

# Returns three started nodes behind proxies, and the configuration for their servers. With
# $one_sided, an isolated ZooKeeper node answers its clients for longer than a lease.
sub start_chaos_coordinator
{
	my ($one_sided) = @_;
	$zk = coordinator(nodes => 3, tick => 500, proxy => 1, quorum_proxy => 1, zookeeper => $one_sided ? { sync_limit => 14 } : {},
		etcd => { fsync => 1, quota => QUOTA, args => [ '--bcrypt-cost', 4 ] })->start;

	# etcd starts with authentication. The servers' credentials stay valid through all faults.
	my $settings = '';
	if (on_etcd())
	{
		my $credentials = PostgreSQL::Test::Utils::tempdir() . '/credentials';
		write_file($credentials, "chaos:secret\n");
		chmod 0600, $credentials;
		$alarm_file = "$credentials.alarm" if EtcdCluster::version() =~ /^3\.[45]\./;
		$zk->add_user('chaos', 'secret', ROOT . '/');
		$zk->enable_auth('root');
		$settings = "zklock.credentials_file = '$credentials'";
	}
	return ($zk, <<"END");
$settings
zklock.session_timeout = 4s
restart_after_crash = on
log_min_messages = warning
log_statement = none
END
}

# ---------------------------------------------------------------------
# The faults: each returns how to undo it, and after how many seconds, if that matters; nothing
# when it could not strike

use constant NOTHING_TO_UNDO => sub { };

sub worker_pid
{
	my ($server) = @_;
	my ($pid) = grep { $_ } map {
		PostgreSQL::Test::Utils::slurp_file("$_/cmdline") =~ /zklock worker/ ? m{(\d+)$} : ()
	} grep { -r "$_/cmdline" } children_of($server);
	return $pid;
}

sub children_of
{
	my ($server) = @_;
	open my $fh, '<', $server->data_dir . '/postmaster.pid' or return;
	my $postmaster = <$fh>;
	chomp $postmaster;
	my @children;
	foreach my $stat (glob '/proc/[0-9]*/stat')
	{
		open my $in, '<', $stat or next;
		my $line = <$in> // next;
		push @children, $stat =~ s{/stat$}{}r if $line =~ /^\d+ \(.*\) \S (\d+)/ && $1 == $postmaster;
	}
	return @children;
}

sub some_backend
{
	my ($server) = @_;
	my @connected = grep { $_->{session} && $_->{server} == $server } @clients;
	return @connected ? choose(@connected)->{session}->backend : undef;
}

my @cures;    # [ when, how ]
my $quiet_until = 0;    # the first server's clients begin nothing until then

sub signal { my ($signal, $pid) = @_; return $pid ? kill($signal, $pid) : 0; }

# Strike once, with this signal.
sub hit { return signal(@_) ? NOTHING_TO_UNDO : (); }

# What an administrator does takes its time, or comes to nothing, and the clients do not wait for
# it. It has struck when it is done.
my %aside;    # process id => fault

sub aside
{
	my ($fault, $do) = @_;
	my $pid = fork // die "fork: $!";
	POSIX::_exit(eval { $do->(); 1 } ? 0 : 1) if $pid == 0;
	$aside{$pid} = $fault;
	return;
}

sub reap
{
	my ($flags) = @_;
	foreach my $pid (keys %aside)
	{
		next if waitpid($pid, $flags) != $pid;
		my $fault = delete $aside{$pid};
		$count->{"fault: $fault"}++ if $? == 0;
	}
	return;
}

# Nodes that run; one whose disk stands still is left alone.
my %still;
sub running { return grep { $zk->pid($_) && !$still{$_} } $zk->all; }

my %faults = (
	'node killed' => sub {
		my $n = choose(running()) // return;
		return if grep { !$zk->pid($_) } $zk->all;
		return if $alarm_file && -e $alarm_file;
		$zk->kill_node($n);
		return sub { $zk->start_node($n, wait => 0) };
	},
	'node frozen' => sub {
		my $n = choose(running()) // return;
		$zk->freeze_node($n);
		# it may have been killed meanwhile
		return sub { $zk->thaw_node($n) if $zk->pid($n) };
	},
	'node isolated' => sub {
		my $n = choose($zk->all);
		$zk->isolate($n);
		return sub { $zk->rejoin($n) };
	},
	'client link frozen' => sub {
		my $n = draw(100) < 60 ? undef : choose($zk->all);
		$zk->proxy($n, 'freeze');
		return sub { $zk->proxy($n, 'pass') };
	},
	# all of them, for longer than a lease: what everything here is about
	'long silence' => sub {
		$zk->proxy(undef, 'freeze');
		return (sub { $zk->proxy(undef, 'pass') }, 3 + draw(6));
	},
	# The follower that answers and knows nothing, and no other in reach. What it cannot
	# answer, a write, would give it away; so there is a vigil: the first server's clients
	# end what they were at, take locks, and hold them in silence until it is over.
	'node isolated with its clients' => sub {
		my ($n) = $zk->followers;
		return unless $n;
		my @others = grep { $_ != $n } $zk->all;
		shut_out($zk, @others);
		$quiet_until = time + 17;
		push @cures, [ time + 6, sub { $vigil->($_) foreach grep { $_->{server} == $servers[0] } @clients } ];
		push @cures, [ time + 7, sub { $zk->isolate($n) } ];
		return (sub { $zk->rejoin($n); $zk->proxy($_, 'accept') foreach @others }, 16, 17);
	},
	'client link cut' => sub { $zk->proxy(choose($zk->all), 'cut'); return NOTHING_TO_UNDO },
	'client link refused' => sub {
		my $n = draw(100) < 60 ? undef : choose($zk->all);
		shut_out($zk, $n);
		return sub { $zk->proxy($n, 'accept') };
	},
	'reply lost' => sub { $zk->proxy($_, 'lose_reply') foreach $zk->all; return sub { $zk->proxy(undef, 'pass') } },
	'request lost' => sub { $zk->proxy($_, 'lose_request') foreach $zk->all; return sub { $zk->proxy(undef, 'pass') } },
	'answers dropped' => sub {
		my $n = choose($zk->all);
		$zk->proxy($n, 'drop_replies');
		return sub { $zk->proxy($n, 'pass') };
	},
	'worker stopped' => sub {
		my $pid = worker_pid(choose(@servers)) or return;
		signal('STOP', $pid);
		return sub { signal('CONT', $pid) };
	},
	'worker terminated' => sub { return hit('TERM', worker_pid(choose(@servers))) },
	'backend cancelled' => sub { return hit('INT', some_backend(choose(@servers))) },
	'backend terminated' => sub { return hit('TERM', some_backend(choose(@servers))) },
	'backend stopped' => sub {
		my $pid = some_backend(choose(@servers)) or return;
		signal('STOP', $pid);
		return sub { signal('CONT', $pid) };
	},
	'client killed' => sub {
		my $client = choose(grep { $_->{session} } @clients) or return;
		$client->{session}->kill_client;
		$client->{session} = $client->{sql} = undef;
		$client->{todo} = [];
		return NOTHING_TO_UNDO;
	},
	'server crashed' => sub { return hit('KILL', draw(100) < 50 ? some_backend($servers[0]) : worker_pid($servers[0])) },
);

# A leader whose disk stands still for longer than a lease wakes up with leases in hand that are over by
# its clock only, and with requests that nobody waits for any more.
$faults{'disk of a node frozen'} = sub {
	return if %still;
	my $leader = $zk->leader // 0;
	my $n = choose(grep { $zk->pid($_) } draw(100) < 70 ? $leader : $zk->up) // return;
	eval { $zk->freeze_disk($n); 1 } or return;
	$still{$n} = 1;
	return (sub { $zk->thaw_disk($n); delete $still{$n} }, choose(2, 7, 7) + draw(3));
} if on_etcd() && !EtcdCluster::cannot_freeze_disk();

# With TLS and Kerberos; see ZkSecureEnsemble.
$faults{'KDC frozen'} = sub {
	$zk->security->freeze_kdc;
	return sub { $zk->security->thaw_kdc };
} if !on_etcd() && $ENV{ZKLOCK_SECURE};

# Write until etcd raises NOSPACE, keep the alarm for a while, then recover as doc/etcd.md says. The last
# writes are small, so that a write of zklock's can be the one that crosses the quota.
sub exhaust_quota
{
	my ($seconds) = @_;

	# A node that was killed earlier must be back first.
	foreach my $n ($alarm_file ? $zk->all : ())
	{
		poll_until(sub { $zk->status($n) }) // die "node $n does not answer";
	}
	my $full = poll_until(
		sub {
			# any member may be frozen or cut off
			my $n = choose($zk->all);
			my $used = ($zk->status($n) // return 0)->{dbSize};
			my $value = EtcdCli::b64('x' x ($used < QUOTA * 0.9 ? 1_000_000 : 50_000));
			return ($zk->v3('kv/put', { key => EtcdCli::b64('/ballast'), value => $value }, node => $n, timeout => 1)->{error} // '') =~ /space exceeded/;
		},
		40);
	sleep $seconds;
	make_room();
	die 'the quota was not reached' unless defined $full;
	return;
}

# Other faults interrupt the recovery, and a member that misses it raises the alarm again.
sub make_room
{
	my $is_large = sub { return (($zk->status($_[0]) // {})->{dbSize} // QUOTA) > QUOTA / 2 };
	poll_until(
		sub {
			sleep 0.2;
			$zk->v3('kv/deleterange', { key => EtcdCli::b64('/ballast') }, timeout => 3);
			my $revision = eval { $zk->revision } // return 0;
			$zk->v3('kv/compaction', { revision => $revision, physical => JSON::PP::true }, timeout => 3);
			$zk->v3('maintenance/defragment', {}, node => $_, timeout => 3) foreach grep { $is_large->($_) } $zk->all;
			return eval {
				$zk->disarm;
				$zk->put('/disarmed', 1);
				!(grep { $is_large->($_) } $zk->all) && !$zk->alarms;
			};
		}) // die 'the database stays full';

	# etcd saves its database every 100 ms.
	sleep 0.5;
	unlink $alarm_file if $alarm_file;
	return;
}

%faults = (
	%faults,
	'database full' => sub {
		return if grep { $_ eq $_[0] } values %aside;
		my $seconds = draw(choose(1, 6));
		write_file($alarm_file, '') if $alarm_file;
		return aside($_[0], sub { exhaust_quota($seconds) });
	},
	'authentication disabled' => sub { return aside($_[0], sub { $zk->v3_ok('auth/disable', {}) }) },
	'authentication enabled' => sub { return aside($_[0], sub { $zk->v3_ok('auth/enable', {}) }) },
	# Setting the same password again invalidates the user's tokens.
	'tokens revoked' => sub { return aside($_[0], sub { $zk->v3_ok('auth/user/changepw', { name => 'chaos', password => 'secret' }) }) },
	'leader moved' => sub { return aside($_[0], sub { $zk->move_leader(choose($zk->followers)) }) },
	'database defragmented' => sub { return aside($_[0], sub { $zk->defrag(choose($zk->up)) }) },
	'history compacted' => sub { return aside($_[0], sub { $zk->compact }) },
) if on_etcd();

# Often what is frequent in life, seldom what takes everything with it. As cards: none is long in coming.
my @menu = map { my $f = $_; ($f) x ($f eq 'server crashed' ? 1 : $f eq 'database full' ? 2 : $f =~ /node|database|history/ ? 3 : 4) } sort keys %faults;
my @cards;
my $next_fault;

# ---------------------------------------------------------------------

sub fault_names { my @names = sort keys %faults; return @names; }

# Is a fault under way during which the clients of the first server should start nothing?
sub in_quiet_period { return time <= $quiet_until; }

# The optional callback "vigil" makes a client hold a lock in silence.
sub begin_faults
{
	my (%opt) = @_;
	@servers = @{ $opt{servers} };
	@clients = @{ $opt{clients} };
	$count = $opt{count};
	$seed = $opt{seed} // die 'the faults need a seed';
	$vigil = $opt{vigil} // sub { };
	$next_fault = time + 2;
	return;
}

# Ends the faults whose time is over, and starts the next one when it is due.
sub advance_faults
{
	foreach my $cure (splice @cures)
	{
		if (time >= $cure->[0]) { $cure->[1]->() }
		else { push @cures, $cure }
	}
	reap(WNOHANG);
	if (time >= $next_fault)
	{
		$generator = generator_for($seed, ++$number);
		@cards = @menu unless @cards;
		my $fault = splice @cards, int draw(scalar @cards), 1;
		my $usual_seconds = draw(choose(0.5, 3, 9));
		my $usual_calm = draw(100) < 10 ? 6 : draw(1.5);
		Test::More::note("fault $number: $fault");
		my ($cure, $seconds, $calm) = $faults{$fault}->($fault);
		$count->{"fault: $fault"}++ if $cure;
		push @cures, [ time + ($seconds // $usual_seconds), $cure ] if $cure;
		# calm between the storms, or nothing would ever be granted
		$next_fault = time + ($calm // $usual_calm);
	}
	return;
}

sub end_faults
{
	$_->[1]->() foreach @cures;
	reap(0);
	$zk->proxy(undef, 'pass');
	$zk->proxy(undef, 'accept');
	return;
}

1;
