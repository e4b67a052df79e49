# Random mixes of rows that a purge or a move cannot take. The batch must take all other rows, and its error must
# name a row that is at fault. BATCH_SEED and BATCH_MIXES choose the mixes.
#
#	kept		a trigger prevents the deletion
#	referenced	a row of another table refers to it
#	blocked		the application has locked a row that the trigger updates
#	locked		the application has locked the row itself, which can also be of another kind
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

start_rig();
my $seed = $ENV{BATCH_SEED} // 1;
srand $seed;
note "seed $seed";

sub pick { my (@choices) = @_; return $choices[ rand @choices ]; }

sub chunks_of
{
	my ($mix) = @_;
	my @ids = 1 .. $mix->{rows};
	my @chunks;
	push @chunks, [ splice @ids, 0, $mix->{chunk_rows} ] while @ids;
	return @chunks;
}

# Returns those of the ids whose rows are of this kind, and are not skipped as locked.
sub of_kind
{
	my ($mix, $kind, @ids) = @_;
	return grep { ($mix->{kinds}{$_} // '') eq $kind && !$mix->{locked}{$_} } @ids;
}

# Returns the chunk that ends the call, because its only fault is a kept row.
sub refused_chunk
{
	my ($mix) = @_;
	return first { of_kind($mix, 'kept', @$_) && !of_kind($mix, 'referenced', @$_) && !of_kind($mix, 'blocked', @$_) }
	  chunks_of($mix);
}

sub generate
{
	my ($number, $blocks) = @_;
	my ($rows, $chunk_rows) = @{ pick([ 30, 7 ], [ 300, 100 ], [ 1000, 1000 ], [ 1500, 400 ], [ 3000, 1000 ]) };
	my $mix = {
		table => "item$number", procedure => pick(qw(purge move)), from => pick(qw(live here)),
		rows => $rows, chunk_rows => $chunk_rows, kinds => {}, locked => {} };
	my @ids = shuffle 1 .. $rows;
	my @counts = $rows < 1000 || $blocks ? (0, 1, 1, 3) : (0, 1, 1, 3, 10, LIMIT / 2 - 5);
	$mix->{kinds}{$_} = 'kept' foreach splice @ids, 0, pick(@counts);
	$mix->{kinds}{$_} = 'referenced' foreach splice @ids, 0, pick(@counts);
	$mix->{kinds}{$_} = 'blocked' foreach splice @ids, 0, $blocks ? pick(1, 3) : 0;
	$mix->{locked}{$_} = 1 foreach splice(@ids, 0, pick(@counts)), grep { rand() < 0.1 } sort keys %{ $mix->{kinds} };

	# Most mixes get a further faulty row wherever a kept row would end the call.
	my $is_complete = rand() < 0.8;
	while ($is_complete && (my $chunk = refused_chunk($mix)))
	{
		my $id = first { !$mix->{kinds}{$_} && !$mix->{locked}{$_} } shuffle @$chunk;
		last if !$id;
		$mix->{kinds}{$id} = $blocks ? pick(qw(referenced blocked)) : 'referenced';
	}
	return $mix;
}

# Returns an SQL array of the rows of this kind, whether they are locked or not.
sub array_of
{
	my ($mix, $kind) = @_;
	return "'{" . join(',', grep { $mix->{kinds}{$_} eq $kind } keys %{ $mix->{kinds} }) . "}'::int[]";
}

# Creates the tables, takes the application's locks, and sends the call.
sub start
{
	my ($mix) = @_;
	my $table = $mix->{table};
	run('archive', "CREATE TABLE $table (id int PRIMARY KEY)");
	run($mix->{from}, <<"END");
CREATE TABLE $table (id int PRIMARY KEY);
INSERT INTO $table SELECT generate_series(1, $mix->{rows});
CREATE TABLE ${table}_note (item int PRIMARY KEY REFERENCES $table);
INSERT INTO ${table}_note SELECT unnest(@{[ array_of($mix, 'referenced') ]});
CREATE TABLE ${table}_log (item int PRIMARY KEY, deleted boolean);
INSERT INTO ${table}_log SELECT unnest(@{[ array_of($mix, 'blocked') ]});
CREATE FUNCTION ${table}_keep() RETURNS trigger LANGUAGE plpgsql AS \$\$
BEGIN
	IF OLD.id = ANY (@{[ array_of($mix, 'blocked') ]}) THEN
		UPDATE ${table}_log SET deleted = true WHERE item = OLD.id;
	END IF;
	RETURN CASE WHEN OLD.id <> ALL (@{[ array_of($mix, 'kept') ]}) THEN OLD END;
END \$\$;
CREATE TRIGGER keep BEFORE DELETE ON $table FOR EACH ROW EXECUTE FUNCTION ${table}_keep()
END
	$mix->{application} = session_in($mix->{from});
	run($mix->{application}, <<"END");
BEGIN;
SELECT FROM app.${table}_log FOR UPDATE;
SELECT FROM app.$table WHERE id = ANY ('{@{[ join ',', keys %{ $mix->{locked} } ]}}') FOR UPDATE
END
	$mix->{caller} = caller_session();
	run($mix->{caller}, "SELECT zk_lock_acquire('$table')");
	$mix->{caller}->send(call_of($mix->{procedure}, from => $mix->{from}, table => $table,
		more => "chunk_rows => $mix->{chunk_rows}, resource => '$table'"));
	return $mix;
}

# Returns the errors that the manual permits at the end of the call, as "SQLSTATE" or "SQLSTATE ROW".
sub permitted_errors
{
	my ($mix) = @_;
	my @referenced = of_kind($mix, 'referenced', 1 .. $mix->{rows});
	return '55000' if refused_chunk($mix);
	return 'none' if !@referenced;
	return (map { "23503 $_" } @referenced), map { "55000 $_" } of_kind($mix, 'kept', 1 .. $mix->{rows});
}

sub judge
{
	my ($mix) = @_;
	my $answer = $mix->{caller}->wait // 'no answer';
	$mix->{$_}->quit foreach qw(caller application);

	my $end = (refused_chunk($mix) // [ $mix->{rows} + 1 ])->[0];
	my $stays = sub { return $_ >= $end || $mix->{kinds}{$_} || $mix->{locked}{$_} };
	my $label = "$mix->{procedure} of $mix->{table} in $mix->{from}, "
	  . join ', ', map { scalar(of_kind($mix, $_, 1 .. $mix->{rows})) . " $_" } qw(kept referenced blocked);
	is(ids($mix->{from}, $mix->{table}), join(' ', grep { $stays->() } 1 .. $mix->{rows}), "$label: the rows that stay");
	is(ids('archive', $mix->{table}), join(' ', grep { !$stays->() } 1 .. $mix->{rows}), "$label: the archive")
	  if $mix->{procedure} eq 'move';

	my $error = join(' ', $answer =~ /ERROR:  (\w+)/, $answer =~ /the first with "id" = (\d+)/) || 'none';
	ok((any { $_ eq $error } permitted_errors($mix)), "$label: the error is $error") or diag $answer;
	return;
}

tables(map { ($_ => '') } qw(live here archive));
my $number = 0;
judge(start(generate(++$number, 0))) foreach 1 .. $ENV{BATCH_MIXES} // 40;
judge($_) foreach map { start(generate(++$number, 1)) } 1 .. BLOCKED_MIXES;

stop_rig();
done_testing();
