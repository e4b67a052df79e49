# ZkBatchOracle - judge the result of a race of ZkBatchRaces.
#
# The tables must end as they would after the write and a plain DELETE, in one of the two orders. The write must
# also return what it returns in that order. The DELETE spares the rows that the batch has left, and the batch
# must have reported each of them, and have a reason for it. For a move, the destination has the deleted rows.
#
# The application may be the victim of a deadlock only if a trigger has fired, and was itself slow or blocked.
#
# Copyright (c) 2026, zklock developers

package ZkBatchOracle;

use strict;
use warnings;

use Exporter 'import';
use List::Util qw(first sum0);
use ZkBatchRig qw(run);

our @EXPORT_OK = qw(judge is_fault_of_time);

use constant { DEADLOCK => '40P01', BLOCKED => '55P03', CANCELED => '57014', MAX_BLOCKED_ROWS => 100 };
use constant VICTIM => 'the application is the victim of a deadlock';
use constant NEEDLESS => 'the call leaves rows that nothing holds back';

# The seconds for which the batch repeats a blocked chunk.
use constant PATIENCE => 10;

my $item_columns = 'serial_number, status, amount';

sub error_of { my ($answer) = @_; return $answer =~ /(?:ERROR|FATAL):  (\w{5})/ ? $1 : ''; }

# Returns the SQLSTATE of a write's error, or else its values.
sub summary_of { my ($answer) = @_; return error_of($answer) || join ' ', split ' ', $answer; }

sub tables_of
{
	my ($race) = @_;
	return qw(item line), $race->{trigger} ? qw(audit total) : (), $race->{trigger} eq 'detail' ? 'detail' : ();
}

# Returns a query for a line that lists these columns of all rows.
sub listing_of
{
	my ($table, $columns) = @_;
	return "SELECT string_agg(r::text, ' ' ORDER BY r) FROM (SELECT $columns FROM $table) r";
}

# Returns the rows of each table of the source.
sub contents_of
{
	my ($race, $source) = @_;
	my @tables = tables_of($race);
	my @queries = map { listing_of($_, $_ eq 'item' ? $item_columns : '*') } @tables;
	my $answer = run($source, 'SELECT ' . join q{ || '|||' || }, map { "coalesce(($_), '')" } @queries);
	my @lines = split /\|\|\|/, $answer, -1;
	return map { ($tables[$_] => $lines[$_]) } 0 .. $#tables;
}

# Returns the condition for the rows that the write entitles the batch to leave.
sub excused_rows
{
	my ($race) = @_;
	return 'true' if $race->{is_large};
	return $race->{blocks} if $race->{is_lasting};
	return $race->{locks_row} ? "serial_number = $race->{target}" : 'false';
}

# Deletes the selected rows, except those with these numbers. Returns:
#
#	spared		the number of the selected rows that stay
#	obstacles	of those, the number that have a different copy, or a child which the procedure must refuse
#	unexcused	and the number that have no reason to stay
#	taken		the number of deleted rows
#	moved		the list of those and of the different copy
#	problem		why the procedure must not delete them, if it must not
sub plain_delete
{
	my ($race, $source, $numbers) = @_;
	my ($table, $selected) = @$race{qw(table selected)};
	my $stays = "serial_number = ANY ('$numbers')";
	my $is_obstacle = $race->{refuses_children} ? 'serial_number IN (SELECT serial_number FROM line)' : 'false';
	$is_obstacle = "($is_obstacle OR serial_number = $race->{different_row})";
	my %deletion;

	# Count the selected rows.
	(@deletion{qw(spared obstacles unexcused taken)}, my $parents) = split /\|/, run($source, <<"END");
SELECT count(*) FILTER (WHERE $stays),
	count(*) FILTER (WHERE $stays AND $is_obstacle),
	count(*) FILTER (WHERE $stays AND NOT ($is_obstacle OR @{[ excused_rows($race) ]})),
	count(*) FILTER (WHERE NOT $stays),
	count(*) FILTER (WHERE NOT $stays AND $is_obstacle)
FROM $table
WHERE $selected
END
	return (%deletion, problem => 'a row with a child or a different copy is deleted') if $parents;

	# Delete the others.
	my $copy = $race->{different_row} ? "UNION ALL VALUES ($race->{different_row}, 1, -1)" : '';
	$deletion{moved} = run($source, "WITH gone AS (DELETE FROM $table WHERE $selected AND NOT $stays RETURNING *)"
		  . listing_of("gone $copy", $item_columns));
	return %deletion;
}

# Runs the write, and returns its summary. A write that has failed leaves nothing.
sub plain_write
{
	my ($race, $source) = @_;
	my $answer = $source->query(join ';', 'SAVEPOINT write', @{ $race->{sql} });
	run($source, 'ROLLBACK TO write') if error_of($answer);
	return summary_of($answer);
}

# Restores the first rows of the source, runs one order, and rolls all that back. Returns the keys of
# plain_delete(), and in "state" what the race should have left.
sub run_order
{
	my ($race, $source, $order, $numbers) = @_;
	run($source, join ';', 'BEGIN', 'SET LOCAL session_replication_role = replica',
		(map { "DELETE FROM $_" } tables_of($race)),
		$race->{fill}, 'SET LOCAL session_replication_role = origin', 'SET CONSTRAINTS ALL IMMEDIATE');
	my $written = $order eq 'write first' ? plain_write($race, $source) : DEADLOCK;
	my %outcome = (order => $order, plain_delete($race, $source, $numbers));
	$written = plain_write($race, $source) if $order eq 'write last';
	$outcome{state} = { contents_of($race, $source), write => $written };
	$outcome{state}{destination} = $outcome{moved} // '' if $race->{procedure} eq 'move';
	run($source, 'ROLLBACK');
	return \%outcome;
}

# Returns how the actual state differs from that of an order, or an empty text.
sub difference_of
{
	my ($outcome, $actual) = @_;
	return $outcome->{problem} if $outcome->{problem};
	my @parts;
	foreach my $name (grep { $actual->{$_} ne $outcome->{state}{$_} } sort keys %$actual)
	{
		my %surplus;
		$surplus{$_}++ foreach $actual->{$name} =~ /\(.*?\)(?= \(|$)|\S+/g;
		$surplus{$_}-- foreach $outcome->{state}{$name} =~ /\(.*?\)(?= \(|$)|\S+/g;
		my @rows = map { ($surplus{$_} > 0 ? '+' : '-') . $_ } grep { $surplus{$_} } sort keys %surplus;
		push @parts, join ' ', $name, grep { defined } @rows[ 0 .. 3 ];
	}
	return join '; ', @parts;
}

# Can a chunk need over half of the statement_timeout? The batch's measurement includes up to two round trips. A
# trigger that catches lock timeouts waits again for each row.
sub needs_half_of_timeout
{
	my ($race, $seen) = @_;
	return 0 if !$race->{timeout};
	my $seconds = $race->{slowness} + 2 * $race->{round_trip} / 1000;
	return 2 * $seconds > $race->{timeout} || ($race->{handler} && $seen->{slow_runs});
}

# Returns what is wrong with the call's error, given an order that explains the tables.
sub fault_of_error
{
	my ($race, $outcome, $seen, $error) = @_;
	return '' if $error =~ /23503|23001|55000/ && $race->{refuses_children} && $outcome->{obstacles};
	return '' if $error eq '23000' && $race->{different_row};
	return '' if $error eq CANCELED && needs_half_of_timeout($race, $seen);
	my $may_give_up = $race->{is_lasting} && (!$outcome->{taken} || $outcome->{spared} >= MAX_BLOCKED_ROWS);
	return $error eq BLOCKED && $may_give_up ? '' : "the call fails with $error";
}

# The same for all of its messages.
sub fault_of_call
{
	my ($race, $outcome, $seen) = @_;
	my $messages = $seen->{messages};
	my $error = error_of($messages);
	my $fault = $error && fault_of_error($race, $outcome, $seen, $error);
	return $fault if $fault;

	# These errors can end a call before its last chunk.
	return '' if $error eq BLOCKED || $error eq CANCELED || $error eq '55000';
	my ($taken) = $messages =~ /NOTICE:  00000: (?:moved|purged) (\d+) rows? of (?!.* so far)/;
	my $left = sum0 $messages =~ /(?|left (\d+) locked|\(left (\d+) row|lost track of (\d+))/g;
	return 'the call leaves rows, and does not say so' if $outcome->{spared} > $left;

	# A cascade would have ended the call with 55000. In the search for a different copy, it holds back its chunk.
	my $is_refused = $race->{different_row} && $race->{action} =~ /CASCADE|SET NULL/ && $outcome->{obstacles} > 1;
	return NEEDLESS if $outcome->{unexcused} && !$is_refused;
	return 'the call reports a wrong number of rows' if ($taken // -1) != $outcome->{taken};
	return 'the call succeeds, although all rows were blocked' if !$error && $race->{is_lasting} && !$outcome->{taken};
	return '';
}

# Can a stall of the machine have caused the fault of this result? A stalled chunk permits a deadlock, and 57014. A
# stalled test can miss each short wait, and so keep its locks until the batch gives up.
sub is_fault_of_time
{
	my ($result) = @_;
	my $fault = $result->{fault};
	return 1 if $fault eq VICTIM || $fault eq 'the call fails with ' . CANCELED;
	return $result->{seconds} > PATIENCE && ($fault eq NEEDLESS || $fault eq 'the call fails with ' . BLOCKED);
}

# judge($race, $seen, $answer, $source, $destination): takes what ZkBatchLanes has seen of the call, the application's
# answer, and a session in each database. Returns:
#
#	error		the SQLSTATE of the call, or an empty text
#	written		that of the write, or its values
#	fault		what is wrong, or an empty text
#	details		how the tables differ from those of each order
#	order		the first order that explains the tables, if one does. Then also:
#	spared		the number of selected rows that the call has left
#	taken		and the number that it has deleted
sub judge
{
	my ($race, $seen, $answer, $source, $destination) = @_;
	my %verdict = (error => error_of($seen->{messages}), written => summary_of($answer));
	my %actual = (contents_of($race, $source), write => $verdict{written});
	$actual{destination} = run($destination, listing_of('item', $item_columns)) if $destination;
	my $numbers = run($source, q{SELECT coalesce(array_agg(serial_number), '{}') FROM item});

	my $is_victim = $verdict{written} eq DEADLOCK;
	my (@explaining, @details);
	foreach my $order ($is_victim ? 'no write' : ('write first', 'write last'))
	{
		my $outcome = run_order($race, $source, $order, $numbers);
		my $difference = difference_of($outcome, \%actual);
		push @details, "$order: $difference" if $difference;
		next if $difference;
		push @explaining, { %$outcome{qw(order spared taken)}, fault => fault_of_call($race, $outcome, $seen) };
		last if !$explaining[-1]{fault};
	}
	my $best = (first { !$_->{fault} } @explaining) // $explaining[0] // { fault => 'no serial order has this result' };
	$best->{fault} ||= VICTIM if $is_victim && !$seen->{slow_runs};
	return (%verdict, %$best, details => join "\n", @details);
}

1;
