# Routine operations cost no transaction, waiter or tick, and no error that the manual does not announce.
# ZkRoutine has the scenarios, and this file runs the short ones.
#
# A busy machine can exceed the limit of a try, or the rest of a lease. So a scenario is repeated until one
# attempt has no fault. Two holders, or a repeated tick in a target, fail at once. So does a lost lock,
# unless a server's log shows that its lease ran short.
#
# ROUTINE_ONLY is a pattern for the names of the scenarios. test/long/routine also sets ROUTINE_TIMEOUTS and
# ROUTINE_RESULTS. All scenarios then run once with each of those timeouts, and their results go to that file.

use strict;
use warnings;

use JSON::PP qw(encode_json);
use PostgreSQL::Test::Utils qw(append_to_file);
use Test::More;
use ZkRoutine;
use ZkTest;

my $results = $ENV{ROUTINE_RESULTS};
my $only = $ENV{ROUTINE_ONLY} || '.';
die "no scenario matches $only\n" unless grep { $_->{name} =~ /$only/ && ($results || $_->{short}) } @ZkRoutine::SCENARIOS;

foreach my $timeout ($results ? split(' ', $ENV{ROUTINE_TIMEOUTS}) : (10, 60))
{
	my @scenarios = grep { $_->{name} =~ /$only/ && ($results || ($_->{short} // 0) == $timeout) } @ZkRoutine::SCENARIOS or next;
	ZkRoutine::set_up($timeout);
	foreach my $scenario (@scenarios)
	{
		my $result;
		poll_until(
			sub {
				note "begins: $scenario->{name}";
				$result = ZkRoutine::run($scenario);
				note encode_json($result);
				my $has_lost_lock = grep { /ZK001/ } @{ $result->{faults} };
				return 1 if $has_lost_lock && !$result->{short_leases};
				return $results || $result->{unsafe} || !@{ $result->{faults} };
			});
		is(join("\n", @{ $result->{faults} }), '', "T = $timeout s: $scenario->{name}");
		append_to_file($results, encode_json({ %$result, name => $scenario->{name}, timeout => $timeout }) . "\n") if $results;
	}
}

ZkRoutine::tear_down();
done_testing();
