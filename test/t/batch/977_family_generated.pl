# zk_batch_move_with_children on generated families, beside an application that writes during a chunk.
# ZkFamilyCases describes the cases, and ZkFamilyOracle the right results. FAMILY_CASES lists other seeds, as
# in "7,100-200".
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkBatchRig qw(stop_rig session_in run batch tables digest);
use ZkFamilyCases qw(generate_family_case members_query connected_query);
use ZkFamilyOracle qw(judge_call);
use ZkFamilyRig qw(start_family_rig list_of read_families hold_at_step relayed forward release);
use ZkTest;

my (undef, undef, $relay) = start_family_rig();
my %applications = map { ($_ => session_in($_)) } qw(live here);
run($_, 'SET search_path = app, public') foreach values %applications;

sub read_state
{
	my ($case, $session) = @_;
	my %state = (families => read_families($session, members_query($case, '')));
	my %queries = (due => "SELECT serial_number FROM t0 WHERE $case->{where}", connected => connected_query($case));
	$state{$_} = { map { ($_ => 1) } split /\n/, run($session, $queries{$_}) } foreach sort keys %queries;
	return \%state;
}

sub start_move
{
	my ($case) = @_;
	my @children = map { $_->{name} } @{ $case->{tables} }[ 1 .. $#{ $case->{tables} } ];
	my @more = ("chunk_rows => $case->{chunk_rows}", 'children => ' . list_of(@children));
	push @more, "destination_table => '$case->{prefix}t0'",
		'destination_children => ' . list_of(map { "$case->{prefix}$_" } @children)
	  if $case->{prefix};
	return batch('move_with_children', table => 't0', where => $case->{where}, from => relayed($case->{from}),
		to => relayed($case->{to}), more => join(', ', @more), send => 1);
}

# Makes the call beside the application, and adds the course of events to $call.
sub race
{
	my ($case, $call) = @_;
	my ($application, $timing) = ($applications{ $case->{from} }, $case->{timing});
	my $stays_open = $timing eq 'begin' || $timing eq 'call';

	# A deferred foreign key locks the parent only when it is checked.
	my $write = "BEGIN; $case->{write}{sql};" . ($stays_open ? 'SET CONSTRAINTS ALL IMMEDIATE' : '');
	my %at_step = (step => "$write COMMIT", commit => 'COMMIT', begin => $write, call => '');
	$call->{write_answer} = $timing eq 'commit' || $timing eq 'call' ? run($application, $write) : '';

	my ($caller, $has_waited);
	my $held = hold_at_step($case->{step}, sub { $caller = start_move($case) });
	my $blockers = 'SELECT cardinality(pg_blocking_pids(' . $application->backend . '))';
	$application->send($at_step{$timing});
	$relay->forward(sub { $application->answered || ($has_waited = run($case->{from}, $blockers)) });
	release($held) if $held;
	forward($caller, $application);
	$call->{answer} = $caller->wait;
	$call->{write_answer} .= $application->wait;
	run($application, 'COMMIT') if $stays_open;

	$call->{has_effect} = $call->{write_answer} eq '1';
	$call->{has_held_locks} = $call->{has_effect} && $stays_open;
	$call->{may_have_locked} = $has_waited || $timing eq 'commit';
	$call->{course} = !$held ? 'after the call' : $has_waited ? 'waits' : 'passes';
	return;
}

# Makes one call with $function, and returns its faults.
sub try_call
{
	my ($case, $call, $function) = @_;
	my %audit = (source => [ $case->{from}, 'audit' ], destination => [ $case->{to}, "$case->{prefix}audit" ]);
	my $copies = sub { return read_families($case->{to}, members_query($case, $case->{prefix})) };
	$call->{copies} = $copies->();
	$function->();
	$call->{written} = $call->{before} if !$call->{has_effect};
	$call->{source} = read_families($case->{from}, members_query($case, ''));
	$call->{destination} = $copies->();
	foreach my $side (keys %{ $case->{audits} })
	{
		my ($place, $table) = @{ $audit{$side} };
		$call->{audits}{$side} = run($place, "WITH d AS (DELETE FROM $table RETURNING serial_number AS n)
			SELECT string_agg(n::text, ' ' ORDER BY n) FROM d");
	}
	my @faults = judge_call($case, $call);
	return @faults ? (@faults, $call->{answer}) : ();
}

my %seen;
sub try_case
{
	my ($case) = @_;
	my %statements = ($case->{from} => $case->{source});
	$statements{ $case->{to} } .= $case->{destination};
	tables(%statements);
	my $other = sub { return $case->{other_table} ? digest($case->{from}, table => $case->{other_table}) : '' };
	my $other_before = $other->();

	# A rehearsal shows the effect of the write.
	my $application = $applications{ $case->{from} };
	my %call = (before => read_state($case, $application));
	run($application, "BEGIN; $case->{write}{sql}; SET CONSTRAINTS ALL IMMEDIATE");
	$call{written} = read_state($case, $application);
	run($application, 'ROLLBACK');
	my @faults = try_call($case, \%call, sub { race($case, \%call) });
	$seen{$_}++ foreach "the application $case->{write}{kind} a row", "flaw: @{[ $case->{flaw} // 'none' ]}",
	  "timing $case->{timing}: $call{course}, " . ($call{has_effect} ? 'with an effect' : 'without an effect');
	$seen{'further keys'}++ if grep { @{ $_->{further} } } @{ $case->{tables} };
	$seen{'connected families'}++ if %{ $call{written}{connected} };
	$seen{'a refused list'}++ if $case->{is_refused};

	# The next call must take each family that the first has left to the application.
	my %next = (before => read_state($case, $application));
	my @left = grep { $_ != ($case->{flawed} // 0) && !$call{before}{connected}{$_} } keys %{ $next{before}{due} };
	if (!@faults && @left && !$case->{is_refused})
	{
		$seen{'a second call'}++;
		@faults = try_call($case, \%next,
			sub { my $caller = start_move($case); forward($caller); $next{answer} = $caller->wait });
	}
	return (@faults, $other->() eq $other_before ? () : 'the unlisted table has changed');
}

# In case 458, the application connects two families while the batch searches for a bad one.
foreach my $seed (map { /(\d+)-(\d+)/ ? $1 .. $2 : $_ } split /,/, $ENV{FAMILY_CASES} // '1-12,458')
{
	my $case = generate_family_case($seed);
	my @faults = try_case($case);
	ok(!@faults, "case $seed: $case->{label}") or diag join "\n", @faults, $case->{write}{sql},
		@$case{qw(where source destination)};
}
diag "$_: $seen{$_}" foreach $ENV{FAMILY_CASES} ? sort keys %seen : ();

$_->quit foreach values %applications;
stop_rig();
done_testing();
