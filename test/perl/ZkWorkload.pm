# ZkWorkload - the clients of an ordinary day on two servers, and a count of what they see.
#
#	my $workload = ZkWorkload->start(servers => [ $node_a, $node_b ], ledger => $ledger);
#	... an operation on the coordinator ...
#	my $result = $workload->finish;
#
# Each server holds one lock in a transaction from start to finish, waits for that of the other server,
# and has one zklock-run command running. Unless the workload is idle, each server also repeats these:
#
# - a transaction under a lock that both servers want, and one under a lock that is free;
# - a try for a free lock;
# - a call of each job: one with a target, one without, and one of zklock-run.
#
# Each client is a process, so the caller may block. Clients append events to one file, and finish()
# judges them. All jobs write to the table "entry (job, tick)" of the ledger; see ZkJobs.
#
# Copyright (c) 2026, zklock developers

package ZkWorkload;

use strict;
use warnings;

use Carp;
use IPC::Run ();
use JSON::PP qw(decode_json encode_json);
use List::Util qw(any max);
use POSIX ();
use PostgreSQL::Test::Utils qw(append_to_file);
use Time::HiRes qw(sleep time);
use ZkJobs qw(stopped_call);
use ZkProcess qw(poll read_file write_file);
use ZkRun;
use ZkTest;

# The seconds between the ticks of each job. A tick of zklock-run includes the grace period.
my %period = (local => 4, target => 4, shell => 10);

# This WARNING is judged like the error that it reports.
my $stopped_call = stopped_call();

my $workloads = 0;

# start(servers => [...], ledger => $node, idle => 0 or 1): returns when the long holders have their locks.
sub start
{
	my ($class, %options) = @_;
	my $self = bless {
		%options,
		prefix => 'day' . ++$workloads,
		directory => PostgreSQL::Test::Utils::tempdir('workload'),
		first => int time,
		outages => [],
		gated => [],
		gated_callers => [],
	}, $class;
	my @servers = @{ $self->{servers} };
	$self->{log_start}{ $_->name } = -s $_->logfile foreach @servers;

	foreach my $server (@servers)
	{
		my $name = $server->name;
		$self->_spawn($server, 1, sub { $self->_transaction($server, "long/$name", 'Inf') });
		$self->{run}{$name} = ZkRun->start($server, qw(-q -g 5s), "$self->{prefix}/run/$name", '--',
			$^X, '-e', 'select undef, undef, undef, 0.2 until -e $ARGV[0]', "$self->{directory}/stop");
	}
	$self->_await($_, "SELECT count(*) = 2 FROM zk_locks WHERE state = 'held' AND name LIKE '$self->{prefix}/%'") foreach @servers;
	$self->{jobs} = [ $self->{idle} ? () : sort keys %period ];
	$self->_schedule($_, $period{$_}) foreach @{ $self->{jobs} };

	foreach my $server (@servers)
	{
		my ($other) = map { $_->name } grep { $_ != $server } @servers;
		$self->_spawn($server, 1, sub { $self->_transaction($server, "long/$other", 0) });
		next if $self->{idle};
		$self->_spawn($server, 0.3, sub { $self->_transaction($server, 'shared', 0.7) });
		$self->_spawn($server, 1, sub { $self->_transaction($server, 'free/' . $server->name, 0) });
		$self->_spawn($server, 0.7, sub { $self->try_lock($server, 'often') });
		foreach my $job (@{ $self->{jobs} })
		{
			$self->_spawn($server, $period{$job} / 2, sub { $self->_call_job($server, $job, 'pg_sleep(0.5)') });
		}
	}
	return $self;
}

# Try a lock that is free. A client must not share $name with another one.
sub try_lock
{
	my ($self, $server, $name) = @_;
	my $lock = join '/', $self->{prefix}, 'try', $name // 'once', $server->name;
	$self->_call($server, 'try', "SELECT coalesce(zk_xact_lock_try_acquire('$lock')::text, 'ERROR:  a free lock is refused')");
	return;
}

# Run $operation while the server runs one tick of each of these kinds of jobs: local, target or shell.
# Their commands end right after it. The calls are repeated, so a tick that was not recorded runs again.
sub during_ticks
{
	my ($self, $server, $kinds, $operation) = @_;
	my $gate = $self->_session($server);
	$gate->query('SELECT pg_advisory_lock(1)');
	foreach my $kind (@$kinds)
	{
		my $job = "$kind-" . @{ $self->{gated} };
		my $call = sub { return $self->_call_job($server, $job, 'pg_advisory_xact_lock_shared(1)') };
		push @{ $self->{gated} }, $job;
		$self->_schedule($job, 86400);
		my $until_success = sub { poll(sub { $call->() or sleep(1) && 0 }) or croak "job $job keeps failing" };
		push @{ $self->{gated_callers} }, $self->_fork($server, sub { $until_success->() foreach 1, 2 });
	}
	my $blocked = 'SELECT count(*) FROM pg_stat_activity WHERE ' . $gate->backend . ' = ANY (pg_blocking_pids(pid))';
	$self->_await($server, "SELECT ($blocked) = " . @$kinds);
	$operation->();
	$gate->query('SELECT pg_advisory_unlock(1)');
	return;
}

# Declare that the coordinator did not answer the server between two times. A try or a call of a job
# that overlaps such an outage may fail with ZK003, and zklock-run --job with 69. Nothing else may fail.
sub outage
{
	my ($self, $server, $from, $to) = @_;
	push @{ $self->{outages} }, { server => $server->name, from => $from, to => $to };
	return;
}

# Let the jobs catch up, end the clients, and return a hash of:
#
#	unsafe			overlapping holders, and repeated ticks of a job with a target
#	aborts			transactions and commands that have lost their lock
#	errors			other errors, except those of the next line
#	tries, calls	the tries and the calls of jobs that have failed as outage() permits
#	repeated, missed	ticks
#	warnings		in the servers' logs, except those that count as a call's error
#	wait			the longest time, in seconds, that a request waited for a lock that nobody held
#	faults			a line for each event in these counts, except in tries and calls
sub finish
{
	my ($self) = @_;
	my $end = time;
	my %due = map { ($_ => 1) } @{ $self->{gated} };
	$due{$_} = 1 + int(($end - $self->{first}) / $period{$_}) foreach @{ $self->{jobs} };

	waitpid $_, 0 foreach @{ $self->{gated_callers} };
	poll(sub { sleep 0.3; return !any { $self->_count_ticks($_, $due{$_})->{missed} } keys %due });
	write_file("$self->{directory}/stop", '');
	foreach my $server (@{ $self->{servers} })
	{
		my $run = $self->{run}{ $server->name };
		$self->_record_exit($server, 'command', $self->{first}, $run->status, $run->stderr);
	}
	waitpid $_, 0 foreach @{ $self->{clients} };

	$self->{result} = { faults => [], map { ($_ => 0) } qw(unsafe aborts errors tries calls repeated missed warnings wait) };
	my @events = map { decode_json($_) } split /\n/, read_file("$self->{directory}/events");
	$self->_judge_error($_) foreach grep { $_->{error} } @events;
	$self->_judge_grants(grep { $_->{token} } @events);
	foreach my $job (sort keys %due)
	{
		my $count = $self->_count_ticks($job, $due{$job});
		$self->_fault(missed => "job $job") foreach 1 .. $count->{missed};
		$self->_fault($job =~ /^target/ ? 'unsafe' : 'repeated', "job $job ran a tick again") foreach 1 .. $count->{repeated};
	}
	my %is_judged = map { ($_->{error} => 1) } grep { $_->{error} } @events;
	foreach my $server (@{ $self->{servers} })
	{
		my @warnings = log_since($server, $self->{log_start}{ $server->name }) =~ /WARNING:  (.*)/g;
		$self->_fault(warnings => $server->name . ": $_") foreach grep { !$is_judged{$_} } @warnings;
	}
	return $self->{result};
}

# ---------------------------------------------------------------------
# Clients

sub _has_stopped { my ($self) = @_; return -e "$self->{directory}/stop" || getppid() != $self->{parent}; }

sub _rest
{
	my ($self, $seconds) = @_;
	my $until = time + $seconds;
	sleep 0.2 while time < $until && !$self->_has_stopped;
	return;
}

# Start a client that repeats $step until the workload stops, and rests about $pause seconds in between.
sub _spawn
{
	my ($self, $server, $pause, $step) = @_;
	my $client = sub { do { $step->(); $self->_rest($pause * (0.5 + rand)) } until $self->_has_stopped };
	push @{ $self->{clients} }, $self->_fork($server, $client);
	return;
}

# Run $client in a new process, and return its ID.
sub _fork
{
	my ($self, $server, $client) = @_;
	$self->{parent} = $$;
	my $pid = fork // croak "fork: $!";
	if ($pid == 0)
	{
		# The inherited connections are the parent's, and must be neither used nor destroyed.
		local $self->{sessions} = {};
		local @SIG{qw(INT TERM)} = ('DEFAULT') x 2;
		srand;
		eval { $client->(); 1 } or $self->_record($server, 'client', time, "ERROR:  $@");
		$_->quit foreach values %{ $self->{sessions} };
		POSIX::_exit(0);
	}
	return $pid;
}

# This process's connection to a server. One that has ended is replaced.
sub _session
{
	my ($self, $server) = @_;
	my $session = $self->{sessions}{ $server->name };
	return $session && !$session->{ended} ? $session : ($self->{sessions}{ $server->name } = ZkTest::Session->new($server));
}

sub _await
{
	my ($self, $server, $query) = @_;
	poll(sub { $self->_session($server)->query($query) eq 't' }) or croak 'never true on ' . $server->name . ": $query";
	return;
}

sub _append
{
	my ($self, $event) = @_;
	append_to_file("$self->{directory}/events", encode_json($event) . "\n");
	return;
}

# Record the error in psql's output, if there is one. Returns whether there is none.
sub _record
{
	my ($self, $server, $kind, $from, $output) = @_;
	my ($error) = $output =~ /(?:ERROR:  |FATAL:  |error: |WARNING:  (?=$stopped_call))(.*)/ or return 1;
	$self->_append({ server => $server->name, kind => $kind, from => $from, to => time, error => $error });
	return 0;
}

sub _record_exit
{
	my ($self, $server, $kind, $from, $status, $output) = @_;
	return $status eq '0' || $self->_record($server, $kind, $from, "ERROR:  exit $status: " . $output =~ s/\s+/ /gr);
}

# Run a statement. Returns its output, or nothing if it has failed.
sub _call
{
	my ($self, $server, $kind, $sql) = @_;
	my $session = $self->_session($server);
	my $from = time;
	my $output = $session->query($sql);
	return $self->_record($server, $kind, $from, $output) ? $output : ();
}

# Wait for a lock, write, and commit after $seconds or when the workload stops.
sub _transaction
{
	my ($self, $server, $lock, $seconds) = @_;
	my %grant = (lock => $lock, asked => time);
	($grant{token}) = ($self->_call($server, 'waiter', "BEGIN; SELECT zk_xact_lock_acquire('$self->{prefix}/$lock', timeout => '1 h')") // '') =~ /^(\d+)$/m;
	$grant{granted} = time;
	if ($grant{token} && defined $self->_call($server, 'holder', 'INSERT INTO work DEFAULT VALUES'))
	{
		$self->_rest($seconds);
		my $sent = time;
		$grant{commit_sent} = $sent if defined $self->_call($server, 'holder', 'COMMIT');
	}
	$self->_append({ %grant, ended => time });
	delete($self->{sessions}{ $server->name })->quit unless $grant{commit_sent};
	return;
}

# Every tick stays open, so a slow machine misses none.
sub _schedule
{
	my ($self, $job, $seconds) = @_;
	my $mode = $job =~ /^target/ ? 'target' : 'retry';
	my $sql = "SELECT zk_job_schedule('$self->{prefix}/$job', '$seconds seconds', 'UTC', '$mode', '1 day', first_at => to_timestamp($self->{first}))";
	poll(sub { defined $self->_call($self->{servers}[0], 'job', $sql) }) or croak "job $job is not scheduled";
	return;
}

# Call a job, whose name begins with its kind. A tick selects $work on the server, and then writes to
# the ledger. Returns whether the call has succeeded.
sub _call_job
{
	my ($self, $server, $job, $work) = @_;
	my ($name, $from) = ("$self->{prefix}/$job", time);
	if ($job !~ /^shell/)
	{
		my $target = $job =~ /^target/ ? q{'ledger.zk_fence_remote'} : 'NULL';
		my $command = "SELECT $work; INSERT INTO ledger.entry VALUES ('$name', \$1)";
		return defined $self->_call($server, 'job', "CALL zk_job_run_due('$name', \$\$$command\$\$, $target)");
	}
	my $database = $server->connstr('postgres');
	my $command = qq{exec psql -Xq -d "$database" -c "SELECT $work; INSERT INTO ledger.entry VALUES ('$name', '\$ZKLOCK_TICK')"};
	# The periodic job has no time for the default grace period.
	IPC::Run::run([ 'zklock-run', '-q', $period{$job} ? qw(-g 4s) : (), '-d', $database, '--job', $name, '--', 'sh', '-c', $command ],
		'<', '/dev/null', '>', '/dev/null', '2>', \my $output, IPC::Run::timeout($PostgreSQL::Test::Utils::timeout_default));
	return $self->_record_exit($server, 'job', $from, $? & 127 ? 'signal ' . ($? & 127) : $? >> 8, $output);
}

# ---------------------------------------------------------------------
# Judging

sub _fault
{
	my ($self, $count, $text) = @_;
	$self->{result}{$count}++;
	push @{ $self->{result}{faults} }, "$count: $text";
	return;
}

sub _judge_error
{
	my ($self, $event) = @_;
	my ($server, $kind, $from, $to, $error) = @$event{qw(server kind from to error)};
	my $in_outage = any { $_->{server} eq $server && $from <= $_->{to} && $to >= $_->{from} } @{ $self->{outages} };
	my $announced = { try => 'tries', job => 'calls' }->{$kind};
	return $self->{result}{$announced}++ if $announced && $in_outage && $error =~ /^(?:ZK003|exit 69):/;

	my $when = POSIX::strftime('%T', localtime $from) . sprintf '.%d', ($from - int $from) * 10;
	return $self->_fault($kind eq 'holder' || $error =~ /^(?:ZK001|exit 70):/ ? 'aborts' : 'errors', "$kind on $server at $when: $error");
}

# In the order of their tokens, each grant of a lock must follow the COMMIT of the previous one.
sub _judge_grants
{
	my ($self, @grants) = @_;
	my %previous;
	croak 'no lock was granted' unless @grants;
	foreach my $grant (sort { $a->{token} <=> $b->{token} } @grants)
	{
		my $before = $previous{ $grant->{lock} } // {};
		$self->_fault(unsafe => "two holders of $grant->{lock}") if $grant->{granted} < ($before->{commit_sent} // 0);
		$self->{result}{wait} = max($self->{result}{wait}, $grant->{granted} - max($grant->{asked}, $before->{ended} // 0));
		$previous{ $grant->{lock} } = $grant;
	}
	return;
}

# Returns how many of the job's first $due ticks are missing from the ledger, and how many rows are repetitions.
sub _count_ticks
{
	my ($self, $job, $due) = @_;
	my $last = $self->{first} + ($due - 1) * ($period{$job} // 0);
	my %count;
	@count{qw(missed repeated)} = split /\|/, $self->_session($self->{ledger})->query(<<"END");
SELECT $due - count(DISTINCT tick) FILTER (WHERE tick <= to_timestamp($last)), count(*) - count(DISTINCT tick)
FROM entry WHERE job = '$self->{prefix}/$job'
END
	return \%count;
}

1;
