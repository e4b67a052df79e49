# A move or purge beside an application that commits one write. ZkBatchRaces generates these races, and
# ZkBatchOracle compares the result of each with the serial orders of the write and a plain DELETE.
#
# BATCH_RACES chooses the seeds, as in "1-1000" or "7,130". With BATCH_RESULTS, the results also go to that file,
# for test/long/batches.
#
# Either coordinator will do.

use strict;
use warnings;

use List::Util qw(uniq);
use Test::More;
use ZkBatchLanes qw(run_races);
use ZkBatchRaces qw(generate_race);

my $seeds = $ENV{BATCH_RACES} || '1-80';
my @seeds = map { /^([1-9]\d*)(?:-(\d+))?$/ ? $1 .. $2 // $1 : () } split /,/, $seeds;
BAIL_OUT("BATCH_RACES must list seeds from 1 on, as in 1-100,130") if !@seeds || $seeds =~ /[^\d,-]/;
my @races = map { generate_race($_) } uniq @seeds;
my $results = run_races($ENV{BATCH_RESULTS}, @races);

my %seen;
foreach my $race (@races)
{
	my $result = $results->{ $race->{seed} };
	is($result->{fault}, '', "seed $race->{seed}: $race->{label}")
	  or diag join "\n", @$result{qw(details messages)}, @$race{qw(source fill where)}, @{ $race->{sql} };
	$seen{"step $race->{step}"}++ if $result->{is_reached};
	$seen{"hold $race->{hold}"}++ if $result->{has_waited};
	$seen{"order $result->{order}"}++ if $result->{order};
	$seen{'rows left'}++ if $result->{spared};
	$seen{'repeated triggers'}++ if $result->{runs} > 1;
	$seen{'slow triggers'}++ if $result->{slow_runs};
	$seen{'quick triggers'}++ if $result->{runs} && !$result->{slow_runs};
	note "seed $race->{seed} has needed $result->{attempts} attempts" if $result->{attempts} > 1;
}
note "$_: $seen{$_}" foreach sort keys %seen;

# A change of the batch's statements could make it pass the pauses, and the races would then test nothing.
if ($seeds =~ /^1-(\d+)$/ && $1 >= 80)
{
	ok($seen{"step $_"}, "a write begins at the step \"$_\"") foreach qw(listing locking deletion trigger copying);
	ok($seen{"hold $_"}, "a batch waits during the hold \"$_\"") foreach qw(wait timeout deadlock);
	ok($seen{"order write $_"}, "a write comes $_") foreach qw(first last);
	ok($seen{'rows left'}, 'a batch leaves rows');
	ok($seen{"$_ triggers"}, "the log shows $_ triggers") foreach qw(repeated slow quick);
}

done_testing();
