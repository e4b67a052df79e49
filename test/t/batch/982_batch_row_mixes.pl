# Random mixes of rows that a batch cannot take. The batch must take all other rows, its messages must count those
# that stay, and its error must name a row that is at fault. BATCH_SEED and BATCH_MIXES choose the mixes.
#
#	kept		a trigger prevents the deletion, always or because the row is the last of its group
#	referenced	a row of another table refers to it, or a row of its own table that stays
#	invalid		it violates a constraint of the destination
#	blocked		the application has locked a row that the trigger updates
#	locked		the application has locked the row itself, which can also be of another kind
#
# A follower is not at fault: the trigger keeps it only while an earlier row exists. Only invalid rows concern a copy.
#
# Either coordinator will do.

use strict;
use warnings;

use List::Util qw(any first shuffle);
use Test::More;
use ZkBatchRig qw(start_rig stop_rig session_in caller_session run call_of tables ids);
use ZkTest;

# The manual's limit for bad rows, and for blocked ones.
use constant LIMIT => 100;

# A blocked chunk takes 20 s, so this many mixes with blocked rows run side by side.
use constant BLOCKED_MIXES => 8;

use constant FAMILY => 'move_with_children';

start_rig();
my $seed = $ENV{BATCH_SEED} // 1;
srand $seed;
note "seed $seed";

sub pick { my (@choices) = @_; return $choices[ rand @choices ]; }

# Returns the chunks in the order of the batch. That begins with the highest key if the table refers to itself.
sub chunks_of
{
	my ($mix) = @_;
	my @ids = 1 .. $mix->{rows};
	@ids = reverse @ids if $mix->{is_tree};
	my @chunks;
	push @chunks, [ splice @ids, 0, $mix->{chunk_rows} ] while @ids;
	return @chunks;
}

# Returns those of the ids whose rows are of these kinds, and are not skipped as locked.
sub of_kind
{
	my ($mix, $kinds, @ids) = @_;
	return grep { ($mix->{kinds}{$_} // '') =~ /^(?:$kinds)$/ && !$mix->{locked}{$_} } @ids;
}

# Returns the chunk that ends the call, because its only fault is a kept row. In a table that refers to itself, no
# chunk does that after rows were left. A parent is deleted together with an invalid child in its chunk, because the
# deletion comes before the insertion.
sub refused_chunk
{
	my ($mix) = @_;
	return if $mix->{procedure} eq FAMILY;
	foreach my $chunk (chunks_of($mix))
	{
		my %is_free = map { ($mix->{parent}{$_} // 0 => 1) } of_kind($mix, 'invalid', @$chunk);
		my $fails = grep { !$is_free{$_} } of_kind($mix, 'referenced|blocked', @$chunk);
		return $chunk if !$fails && of_kind($mix, 'kept', @$chunk);
		return if $mix->{is_tree} && ($fails || of_kind($mix, 'invalid', @$chunk));
	}
	return;
}

# Adds a group of rows, whose last one the trigger keeps. Any member in that row's chunk can stay in its place.
sub add_group
{
	my ($mix, @members) = @_;
	my %is_member = map { ($_ => 1) } @members;
	my $final = first { @$_ } map { [ grep { $is_member{$_} } @$_ ] } reverse chunks_of($mix);
	$mix->{group}{$_} = $final->[-1] foreach @members;
	$mix->{stands_for}{$_} = $final->[-1] foreach @$final;
	$mix->{kinds}{ $final->[-1] } = 'kept';
	return;
}

# Lets a row refer to one with a lower key, which then stays if its child does. A locked child would block it.
sub add_parent
{
	my ($mix, $child, $free) = @_;
	my $at = first { $free->[$_] < $child } 0 .. $#$free;
	return if !defined $at || $mix->{locked}{$child};
	my $parent = $mix->{parent}{$child} = splice @$free, $at, 1;
	$mix->{kinds}{$parent} = 'referenced' if $mix->{kinds}{$child};
	return;
}

# Chooses the rows that concern a deletion. It takes them from the shuffled ids that have no role yet.
sub add_source_faults
{
	my ($mix, $free, $blocks, @counts) = @_;
	$mix->{kinds}{$_} = 'kept' foreach splice @$free, 0, pick(@counts);
	$mix->{kinds}{$_} = 'referenced' foreach splice @$free, 0, pick(@counts);
	$mix->{kinds}{$_} = 'blocked' foreach splice @$free, 0, $blocks ? pick(1, 3) : 0;
	my @faulty = sort keys %{ $mix->{kinds} };
	$mix->{locked}{$_} = 1 foreach splice(@$free, 0, pick(@counts)), grep { rand() < 0.1 } @faulty;
	$mix->{notes} = [ grep { $mix->{kinds}{$_} eq 'referenced' } @faulty ];
	add_group($mix, splice @$free, 0, pick(2, 3)) foreach 1 .. pick(0, 0, 1, 2);

	# In a tree, the order of the chunks is not that of the deletions within one. Beside a group, a follower can
	# stay until the next call; see probe() in bad_rows.c.
	foreach (1 .. ($mix->{is_tree} || %{ $mix->{group} } ? 0 : pick(0, 1, 2)))
	{
		my ($leader, $follower) = sort { $a <=> $b } splice @$free, 0, 2;
		$mix->{leader}{$follower} = $leader;
	}
	add_parent($mix, pick(@faulty, shift @$free), $free) foreach 1 .. ($mix->{is_tree} ? pick(0, 1) : 0);
	return;
}

sub generate
{
	my ($number, $blocks) = @_;
	my ($rows, $chunk_rows) = @{ pick([ 30, 7 ], [ 300, 100 ], [ 1000, 1000 ], [ 1500, 400 ], [ 3000, 1000 ]) };
	my $procedure = pick(qw(purge purge move move), FAMILY, FAMILY, $blocks ? () : 'copy');
	my $mix = {
		table => "item$number", procedure => $procedure, from => pick(qw(live here)), rows => $rows,
		chunk_rows => $chunk_rows, is_tree => pick(0, 0, 1) && $procedure ne 'copy', notes => [],
		line_key => pick('', 'ON DELETE CASCADE'), map { ($_ => {}) } qw(kinds locked group stands_for leader parent) };
	my @free = shuffle 1 .. $rows;
	my @counts = $rows < 1000 || $blocks || $mix->{is_tree} ? (0, 1, 1, 3) : (0, 1, 1, 3, 10, LIMIT / 2 - 10);
	$mix->{kinds}{$_} = 'invalid' foreach splice @free, 0, $procedure eq 'purge' ? 0 : pick(0, 0, 1, 2);
	return $mix if $procedure eq 'copy';
	add_source_faults($mix, \@free, $blocks, @counts);

	# Most mixes get a further faulty row wherever a kept row would end the call.
	my $is_complete = rand() < 0.8;
	while ($is_complete && (my $chunk = refused_chunk($mix)))
	{
		my %is_in_chunk = map { ($_ => 1) } @$chunk;
		my $id = first { $is_in_chunk{$_} } @free;
		last if !$id;
		$mix->{kinds}{$id} = $blocks ? pick(qw(referenced blocked)) : 'referenced';
		push @{ $mix->{notes} }, $id if $mix->{kinds}{$id} eq 'referenced';
	}
	return $mix;
}

sub array { my (@ids) = @_; return "'{" . join(',', @ids) . "}'::int[]"; }

# Returns an SQL array of the rows that are of this kind by themselves, whether they are locked or not.
sub array_of
{
	my ($mix, $kind) = @_;
	return array(grep { $mix->{kinds}{$_} eq $kind && !$mix->{group}{$_} } keys %{ $mix->{kinds} });
}

# Returns the expression for a column that most rows leave null.
sub column
{
	my ($values) = @_;
	return join ' ', 'CASE id WHEN 0 THEN 0', (map { "WHEN $_ THEN $values->{$_}" } keys %$values), 'END';
}

sub create_tables
{
	my ($mix) = @_;
	my $table = $mix->{table};
	my $columns = 'id int PRIMARY KEY, parent int, team int, leader int';
	run('archive', <<"END");
CREATE TABLE $table ($columns, CHECK (id <> ALL (@{[ array_of($mix, 'invalid') ]})));
CREATE TABLE ${table}_line (id int PRIMARY KEY)
END
	run($mix->{from}, <<"END");
CREATE TABLE $table ($columns @{[ $mix->{is_tree} ? ", FOREIGN KEY (parent) REFERENCES $table" : '' ]});
CREATE INDEX ON $table (parent);
INSERT INTO $table SELECT id, @{[ join ', ', map { column($mix->{$_}) } qw(parent group leader) ]}
	FROM generate_series(1, $mix->{rows}) id;
CREATE TABLE ${table}_note (item int PRIMARY KEY REFERENCES $table);
INSERT INTO ${table}_note SELECT unnest(@{[ array(@{ $mix->{notes} }) ]});
CREATE TABLE ${table}_log (item int PRIMARY KEY, deleted boolean);
INSERT INTO ${table}_log SELECT unnest(@{[ array_of($mix, 'blocked') ]});
CREATE FUNCTION ${table}_keep() RETURNS trigger LANGUAGE plpgsql AS \$\$
BEGIN
	IF OLD.id = ANY (@{[ array_of($mix, 'blocked') ]}) THEN
		UPDATE ${table}_log SET deleted = true WHERE item = OLD.id;
	ELSIF OLD.team IS NOT NULL THEN
		RETURN CASE WHEN EXISTS (SELECT FROM $table WHERE team = OLD.team AND id <> OLD.id) THEN OLD END;
	ELSIF OLD.leader IS NOT NULL THEN
		RETURN CASE WHEN NOT EXISTS (SELECT FROM $table WHERE id = OLD.leader) THEN OLD END;
	END IF;
	RETURN CASE WHEN OLD.id <> ALL (@{[ array_of($mix, 'kept') ]}) THEN OLD END;
END \$\$;
CREATE TRIGGER keep BEFORE DELETE ON $table FOR EACH ROW EXECUTE FUNCTION ${table}_keep()
END
	run($mix->{from}, <<"END") if $mix->{procedure} eq FAMILY;
CREATE TABLE ${table}_line (id int PRIMARY KEY REFERENCES $table $mix->{line_key});
INSERT INTO ${table}_line SELECT id FROM $table
END
	return;
}

# Creates the tables, takes the application's locks, and sends the call.
sub start
{
	my ($mix) = @_;
	my $table = $mix->{table};
	create_tables($mix);
	$mix->{application} = session_in($mix->{from});
	run($mix->{application}, <<"END");
BEGIN;
SELECT FROM app.${table}_log FOR UPDATE;
SELECT FROM app.$table WHERE id = ANY (@{[ array(keys %{ $mix->{locked} }) ]}) FOR UPDATE
END
	$mix->{caller} = caller_session();
	run($mix->{caller}, "SELECT zk_lock_acquire('$table')");
	my $children = $mix->{procedure} eq FAMILY ? ", children => ARRAY['${table}_line']" : '';
	$mix->{caller}->send(call_of($mix->{procedure}, from => $mix->{from}, table => $table,
		more => "chunk_rows => $mix->{chunk_rows}, resource => '$table'$children"));
	return $mix;
}

# Returns the errors that the manual permits at the end of the call, as "SQLSTATE" or "SQLSTATE ROW".
sub permitted_errors
{
	my ($mix) = @_;
	my $is_family = $mix->{procedure} eq FAMILY;
	my %code = (referenced => 23503, invalid => 23514, kept => $is_family ? 23000 : 55000);
	return '55000' if refused_chunk($mix);
	return 'none' if !of_kind($mix, $is_family ? 'referenced|invalid|kept' : 'referenced|invalid', 1 .. $mix->{rows});
	return map { "$code{ $mix->{kinds}{$_} } $_" } of_kind($mix, 'referenced|invalid|kept', 1 .. $mix->{rows});
}

# Returns the ids of the rows that the batch must not take.
sub expected_to_stay
{
	my ($mix) = @_;
	my $refused = refused_chunk($mix);
	my @order = map { @$_ } chunks_of($mix);
	my $end = first { $refused && $order[$_] == $refused->[0] } 0 .. $#order;
	my @unreached = splice @order, $end // @order;
	my @staying = sort { $a <=> $b } @unreached, grep { $mix->{kinds}{$_} || $mix->{locked}{$_} } @order;
	return @staying;
}

# Checks the tables. If another member of a group has stayed than its last, it counts as that one.
sub judge_rows
{
	my ($mix, $label) = @_;
	my $table = $mix->{table};
	my @source = split / /, ids($mix->{from}, $table);
	my @expected = expected_to_stay($mix);
	my %stays = map { ($_ => 1) } $mix->{procedure} eq 'copy' ? @expected : @source;
	my $taken = join ' ', grep { !$stays{$_} } 1 .. $mix->{rows};
	my %is_expected = map { ($_ => 1) } @expected;
	my @found = sort { $a <=> $b } map { $is_expected{$_} ? $_ : $mix->{stands_for}{$_} // $_ } @source;

	@expected = 1 .. $mix->{rows} if $mix->{procedure} eq 'copy';
	is("@found", "@expected", "$label: the rows that stay");
	is(ids('archive', $table), $taken, "$label: the archive") if $mix->{procedure} ne 'purge';
	is_deeply([ map { ids($_, "${table}_line") } $mix->{from}, 'archive' ], [ "@source", $taken ], "$label: the children")
	  if $mix->{procedure} eq FAMILY;
	return;
}

# Checks the numbers in the messages. Beside a blocked row, a kept one can count as locked, except in a family.
sub judge_counts
{
	my ($mix, $label, $answer) = @_;
	my @all = 1 .. $mix->{rows};
	my ($locked) = ($answer =~ /WARNING:.* left (\d+) locked row/, 0);
	my ($bad) = ($answer =~ /\(left (\d+) rows?\)/, 0);
	my $least_locked = keys(%{ $mix->{locked} }) + of_kind($mix, 'blocked', @all);
	my $may_count_kept = of_kind($mix, 'blocked', @all) && $mix->{procedure} ne FAMILY;
	my $most_locked = $least_locked + ($may_count_kept ? of_kind($mix, 'kept', @all) : 0);
	my @staying = expected_to_stay($mix);
	ok($locked >= $least_locked && $locked <= $most_locked && $locked + $bad == @staying,
		"$label: $locked rows are called locked, and $bad bad") or diag $answer;
	return;
}

sub judge
{
	my ($mix) = @_;
	my $answer = $mix->{caller}->wait // 'no answer';
	$mix->{$_}->quit foreach qw(caller application);

	my $label = "$mix->{procedure} of @{[ $mix->{is_tree} ? 'the tree ' : '' ]}$mix->{table} in $mix->{from}, "
	  . join ', ', map { scalar(of_kind($mix, $_, 1 .. $mix->{rows})) . " $_" } qw(kept referenced invalid blocked);
	judge_rows($mix, $label);
	judge_counts($mix, $label, $answer) if !refused_chunk($mix);

	my @named = map { $mix->{stands_for}{$_} // $_ } $answer =~ /The first row that was left has "id" = (\d+)/;
	my $error = join(' ', $answer =~ /ERROR:  (\w+)/, @named) || 'none';
	ok((any { $_ eq $error } permitted_errors($mix)), "$label: the error is $error") or diag $answer;
	return;
}

tables(map { ($_ => '') } qw(live here archive));
my $number = 0;
judge(start(generate(++$number, 0))) foreach 1 .. $ENV{BATCH_MIXES} // 80;
judge($_) foreach map { start(generate(++$number, 1)) } 1 .. BLOCKED_MIXES;

stop_rig();
done_testing();
