# ZkTimes - the servers' own times of events, and the pauses of the machine.
#
# The time at which a test notices an event says little about the order of two events, because a late look
# finds both. All times here are in seconds since the epoch.
#
# Copyright (c) 2026, zklock developers

package ZkTimes;

use strict;
use warnings;

use Exporter 'import';
use List::Util qw(any);
use Time::HiRes qw(time);

use ZkTest;

our @EXPORT_OK = qw(log_times logged_at answered_at watch_until was_paused);

# A test that has not run for this many seconds was paused. That is half of the least time by which a
# lease ends before its session.
use constant PAUSE => 0.25;

my @pauses;    # [ from, to ]

# Prepare a server for logged_at(). It also logs the end of each later connection.
sub log_times
{
	my ($node) = @_;
	$node->append_conf('postgresql.conf', "log_line_prefix = '%m %n [%p] %q%a '\nlog_disconnections = on");
	$node->reload;
	return;
}

# Return the time of the process's first line in this text of a log that matches, or undef.
sub logged_at
{
	my ($log, $pid, $pattern) = @_;
	my ($time) = $log =~ / (\d+\.\d+) \[$pid\] .*$pattern/;
	return $time;
}

# Return the time at which the last statement of an idle session has ended.
sub answered_at
{
	my ($node, $session) = @_;
	return sql($node, 'SELECT extract(epoch FROM state_change) FROM pg_stat_activity WHERE pid = ' . $session->backend);
}

# Do what poll_until() does, and record the pauses. The condition should not wait.
sub watch_until
{
	my ($condition, $timeout) = @_;
	my $last = time;
	return poll_until(
		sub {
			my $result = $condition->();
			my $now = time;
			push @pauses, [ $last, $now ] if $now - $last > PAUSE;
			$last = $now;
			return $result;
		},
		$timeout);
}

# Has watch_until() seen a pause between these times?
sub was_paused
{
	my ($from, $to) = @_;
	return any { $_->[0] < $to && $_->[1] > $from } @pauses;
}

1;
