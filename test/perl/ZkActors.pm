# ZkActors - transactions of several servers that wait for each other, and how that ends
#
#	use ZkActors;
#	my $zk = coordinator(tick => 500)->start;
#	my %node = act_on($zk, map { $_ => zk_server($_, $zk, conf => $conf) } qw(a b));
#	my ($h, $v) = (actor('a', take('x')), actor('b', take('y')));
#	ask($h, take('y'), $v, take('x'));
#	is_deadlock('two locks', $v, $h, $v);
#
# Copyright (c) 2026, zklock developers

package ZkActors;

use strict;
use warnings;

use Exporter 'import';
use List::Util qw(pairkeys);
use Test::More;
use Time::HiRes qw(time);

use ZkTest;

our @EXPORT = qw(act_on told actor take row begin ask outcome leave is_deadlock);

# Long enough for a machine that is busy, and far less than the timeout of the waits
use constant PATIENCE => 30;

my ($zk, %node);

# With these servers. Each gets a table "work" with rows 1 to 200 to wait for.
sub act_on
{
	($zk, %node) = @_;
	sql($_, 'CREATE TABLE work (i int PRIMARY KEY, n int); INSERT INTO work SELECT i, 0 FROM generate_series(1, 200) i') foreach values %node;
	return %node;
}

# What servers tell each other
sub told { return $zk->ls(ROOT . '/.zklock/waits'); }

# A session in a transaction that has something
sub actor
{
	my ($server, $has, %opt) = @_;
	my $session = ZkTest::Session->new($node{$server}, %opt);
	my $answer = $session->query("BEGIN; $has");
	die "$has: $answer" if $answer =~ /ERROR/;
	return { session => $session, server => $server };
}

# SQL for them: a lock of zklock, a row
sub take { my ($name, $mode, $timeout) = @_; return "SELECT zk_xact_lock_acquire('$name', '@{[$mode // 'exclusive']}', '@{[$timeout // '60 s']}') > 0"; }
sub row { my ($i) = @_; return "UPDATE work SET n = n + 1 WHERE i = $i"; }

# It asks for something, and need not wait.
sub begin
{
	my ($actor, $sql) = @_;
	$actor->{asks} = 1;
	$actor->{session}->send($sql);
	return;
}

# They ask in this order, each when the one before it waits. If the last one closes a cycle, the
# victim may have its error before the test has seen that wait.
sub ask
{
	my @questions = @_;
	my @sessions = map { $_->{session} } pairkeys @questions;
	while (my ($actor, $sql) = splice @questions, 0, 2)
	{
		begin($actor, $sql);
		poll_until(
			sub {
				return 1 if !@questions && grep { $_->answered(qr/ERROR:  40P01/) } @sessions;
				sql($node{ $actor->{server} }, <<"END") eq 't';
SELECT wait_event_type = 'Lock' OR wait_event = 'SafeSnapshot'
	OR EXISTS (SELECT FROM zk_locks l WHERE l.pid = a.pid AND state = 'waiting' AND ahead > 0)
FROM pg_stat_activity a WHERE pid = @{[$actor->{session}->backend]}
END
			}) // die "does not wait: $sql: " . ($actor->{session}->wait(0) // 'no answer');
	}
	return;
}

# The errors of those who have asked, as their answers come, and 'waits' for whoever has none in time.
# Whoever has answered ends its transaction, so that the next can go on.
sub outcome
{
	my @open = grep { delete $_->{asks} } @_;
	my $start = time;
	my @outcome;
	while (@open && time - $start < PATIENCE)
	{
		my $actor = shift @open;
		my $answer = $actor->{session}->wait(0.02);
		if (!defined $answer)
		{
			push @open, $actor;
			next;
		}
		@$actor{qw(answer took)} = ($answer, time - $start);
		push @outcome, $1 if $answer =~ /ERROR:  (\w+)/;
		$actor->{session}->query('ROLLBACK', PATIENCE);
	}
	return join ' ', @outcome, map { 'waits' } @open;
}

# All are ended, whatever they wait for.
sub leave
{
	my %pids;
	push @{ $pids{ $_->{server} } }, $_->{session}->backend foreach @_;
	sql($node{$_}, "SELECT pg_terminate_backend(pid) FROM unnest('{" . join(',', @{ $pids{$_} }) . "}'::int[]) pid") foreach keys %pids;
	$_->{session}->kill_client foreach @_;
	return;
}

# One 40P01, of that actor; nothing is left with the coordinator.
sub is_deadlock
{
	my ($what, $victim, @actors) = @_;
	is(outcome(@actors), '40P01', "$what: one 40P01, and all others go on");
	like($victim->{answer}, qr/ERROR:  40P01: deadlock detected\n/, "$what: for whoever asked last");
	note sprintf '%s: %.2f s', $what, $victim->{took} // -1;
	leave(@actors);
	is(nodes_left($zk, $PostgreSQL::Test::Utils::timeout_default), 0, "$what: no lock is left");
	return;
}

1;
