# guard - what the guard at a table costs, beside a trigger that does nothing
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use BenchMeasure;
use BenchPage;
use BenchRuns;
use BenchServer;

# INSERT ... SELECT into an unlogged table, whose trigger is a function in C that does nothing, or
# the guard, with the token presented in the transaction or in a column of each row.
my %trigger = (noop => 'noop()', guard => q{zk_fence_guard('r')}, column => q{zk_fence_guard('r', 'token')});
my %label = (
	'statement guard' => 'FOR EACH STATEMENT',
	'row guard' => 'FOR EACH ROW',
	'row column' => 'FOR EACH ROW, the token in a column');

sub section_guard
{
	my $rows = 200_000 * $seconds;
	my $server = BenchServer->new('guard', conf => "fsync = off\nautovacuum = off\nshared_buffers = 512MB\njit = off");
	my $session = $server->session;
	$session->query("CREATE EXTENSION zklock; CREATE FUNCTION noop() RETURNS trigger LANGUAGE c AS '$work/noop_trigger', 'noop_trigger'");
	my @kinds = ('statement noop', 'statement guard', 'row noop', 'row guard', 'row column');
	foreach my $kind (@kinds)
	{
		my ($level, $function) = split ' ', $kind;
		my $table = $kind =~ tr/ /_/r;
		$session->query("CREATE UNLOGGED TABLE $table (id int, token bigint, body text);
			CREATE TRIGGER t BEFORE INSERT ON $table FOR EACH $level EXECUTE FUNCTION $trigger{$function}");
	}
	my $now = q{SELECT split_part(pg_read_file('/proc/self/schedstat'), ' ', 1)};
	my $insert = sub {
		my ($table) = @_;
		$session->query("TRUNCATE $table; CHECKPOINT; BEGIN");
		$session->query(q{SELECT zk_fence_check('r', 1)});
		# the backend's own CPU time is what the trigger costs
		my $before = $session->query($now);
		$session->query("INSERT INTO $table SELECT i, 1, 'some text of a usual length' FROM generate_series(1, $rows) i");
		my $after = $session->query($now);
		$session->query('COMMIT');
		return { ms => ($after - $before) / 1e6 };
	};
	my $r = take_turns($runs, map { my $table = tr/ /_/r; ($_ => sub { return $insert->($table) }) } @kinds);
	$session->close;
	$server->stop;
	foreach my $kind (grep { $label{$_} } @kinds)
	{
		my $noop = $kind =~ s/ .*/ noop/r;
		figure("guard at a table, $label{$kind}: CPU time compared with a trigger that does nothing",
			sprintf('%s ms for %s rows, nothing %s ms', number($r->{$kind}{ms}), number($rows), number($r->{$noop}{ms})),
			[ ratios($r, $kind, $noop, 'ms') ]);
	}
	note('Guard: both sides include the INSERT. The token is presented once for all rows. Each row then costs a comparison, and '
			. 'reading the token column if there is one.');
	return;
}

1;
