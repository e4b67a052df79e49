# ZkSharedState - show a lapse or a loss to a holder at an exact point, with test/faults/shared_state.c.
#
#	start_server($zk);
#	steps('a lapse fails the next statement', ['other: SELECT set_lease(-1)', 'SELECT 1'], 'ERROR ZK001');
#
# Each case has a new connection that holds the backend-level lock "x", with zklock.idle_loss = doom. The
# worker is stopped meanwhile, so that it does not write the lease word. The lease lasts an hour, so that
# its end does not cover for a missing check.
#
# Copyright (c) 2026, zklock developers

package ZkSharedState;

use strict;
use warnings;

use Carp;
use Exporter 'import';
use POSIX qw(SIGRTMIN);
use PostgreSQL::Test::Utils ();
use Test::More;
use Time::HiRes qw(time);
use ZkTest;
use ZkWire;

our @EXPORT_OK = qw(start_server restart_behind_library steps);

my ($node, $library, $other, $worker, $word);

# The text of the holder's latest error, and the time at which the previous step began
my ($report, $previous_start);

# Run a statement in the second connection, and return its first value.
sub other
{
	my ($statement) = @_;
	my $answer = $other->query($statement);
	croak "$statement: $answer->{message}" if $answer->{error};
	return $answer->{rows}[0];
}

sub connect_other
{
	$other = ZkWire->new($node);
	$worker = worker_of($node);
	return;
}

# start_server($zk, $conf): returns a server that has the library's functions.
sub start_server
{
	my ($zk, $conf) = @_;
	$node = zk_server('a', $zk, conf => "zklock.session_timeout = 40s\nautovacuum = off\n" . ($conf // ''));
	$library = shared_library('shared_state');
	sql($node, 'ALTER DATABASE postgres SET test.shared_size = ' . sql($node, q{SELECT size FROM pg_shmem_allocations WHERE name = 'zklock'}));
	connect_other();
	other("CREATE FUNCTION get_lease_word() RETURNS bigint LANGUAGE c AS '$library'");
	other("CREATE FUNCTION $_ RETURNS boolean LANGUAGE c AS '$library'")
	  foreach 'set_lease_word(bigint)', 'set_lease(left_ms int, lapses int = 0, sessions int = 0)', 'set_lease_at_commit(left_ms int)',
	  'mark_lost(name text, counted boolean = true)', 'count_loss()', 'is_committing(name text)',
	  'will_disconnect(name text)', 'lapse_after_commit()', 'ignore_timer()';
	return $node;
}

# Restart the server with another library preloaded before zklock.
sub restart_behind_library
{
	my ($first) = @_;
	$node->append_conf('postgresql.conf', "shared_preload_libraries = '$first, zklock'");
	$node->restart;
	wait_for_lease($node);
	connect_other();
	return;
}

sub stop_worker
{
	kill 'STOP', $worker;
	poll_until(sub { process_state($worker) eq 'T' }) // croak 'the worker does not stop';
	$word = other('SELECT get_lease_word()');
	other('SELECT set_lease(3600000)');
	return;
}

sub resume_worker
{
	other("SELECT set_lease_word($word)") if defined $word;
	undef $word;
	kill 'CONT', $worker;
	return;
}

# Return the notices, and then "ERROR" or "FATAL" with the SQLSTATE, or else the first value.
sub outcome
{
	my ($answer) = @_;
	$report = $answer->{reports}{E};
	my $failure = $answer->{ended} ? 'FATAL' : $answer->{error} && 'ERROR';
	return join ', ', ($answer->{reports}{N} // '') =~ /^NOTICE:  (.*)/mg, $failure ? "$failure " . ($answer->{error} // '') : $answer->{rows}[0] // 'ok';
}

# The steps that are not plain statements of the holder. Each gets the holder and the text after the colon.
my %actions = (
	# a statement in another connection
	other => sub { return other($_[1]) // 'ok' },

	# a statement that must fail; without one, the statement of "send"
	fails => sub {
		my ($holder, $statement) = @_;
		my $answer = $statement eq '' ? $holder->answer('Z') : $holder->query($statement);
		return outcome($answer) =~ /^ERROR/ ? 'ok' : 'ERROR was expected';
	},

	# a statement whose answer is not awaited; one that also lacks its Sync; one for which only Bind is sent
	send => sub { $_[0]->put('Q', "$_[1]\0"); $_[0]->transmit; return 'ok' },
	pipeline => sub { $_[0]->parse('', $_[1]); $_[0]->bind('', ''); $_[0]->execute('', 0); return outcome($_[0]->flush) },
	bind => sub { $_[0]->parse('', $_[1]); $_[0]->bind('open', ''); return outcome($_[0]->sync) },

	# a statement that is only planned, in a transaction that stays open
	plan => sub { $_[0]->parse('', $_[1]); $_[0]->bind('', ''); $_[0]->put('H', ''); return outcome($_[0]->answer('2')) },

	# a statement that is repeated while the coordinator answers too slowly for it
	patiently => sub {
		my ($holder, $statement) = @_;
		my $outcome;
		poll_until(sub { ($outcome = outcome($holder->query($statement))) ne 'ERROR ZK003' });
		return $outcome;
	},

	# executes what was bound
	execute => sub { $_[0]->execute('open', 0); return outcome($_[0]->sync) },

	# a function without arguments, by the fast path
	call => sub { return outcome($_[0]->call(other("SELECT '$_[1]'::regproc::oid"))) },

	# ends the data of COPY FROM STDIN
	done => sub { $_[0]->put('c', ''); return outcome($_[0]->answer('Z')) },

	# makes the guard's timer go off now; the holder handles that before it reads its next message
	tick => sub { kill SIGRTMIN, $_[0]{pid}; return 'ok' },

	# waits until that file exists
	file => sub { my $path = $_[1]; return defined poll_until(sub { -e $path }) ? 'ok' : 'ERROR in the wait' },

	# waits until the holder has that state, that wait event, or one of that type; an idle backend has ClientRead too
	until => sub {
		my $query = "SELECT state = '$_[1]' OR '$_[1]' IN (wait_event, wait_event_type) AND (wait_event <> 'ClientRead' OR state = 'active')
			FROM pg_stat_activity WHERE pid = $_[0]{pid}";
		return defined poll_until(sub { other('SELECT pg_stat_clear_snapshot()'); (other($query) // '') eq 't' }) ? 'ok' : 'ERROR in the wait';
	},

	# the answer to "send"; the end of the backend, without reading its output
	answer => sub { return eval { outcome($_[0]->answer('Z')) } // 'no answer' },
	exits => sub { my $pid = $_[0]{pid}; return defined poll_until(sub { !kill 0, $pid }) ? 'exits' : 'stays' },

	# the same answer, which must come at least that many seconds after the previous step began
	late => sub {
		my ($holder, $seconds) = @_;
		my $outcome = eval { outcome($holder->answer('Z')) } // 'no answer';
		return time - $previous_start >= $seconds ? $outcome : "too early: $outcome";
	},

	# restores the lease, and lets the worker run; stops it again
	resume => sub { resume_worker(); return 'ok' },
	stop => sub { stop_worker(); return 'ok' });

# Wait until the previous case has left no entry. The worker can grant a lock before it has freed the
# previous holder's entry. The library finds an entry by its name, and could then choose the old one.
sub wait_for_free_entries
{
	poll_until(sub { other('SELECT count(*) FROM zk_locks') == 0 }) // croak 'the previous case has left a lock';
	return;
}

# steps($name, \@steps, $expected): one test. The last step must have the expected outcome, and no
# earlier one may fail. A step is a statement of the holder, or "ACTION:" or "ACTION: TEXT". If $expected
# is a pattern, it must match the outcome and the lines of its error.
sub steps
{
	my ($name, $steps, $expected) = @_;
	my $holder = ZkWire->new($node, timeout => $PostgreSQL::Test::Utils::timeout_default);
	wait_for_free_entries();
	my $first = $holder->query(q{SET zklock.idle_loss = doom; SELECT pg_backend_pid(); SELECT zk_lock_acquire('x')});
	croak $first->{message} if $first->{error};
	$holder->{pid} = $first->{rows}[0];
	stop_worker();

	my $outcome;
	foreach my $i (0 .. $#$steps)
	{
		my ($action, $text) = $steps->[$i] =~ /^([a-z]+): ?(.*)/s;
		my $start = time;
		$outcome = $action ? $actions{$action}->($holder, $text) : outcome($holder->query($steps->[$i]));
		$previous_start = $start;
		next if $i == $#$steps || $outcome !~ /ERROR|FATAL/;
		$outcome = "$steps->[$i]: $outcome";
		last;
	}
	$holder->close;
	other("ROLLBACK; SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid = $holder->{pid}");
	resume_worker();
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	return like("$outcome\n" . ($report // ''), $expected, $name) if ref $expected;
	return is($outcome, $expected, $name);
}

1;
