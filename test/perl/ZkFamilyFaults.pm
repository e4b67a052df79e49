# ZkFamilyFaults - cause a fault at one step of a move with children, and check the families before and after a retry.
#
# The shop of ZkFamilyRig has a trigger for totals. Orders 1 to 3 move in two chunks, and order 4 stays. In the job's
# database, each writing statement and each commit is a step.
#
# Copyright (c) 2026, zklock developers

package ZkFamilyFaults;

use strict;
use warnings;

use Exporter 'import';
use List::Util qw(head shuffle);
use Test::More;
use ZkBatchRig qw(stop_rig caller_session run call_of remote_transactions);
use ZkFamilyRig qw(start_family_rig shop fill_shop remember whereabouts shop_arguments row_trigger hold_at_step
  forward release);

our @EXPORT_OK = qw(check_faults);

my ($relay, $caller);

# Returns the triggers that make the steps of a table in the job's database. The batch runs deferred triggers
# early, so only the query of a cursor WITH HOLD waits for the commit.
sub step_triggers
{
	my ($event) = @_;
	my $function = <<'END';
CREATE OR REPLACE FUNCTION take_step() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	PERFORM steps.step();
	IF current_setting('test.has_cursor', true) IS DISTINCT FROM 'yes' THEN
		SET LOCAL test.has_cursor = 'yes';
		EXECUTE format('DECLARE commit_%s CURSOR WITH HOLD FOR SELECT steps.step()', pg_current_xact_id());
	END IF;
	RETURN NULL;
END $$;
END
	return $function . join '', map {
		"CREATE TRIGGER step AFTER $event ON ~$_
			WHEN (current_user = 'batch') EXECUTE FUNCTION take_step();"
	} qw(orders line mark payment);
}

# Replaces the caller with a connection that has a new token.
sub new_caller
{
	$caller->quit if $caller;
	$caller = caller_session();
	run($caller, q{SELECT zk_lock_acquire('families')});
	return;
}

sub start_move
{
	my (%options) = @_;
	my %arguments = shop_arguments(%options, where => 'id < 4', more => q{chunk_rows => 2, resource => 'families'});
	$caller->send(call_of('move_with_children', %arguments));
	return $caller;
}

# Returns once the caller has failed, with the step still held.
sub signal_caller
{
	my ($function) = @_;
	run('here', "SELECT $function(" . $caller->backend . ')');
	forward($caller);
	return;
}

# Each gets the held step, and ends the hold. The caller's answer is then outstanding.
my %faults = (
	cancel => sub { signal_caller('pg_cancel_backend'); release(@_) },
	terminate => sub { signal_caller('pg_terminate_backend'); release(@_) },
	'lost lock' => sub { run('here', q{SELECT zk_lock_break('families')}); release(@_) },
	'lost query' => sub { $relay->cut($_[0]{connection}) },
	'lost answer' => sub { $relay->lose_answer($_[0]{connection}) },

	# The held query arrives when the next attempt has ended, or waits for its transaction.
	overtake => sub {
		signal_caller('pg_terminate_backend');
		$caller->wait;
		new_caller();
		start_move();
		$relay->forward(sub { $caller->answered || run('live', 'SELECT count(*) FROM pg_locks WHERE NOT granted') });
		release(@_);
	});
my @local_faults = ('cancel', 'terminate', 'lost lock');

# Returns what is wrong after a fault at this step, or ''. Returns undef if the move has no such step.
sub trial
{
	my ($way, $step, $fault) = @_;
	my $prefix = $way->{from} eq $way->{to} ? 'old_' : '';
	my $empty = join '', map { "DELETE FROM ~$_;" } qw(payment mark line orders);
	run($way->{to}, $empty =~ s/~/$prefix/gr);
	run($way->{from}, ($empty . fill_shop(1, 4)) =~ s/~//gr);
	remember();

	my $held = hold_at_step($step, sub { start_move(relayed => 1) });
	$faults{$fault}->($held) if $held;
	forward($caller);
	my $answer = $caller->wait;
	return $answer =~ /ERROR/ ? "fails without a fault: $answer" : undef if !$held;
	$relay->forward(sub { !remote_transactions() });

	my $places = whereabouts();
	return "has $places" if $places =~ /[*?]/ || grep { $places !~ /\b$_\b/ } 1 .. 4;
	return "has $places after $answer" if $answer !~ /ERROR|FATAL/ && $places ne '4 / 1 2 3';

	# The application adds a child to each order that it still has.
	run($way->{from}, 'INSERT INTO mark SELECT 10 * id, id FROM line WHERE id % 10 = 1');
	remember();
	new_caller() if $fault eq 'terminate' || $fault eq 'lost lock';
	$answer = start_move()->wait;
	$places = whereabouts();
	return $answer =~ /ERROR|WARNING/ || $places ne '4 / 1 2 3' ? "has $places after the retry: $answer" : '';
}

# Makes a move without a fault, and returns two lists of trials: those at a COMMIT or a local step, with each
# fault, and those at the other queries. Each of those gets only the next fault in turn, because there are so many.
sub plan_trials
{
	my @queries;
	run('here', q{SELECT setval('steps.until_hold', -1)});
	start_move(relayed => 1);
	$relay->forward(sub { $caller->answered },
		sub { push @queries, @_ if @queries || $_[0] =~ /\.zk_fence_check\(/; 0 });
	unlike($caller->wait, qr/ERROR|WARNING/, 'a move without a fault succeeds');

	my (@main, @others);
	my @faults = shuffle sort keys %faults;
	foreach my $number (1 .. @queries)
	{
		my @trials = map { [ { query => $number }, $_ ] } @faults;
		push @main, @trials if $queries[ $number - 1 ] =~ /\ACOMMIT/;
		push @others, $trials[ $number % @trials ] if $queries[ $number - 1 ] !~ /\ACOMMIT/;
	}
	foreach my $number (1 .. run('here', 'SELECT -1 - last_value FROM steps.until_hold'))
	{
		push @main, map { [ { call => $number }, $_ ] } @local_faults;
	}
	return (\@main, \@others);
}

# check_faults($sample): tests each way with that many trials of each list, or with all of them. FAMILY_SEED
# chooses the sample and the turns of the faults. FAMILY_WAYS can list the numbers of the ways, from 1 on.
sub check_faults
{
	my ($sample) = @_;
	my @ways = (
		{ from => 'live', to => 'archive' },
		{ from => 'here', to => 'archive', action => 'ON DELETE CASCADE' },
		{ from => 'live', to => 'here', action => 'ON DELETE CASCADE' },
		{ from => 'live', to => 'live' },
		{ from => 'here', to => 'here' });
	@ways = @ways[ map { $_ - 1 } split /,/, $ENV{FAMILY_WAYS} ] if $ENV{FAMILY_WAYS};

	# The short wait is then a second, so a busy machine rarely repeats a chunk.
	(undef, undef, $relay) = start_family_rig('deadlock_timeout = 5s');
	srand($ENV{FAMILY_SEED} // 1);
	new_caller();
	foreach my $way (@ways)
	{
		my $totals = row_trigger('AFTER DELETE ON line',
			'UPDATE orders SET total = total - OLD.price WHERE id = OLD.order_id');
		shop(%$way, orders => 4, source => $totals . ($way->{from} eq 'here' ? step_triggers('DELETE') : ''),
			destination => $way->{to} eq 'here' ? step_triggers('INSERT') : '');
		my @trials = map { $sample ? head($sample, shuffle @$_) : @$_ } plan_trials();
		my @results = map { [ "@{[ %{ $_->[0] } ]}, $_->[1]", scalar trial($way, @$_) ] } @trials;
		my @reached = grep { defined $_->[1] } @results;
		my @wrong = map { join ': ', @$_ } grep { $_->[1] ne '' } @reached;
		ok(@reached > @trials / 2 && !@wrong,
			"from $way->{from} to $way->{to}: the families are whole in " . @reached . ' trials')
		  or diag join "\n", @wrong;
	}
	$caller->quit;
	stop_rig();
	return;
}

1;
