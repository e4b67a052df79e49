# ZkFamilyCases - generate a move with children: its tables and rows, and one write of an application beside it.
# A seed determines each case.
#
# The tables t0, t1 and so on form a tree below t0. Besides its keys, each row has a "serial_number" that is unique
# in its table, and an "amount". The number of a family is that of its row in t0.
#
# At most one family is *flawed*: something in the source or the destination must keep it from moving. The write
# concerns other families.
#
# A table can have *further keys* to earlier tables. A row *connects* two families if such a key leads to another
# family than its own. Two families can be connected from the start, and the write can connect two others.
#
# Copyright (c) 2026, zklock developers

package ZkFamilyCases;

use strict;
use warnings;

use Digest::MD5 qw(md5);
use Exporter 'import';
use List::Util qw(any shuffle);
use ZkBatchTables qw(generate_key own_types pick);
use ZkFamilyRig qw(row_trigger);

our @EXPORT_OK = qw(generate_family_case members_query connected_query);

use constant FAMILIES => 6;

# The serial number of a row that the application, a trigger or a flaw adds.
use constant NEW_ROW => 900;

sub chance { my ($probability) = @_; return rand() < $probability; }
sub names_of { my ($columns, $alias) = @_; return join ', ', map { ($alias ? "$alias." : '') . $_->{name} } @$columns; }

# Returns the condition that a child row refers to a row of its parent table.
sub refers
{
	my ($table, $child, $parent) = @_;
	return '(' . names_of($table->{tie}, $child) . ') = (' . names_of($table->{parent}{referenced}, $parent) . ')';
}

# A table has these keys:
#
#	name, parent
#	own			the columns of its key that follow from its serial number
#	tie			the columns of its foreign key, which can be a part of its key
#	is_required	those columns are NOT NULL
#	further		its further keys. Each has a "parent", a "tie", an "action" and a "timing", as a table does
#	key
#	referenced	the columns to which its children refer: the key, or the serial number
#	rows		for each serial number, that of the parent and of the family. A row without a parent has 0
sub generate_table
{
	my ($number, $parent, @earlier) = @_;
	my %table = (name => "t$number", parent => $parent, own => [ generate_key(pick(1, 1, 2)) ], tie => []);
	if ($parent)
	{
		my @types = map { $_->{type} } @{ $parent->{referenced} };
		$table{tie} = [ map { { name => "parent$_", type => $types[$_] } } 0 .. $#types ];
		$table{action} = pick('NO ACTION', 'NO ACTION', 'RESTRICT', 'CASCADE', 'CASCADE', 'SET NULL');
		$table{timing} = pick('', '', 'INITIALLY DEFERRED');
	}
	$table{is_identified} = $parent && $table{action} ne 'SET NULL' && chance(0.3);
	$table{key} = [ $table{is_identified} ? @{ $table{tie} } : (), @{ $table{own} } ];
	my $further = $parent && $table{action} ne 'SET NULL' ? pick(0, 0, 0, 1, 1, 2) : 0;
	$table{is_required} = $table{is_identified} || $further && chance(0.95);
	$table{is_partitioned} = chance(0.2);
	$table{has_numbers} = !$table{is_partitioned} && chance(0.15);
	$table{referenced} = $table{has_numbers} ? [ { name => 'serial_number', type => 'int' } ] : $table{key};

	my @parents = $parent ? sort { $a <=> $b } keys %{ $parent->{rows} } : ();
	@parents = shuffle map { ($_) x pick(0, 1, 1, 2, $parent->{parent} ? 1 : 3) } @parents;
	push @parents, 0 if $parent && !$table{is_required} && chance(0.2);
	$table{rows} = { map { ($_ => { family => $_ }) } $parent ? () : 1 .. FAMILIES };
	$table{rows}{ $_ + 1 } = { parent => $parents[$_],
		family => $parents[$_] && $parent->{rows}{ $parents[$_] }{family} }
	  foreach 0 .. $#parents;
	$table{further} = [ map { generate_further_key(\%table, $_, pick(@earlier)) } 1 .. $further ];
	return \%table;
}

# The key's "targets" map the serial numbers of most rows to that of a row in the same family. The others have nulls.
sub generate_further_key
{
	my ($table, $number, $parent) = @_;
	my @types = map { $_->{type} } @{ $parent->{referenced} };
	my %key = (parent => $parent, timing => pick('', '', 'INITIALLY DEFERRED'));
	$key{tie} = [ map { { name => "further${number}_$_", type => $types[$_] } } 0 .. $#types ];
	$key{action} = pick(($table->{action}) x 5, 'SET NULL', 'SET NULL', 'NO ACTION', 'CASCADE');
	foreach my $row (grep { chance(0.8) } rows_in($table, 1 .. FAMILIES))
	{
		$key{targets}{$row} = pick(rows_in($parent, $table->{rows}{$row}{family}));
	}
	return \%key;
}

sub further_columns_of { my ($table) = @_; return map { @{ $_->{tie} } } @{ $table->{further} }; }

# Returns the generated columns of a table.
sub columns_of { my ($table) = @_; return (@{ $table->{own} }, @{ $table->{tie} }); }

# Returns the definition of a table's tie, or of a further key. $options replaces its action and its timing.
sub foreign_key
{
	my ($key, $options) = @_;
	return sprintf 'FOREIGN KEY (%s) REFERENCES ~%s (%s) ON UPDATE CASCADE %s', names_of($key->{tie}),
	  $key->{parent}{name}, names_of($key->{parent}{referenced}), $options // "ON DELETE $key->{action} $key->{timing}";
}

# Returns the statements that create a table. "~" stands for the prefix of the names.
sub definition
{
	my ($table, $is_partitioned, $has_keys, $options) = @_;
	my $name = "~$table->{name}";
	my $required = $table->{is_required} ? 'NOT NULL' : '';
	my @items = shuffle 'serial_number int', 'amount int', 'filler text',
		(map { "$_->{name} $_->{type} $required" } columns_of($table)),
		(map { "$_->{name} $_->{type}" } further_columns_of($table));
	push @items, 'PRIMARY KEY (' . names_of($table->{key}) . ')', $table->{has_numbers} ? 'UNIQUE (serial_number)' : ();
	push @items, shuffle map { foreign_key($_, $options) } $table, @{ $table->{further} }
	  if $table->{parent} && $has_keys;
	my $create = "CREATE TABLE $name (" . join(', ', @items) . ')';
	return "$create;" if !$is_partitioned;
	return "$create PARTITION BY HASH ($table->{own}[0]{name});"
	  . join '', map { "CREATE TABLE ${name}_$_ PARTITION OF $name FOR VALUES WITH (MODULUS 2, REMAINDER $_);" } 0, 1;
}

# Returns the statement that inserts rows. Each is a pair of serial numbers: its own, and that of its parent.
sub insertion
{
	my ($table, @rows) = @_;
	return '' if !@rows;
	my ($own, $parent) = @$table{qw(own parent)};
	my $columns = names_of([ columns_of($table) ]) . ', serial_number, amount, filler';
	my $values = join ', ', (map { "own$_" } 0 .. $#$own), $parent ? names_of($parent->{referenced}, 'p') : ();
	my $filler = $table->{is_wide} ? q{repeat('x', 450000)} : 'nullif(n % 3, 0)';
	my $pairs = join ', ', map { "($_->[0], @{[ $_->[1] // 0 ]})" } @rows;

	# The expressions need a subquery, because the parent can have a column "n" too.
	my $expressions = join ', ', "$filler AS filler", map { "$own->[$_]{value} AS own$_" } 0 .. $#$own;
	my $insert = "INSERT INTO ~$table->{name} ($columns) SELECT $values, r.n, r.n % 4, r.filler
		FROM (SELECT *, $expressions FROM (VALUES $pairs) v (n, parent)) r";
	return $insert if !$parent;
	return "$insert LEFT JOIN ~$parent->{name} p ON p.serial_number = r.parent
		WHERE p.amount IS NOT NULL OR r.parent = 0";
}

# Returns the serial numbers of a table's rows in these families.
sub rows_in
{
	my ($table, @families) = @_;
	my %is_wanted = map { ($_ => 1) } @families;
	my @rows = sort { $a <=> $b } grep { $is_wanted{ $table->{rows}{$_}{family} } } keys %{ $table->{rows} };
	return @rows;
}

# Returns the statement that sets a table's tie or further key. It takes pairs, as insertion() does.
sub pointing
{
	my ($table, $key, @rows) = @_;
	return '' if !@rows;
	my ($columns, $values) = (names_of($key->{tie}), names_of($key->{parent}{referenced}, 'p'));
	my $pairs = join ', ', map { "($_->[0], $_->[1])" } @rows;
	return "UPDATE ~$table->{name} c SET ($columns) = ROW($values) FROM ~$key->{parent}{name} p
		WHERE (c.serial_number, p.serial_number) IN ($pairs)";
}

sub insert_families
{
	my ($tables, @families) = @_;
	my $statements = '';
	foreach my $table (@$tables)
	{
		my @rows = rows_in($table, @families);
		$statements .= insertion($table, map { [ $_, $table->{rows}{$_}{parent} ] } @rows) . ';';
		foreach my $key (@{ $table->{further} })
		{
			$statements .= pointing($table, $key, grep { $_->[1] } map { [ $_, $key->{targets}{$_} ] } @rows) . ';';
		}
	}
	return $statements;
}

# Returns a FROM list that joins a table with its ancestors, up to t0.
sub with_ancestors
{
	my ($table, $prefix) = @_;
	my $from = "$prefix$table->{name} $table->{name}";
	for (my $child = $table; $child->{parent}; $child = $child->{parent})
	{
		my $parent = $child->{parent}{name};
		$from .= " LEFT JOIN $prefix$parent $parent ON " . refers($child, $child->{name}, $parent);
	}
	return $from;
}

# connected_query($case): a query for the numbers of the source's connected families.
sub connected_query
{
	my ($case) = @_;
	my @selects = ('SELECT 0 WHERE false');
	foreach my $table (@{ $case->{tables} })
	{
		foreach my $key (@{ $table->{further} })
		{
			my ($rows, $targets) =
			  map { "SELECT $_->{name}.*, t0.serial_number AS root FROM " . with_ancestors($_, '') }
			  $table, $key->{parent};
			push @selects, "SELECT unnest(ARRAY[c.root, p.root]) FROM ($rows) c, ($targets) p
				WHERE c.root <> p.root AND " . refers($key, 'c', 'p');
		}
	}
	return join ' UNION ', @selects;
}

# members_query($case, $prefix): a query for read_families(). It follows the ties of each row.
sub members_query
{
	my ($case, $prefix) = @_;
	my @selects;
	foreach my $table (@{ $case->{tables} })
	{
		my $from = with_ancestors($table, $prefix);
		my $values = names_of([ columns_of($table), further_columns_of($table) ], $table->{name});
		my $name = $table->{name};
		push @selects, "SELECT t0.serial_number,
			concat_ws(' ', '$name', $name.serial_number, $name.amount, md5(ROW($values, $name.filler)::text))
			FROM $from";
	}
	return join ' UNION ALL ', @selects;
}

# The condition selects the families with an amount below 100 in t0, except one. Most also read a child table.
sub choose_condition
{
	my ($case) = @_;
	my $table = pick(@{ $case->{tables} }[ 1 .. $#{ $case->{tables} } ]);
	my (@from, @joins);
	for (my $child = $table; $child->{parent}; $child = $child->{parent})
	{
		push @from, $child->{name};
		push @joins, refers($child, $child->{name}, $child->{parent}{name});
	}
	my $children = 'FROM ' . join(', ', @from) . ' WHERE ' . join ' AND ', @joins;
	my %conditions = (
		'only the parent' => 'true',
		'the values of children' => "NOT EXISTS (SELECT $children AND $table->{name}.amount >= 100)",
		'the new children' => "NOT EXISTS (SELECT $children AND $table->{name}.serial_number = @{[ NEW_ROW ]})",
		'the number of children' => "(SELECT count(*) $children) % 3 <> 0");
	my $kind = pick(sort keys %conditions);
	$case->{read_table} = $table if $kind ne 'only the parent';
	$case->{where} = "amount < 100 AND serial_number <> @{[ pick(1 .. FAMILIES) ]} AND $conditions{$kind}";
	return "a condition on $kind";
}

# Lets a trigger note the rows that the batch deletes from one table, or inserts into it.
sub add_audit
{
	my ($case, $side, $event, $prefix) = @_;
	my $table = $case->{audits}{$side} = pick(@{ $case->{tables} })->{name};
	my $note = "INSERT INTO ${prefix}audit VALUES (coalesce(NEW.serial_number, OLD.serial_number))";
	$case->{$side} .= "CREATE TABLE ${prefix}audit (serial_number int);"
	  . row_trigger("AFTER $event ON $prefix$table", "IF session_user = 'batch' THEN $note; END IF");
	return;
}

# These triggers keep no family from moving. Two update a child's parent, and "touch" makes that fail the condition.
sub add_triggers
{
	my ($case) = @_;
	my @tables = @{ $case->{tables} };
	my @kinds = grep { chance(0.3) } 'total', 'touch', 'audit', 'audit of copies';
	my $child = pick(@tables[ 1 .. $#tables ]);
	my $update = "UPDATE $child->{parent}{name} p SET amount = p.amount + %d WHERE " . refers($child, 'OLD', 'p');
	my %has = map { ($_ => 1) } @kinds;
	my $add = sub { my ($when, $amount) = @_; $case->{source} .= row_trigger($when, sprintf $update, $amount) };
	$add->("AFTER UPDATE OF amount OR DELETE ON $child->{name}", 1) if $has{total};
	$add->("AFTER DELETE ON $child->{name} INITIALLY DEFERRED", 1000) if $has{touch} && chance(0.3);
	$add->("AFTER DELETE ON $child->{name}", 1000) if $has{touch};
	add_audit($case, 'source', 'DELETE', '') if $has{audit};
	add_audit($case, 'destination', 'INSERT', '~') if $has{'audit of copies'};
	return map { "a trigger for the $_" } @kinds;
}

sub for_row
{
	my ($row, $statement) = @_;
	return "IF coalesce(NEW.serial_number, OLD.serial_number) = $row THEN $statement; END IF";
}

# Each flaw gets a table, one of its rows in the flawed family, a child table if there is one, and the statements
# that copy the family. It returns statements for the source and for the destination, or nothing if it does not fit.
my %flaws = (
	'an unlisted row refers to it' => sub {
		my ($table, $row) = @_;
		my $columns = names_of($table->{referenced});
		my $action = pick('', 'INITIALLY DEFERRED', 'ON DELETE CASCADE', 'ON DELETE SET NULL');
		return "CREATE TABLE other AS SELECT $columns FROM $table->{name} WHERE serial_number = $row;
			ALTER TABLE other ADD FOREIGN KEY ($columns) REFERENCES $table->{name} ($columns) $action;", '';
	},
	'a trigger keeps a row' => sub {
		my ($table, $row) = @_;
		return row_trigger("BEFORE DELETE ON $table->{name}", for_row($row, 'RETURN NULL')), '';
	},
	'a trigger deletes an unlisted row' => sub {
		my ($table, $row) = @_;
		return 'CREATE TABLE other AS SELECT 1;'
		  . row_trigger("AFTER DELETE ON $table->{name}", for_row($row, 'DELETE FROM other')), '';
	},
	'a trigger adds a child' => sub {
		my ($table, $row, $child) = @_;

		# Under SET NULL, the move does not notice this child. 974_family_tables checks that limit.
		return if !$child || $child->{action} eq 'SET NULL';
		return row_trigger("BEFORE DELETE ON $table->{name}", for_row($row, insertion($child, [ NEW_ROW + 1, $row ]))),
			'';
	},
	'the destination refuses a row' => sub {
		my ($table, $row) = @_;
		return '', "ALTER TABLE ~$table->{name} ADD CHECK (serial_number <> $row);";
	},
	"the destination's trigger changes a row" => sub {
		my ($table, $row) = @_;
		return '', row_trigger("BEFORE INSERT ON ~$table->{name}", for_row($row, 'NEW.amount := -1'));
	},
	"the destination's trigger adds a child" => sub {
		my ($table, $row, $child) = @_;
		return if !$child;
		return '', row_trigger("AFTER INSERT ON ~$table->{name}",
			for_row($row, insertion($child, [ NEW_ROW + 1, $row ])));
	},
	'a copy differs' => sub {
		my ($table, $row, undef, $copy) = @_;
		return '', "$copy UPDATE ~$table->{name} SET amount = -1 WHERE serial_number = $row;";
	},
	'a copy has a further child' => sub {
		my ($table, $row, $child, $copy) = @_;
		return if !$child;
		return '', $copy . insertion($child, [ NEW_ROW + 1, $row ]) . ';';
	});

sub children_of
{
	my ($case, $table) = @_;
	return grep { $_->{parent} && $_->{parent} == $table } @{ $case->{tables} };
}

sub add_flaw
{
	my ($case, $family) = @_;
	my $kind = pick(sort keys %flaws);
	my $table = pick(grep { rows_in($_, $family) } @{ $case->{tables} });
	my ($source, $destination) = $flaws{$kind}->($table, pick(rows_in($table, $family)),
		scalar pick(children_of($case, $table)),
		insert_families($case->{tables}, $family));
	return if !defined $source;
	$case->{source} .= $source;
	$case->{destination} .= $destination;
	$case->{other_table} = 'other' if $source =~ /TABLE other/;
	@$case{qw(flawed flaw)} = ($family, $kind);
	return "$kind in $table->{name} of family $family";
}

# Returns a statement that points a further key of one family at another family, or nothing if no key fits.
sub connection
{
	my ($case, $family, $other) = @_;
	my @statements;
	foreach my $table (grep { rows_in($_, $family) } @{ $case->{tables} })
	{
		foreach my $key (grep { rows_in($_->{parent}, $other) } @{ $table->{further} })
		{
			my @pair = (pick(rows_in($table, $family)), pick(rows_in($key->{parent}, $other)));
			push @statements, pointing($table, $key, \@pair) =~ s/~//gr;
		}
	}
	return @statements ? pick(@statements) : ();
}

sub add_connection
{
	my ($case, $family, $other) = @_;
	my ($statement) = connection($case, $family, $other) or return;
	$case->{source} .= "$statement;";
	return "family $family refers to family $other";
}

# Must the move refuse the list because of this table's keys? Each generated trigger of the source is one for DELETE.
sub is_refused
{
	my ($case, $table) = @_;
	return 0 if !@{ $table->{further} };
	return 1 if !$table->{is_required};
	my $actions = join ' ', map { $_->{action} } $table, @{ $table->{further} };
	return $actions =~ /CASCADE/ && $actions =~ /NO ACTION|RESTRICT/ && $case->{source} =~ /TRIGGER/;
}

# The write returns a row if it has an effect. It concerns a row of the first family, and can move that to the second,
# or connect it with the second.
sub choose_write
{
	my ($case, $family, $other) = @_;
	my @tables = grep { rows_in($_, $family) } @{ $case->{tables} };
	my @children = grep { $_->{parent} } @tables;

	# The table that the condition reads is the likeliest.
	my $table = pick(@tables, @children, grep { $_ == ($case->{read_table} // 0) } @tables, @tables);
	my $row = pick(rows_in($table, $family));
	my $target = "$table->{name}.serial_number = $row";
	my %writes = (
		changes => "UPDATE $table->{name} SET amount = amount + @{[ pick(1, 100) ]} WHERE $target RETURNING 1",
		locks => "SELECT 1 FROM $table->{name} WHERE $target FOR @{[ pick('UPDATE', 'SHARE', 'KEY SHARE') ]}");
	if (my $child = pick(children_of($case, $table)))
	{
		$writes{'adds a child to'} = insertion($child, [ NEW_ROW, $row ]) =~ s/~//gr . ' RETURNING 1';
	}
	elsif ($table->{parent} && !any { $_->{parent} == $table } map { @{ $_->{further} } } @{ $case->{tables} })
	{
		$writes{deletes} = "DELETE FROM $table->{name} WHERE $target RETURNING 1";
	}
	if (my $parent = $table->{parent} && pick(rows_in($table->{parent}, $other)))
	{
		$writes{moves} = pointing($table, $table, [ $row, $parent ]) =~ s/~//gr . ' RETURNING 1';
	}
	$writes{connects} = "$_ RETURNING 1" foreach connection($case, $family, $other);
	my $kind = pick(sort(keys %writes), grep { $writes{$_} } 'moves', 'adds a child to', 'connects');
	my @families = ($family, $kind =~ /moves|connects/ ? $other : ());
	$case->{write} = { kind => $kind, sql => $writes{$kind}, families => \@families };
	return "the application connects family $family with $other" if $kind eq 'connects';
	return "the application $kind row $row of $table->{name}";
}

# Chooses the step of the write; see ZkFamilyRig. The application's transaction has one of these *timings*:
#
#	step		it begins and commits at the step
#	commit		it writes before the call, and commits at the step
#	begin		it writes at the step, and commits after the call
#	call		it stays open during the whole call
sub choose_timing
{
	my ($case) = @_;
	my $tables = @{ $case->{tables} };
	$case->{timing} = pick(qw(step step step commit commit commit begin begin call));
	$case->{step} = { query => 1 + int rand pick(2, 2, 4, 10) * $tables };
	if ($case->{from} eq 'here' && ($case->{to} eq 'here' || chance(0.6)))
	{
		# The batch does not see a function behind a view. The listing makes the first call.
		$case->{source} .= 'CREATE VIEW step AS SELECT WHERE steps.step();';
		$case->{where} = "EXISTS (TABLE step) AND $case->{where}";
		$case->{step} = { call => pick(1, 2, 2, 3, 4) };
	}
	return "timing $case->{timing} at @{[ %{ $case->{step} } ]}";
}

# generate_family_case($seed): returns a hash with these keys:
#
#	from, to, prefix		the places, and the beginning of the names in the destination
#	tables					see generate_table()
#	source, destination		the statements that create and fill the tables
#	where, chunk_rows		arguments of the move
#	flawed, flaw			the flawed family, and the cause
#	is_refused				the move must refuse the list of tables
#	other_table				an unlisted table, which must not change
#	audits					for each side, the table whose deleted or inserted rows a trigger notes in "audit"
#	write					its "kind", its "sql", and the "families" that it concerns
#	timing, step			of the write
#	label
sub generate_family_case
{
	my ($seed) = @_;
	srand unpack 'N', md5($seed);
	my %case = (chunk_rows => pick(1, 2, 3, 100, 100, 100));
	@case{qw(from to)} = split ' ',
		pick(('live archive') x 4, 'live here', 'here archive', 'here archive', 'live live', 'here here');
	$case{prefix} = $case{from} eq $case{to} || chance(0.2) ? 'old_' : '';

	my @tables = generate_table(0);
	push @tables, generate_table($_, pick(@tables, $tables[-1]), @tables) foreach 1 .. pick(1, 1, 2, 2, 3, 4);
	pick(@tables)->{is_wide} = 1 if chance(0.06);
	$case{tables} = \@tables;
	$case{source} = own_types() . ';'
	  . join('', map { definition($_, $_->{is_partitioned}, 1) } @tables)
	  . insert_families(\@tables, 0 .. FAMILIES);
	my $keys = pick(undef, '', '', 'INITIALLY DEFERRED');
	$case{destination} = ($case{from} eq $case{to} ? '' : own_types() . ';')
	  . join '', map { definition($_, !$_->{has_numbers} && chance(0.1), defined $keys, $keys) } @tables;

	# An interrupted move has left one family in both databases, or a copy has left its parent.
	my ($first, $second, $flawed, $copied, @connected) = shuffle 1 .. FAMILIES;
	my @labels = ("$case{from} to $case{to}", join ' ',
		map { "$_->{name}<" . join '+', map { $_->{parent}{name} } $_, @{ $_->{further} } } @tables[ 1 .. $#tables ]);
	$case{destination} .= insert_families(chance(0.7) ? \@tables : [ $tables[0] ], $copied) if chance(0.25);
	push @labels, choose_condition(\%case);
	push @labels, add_connection(\%case, @connected) if chance(0.5);
	push @labels, add_flaw(\%case, $flawed) if chance(0.35);
	push @labels, add_triggers(\%case), choose_write(\%case, $first, $second), choose_timing(\%case);
	$case{is_refused} = any { is_refused(\%case, $_) } @tables;
	$case{label} = join ', ', @labels;
	$case{source} =~ s/~(?=t\d)//g;
	$case{destination} =~ s/~(?=t\d|audit)/$case{prefix}/g;
	return \%case;
}

1;
