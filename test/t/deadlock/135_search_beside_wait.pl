# A backend that searches for deadlocks far behind its holder, over a slow network, hears of its grant and of
# its timeout no later than one that does not search.
# Either coordinator will do.

use strict;
use warnings;

use List::Util qw(max);
use Test::More;
use Time::HiRes qw(time);
use ZkActors;
use ZkTest;

use constant CHAIN => 14;
use constant TIMES => 5;

my $zk = coordinator(tick => 500, proxy => 1)->start;
my %node = act_on($zk, map { $_ => zk_server($_, $zk, conf => 'deadlock_timeout = 300ms') } qw(a b));
$zk->proxy(undef, 'delay', 25);
# The start of a psql must not count into what is measured.
my $operator = ZkTest::Session->new($node{a});

sub median { my @sorted = sort { $a <=> $b } @_; return $sorted[ @sorted / 2 ]; }

# Each holds a lock and waits for the next one's. No deadlock, but always something to search.
sub chain
{
	my @chain = map { actor($_ % 2 ? 'a' : 'b', take("chain/$_")) } 0 .. CHAIN - 1;
	begin($chain[$_], take('chain/' . ($_ + 1))) foreach reverse 1 .. CHAIN - 2;
	return @chain;
}

# How late are timeouts, and hand-overs, in the median?
sub lateness
{
	my ($setting) = @_;
	foreach my $node (values %node)
	{
		sql($node, "ALTER SYSTEM SET zklock.deadlock_detection = $setting");
		$node->reload;
	}
	my (@timeout, @handover);
	my ($first, $second, @rest) = chain();
	poll_until(sub { told() > 1 }) // die 'nothing is told' if $setting eq 'on';
	foreach my $i (1 .. TIMES)
	{
		my $start = time;
		$first->{session}->query('SAVEPOINT s');
		my $answer = $first->{session}->query(take('chain/1', 'exclusive', (1500 + 100 * $i) . ' ms'));
		push @timeout, time - $start - 1.5 - 0.1 * $i;
		die $answer unless $answer =~ /55P03/;
		$first->{session}->query('ROLLBACK TO s');
	}
	leave($first, $second, @rest);
	foreach my $i (1 .. TIMES)
	{
		($first, $second, @rest) = chain();
		begin($first, take('chain/1'));
		# anywhere in its search
		is($first->{session}->wait(0.8 + 0.1 * $i), undef, 'waits') || last;
		my $start = time;
		$operator->query('SELECT pg_terminate_backend(' . $second->{session}->backend . ')');
		die 'is not granted' unless $first->{session}->wait eq 't';
		push @handover, time - $start;
		leave($first, $second, @rest);
	}
	note sprintf '%s: timeouts late by %s s, hand-overs after %s s', $setting, map { join ' ', map { sprintf '%.2f', $_ } @$_ } \@timeout, \@handover;
	return (median(@timeout), median(@handover));
}

# Many hold a lock each and wait for one that is hot: each of them may close a cycle, and none does.
# Returns the seconds that a deadlock beside them lasts.
sub deadlock_in_a_crowd
{
	my $hot = actor('b', take('hot'));
	my @crowd = map { actor('a', take("of crowd/$_")) } 1 .. 40;
	begin($_, take('hot')) foreach @crowd;
	my ($h, $v) = (actor('b', take('y')), actor('a', take('x')));
	ask($h, take('x'), $v, take('y'));
	is(outcome($v), '40P01', 'a_crowd_does_not_keep_one_from_searching');
	note sprintf 'its deadlock ends after %.1f s', $v->{took};
	leave($hot, $h, $v, @crowd);
	return $v->{took} // ZkActors::PATIENCE;
}
ok(ever_faster_than(0.3 + 2, \&deadlock_in_a_crowd), 'the deadlock ends about a second after deadlock_timeout');

my @off = lateness('off');
my @on = lateness('on');
cmp_ok($on[0] - $off[0], '<', 0.3, 'a timeout is not late');
cmp_ok($on[1] - $off[1], '<', 0.3, 'nor is a hand-over');

done_testing();
