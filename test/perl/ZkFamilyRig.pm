# ZkFamilyRig - tables and helpers for the tests of zk_batch_move_with_children, on the servers of ZkBatchRig.
#
# A *family* is a parent row with its descendants in the listed tables. In the *shop*, order 7 has the lines 71
# and 72, the mark 720 of its second line, and the payment 7000.
#
# A *step* is a point at which a test can hold a batch. On the other server, that is each query, and a relay holds
# it. In the job's database, it is each call of step() in a trigger or in the condition.
#
# Copyright (c) 2026, zklock developers

package ZkFamilyRig;

use strict;
use warnings;

use Exporter 'import';
use ZkBatchRig qw(start_rig add_server run literal batch tables);
use ZkRelay;

our @EXPORT_OK = qw(start_family_rig list_of read_families shop fill_shop remember whereabouts shop_arguments move
  row_trigger hold_at_step relayed forward release);

my ($relay, %shop);

# Starts the rig. Returns the job's server, the other server and the relay.
sub start_family_rig
{
	my (@conf) = @_;
	my ($home, $far) = start_rig(@conf);
	$relay = ZkRelay->new($far->port);
	add_server(relayed($_), $_, port => $relay->port, sslmode => 'disable') foreach qw(live archive);
	run('here', <<'END');
CREATE SCHEMA steps;
CREATE SEQUENCE steps.until_hold MINVALUE -1000000 MAXVALUE 1000000 INCREMENT -1 START -1;
CREATE FUNCTION steps.step() RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET lock_timeout = 0 AS $$
BEGIN
	PERFORM pg_advisory_xact_lock_shared(1) WHERE nextval('steps.until_hold') = 0;
	RETURN true;
END $$
END
	return ($home, $far, $relay);
}

# Returns the name of the server that leads to a place through the relay.
sub relayed { my ($place) = @_; return $place eq 'here' ? $place : "relayed_$place"; }

# forward($session, ...): lets a batch with relayed servers run until these sessions have answered.
sub forward
{
	my (@sessions) = @_;
	$relay->forward(sub { !grep { !$_->answered } @sessions });
	return;
}

# hold_at_step($step, $start): $start begins a batch and returns its session. Returns the held step, or nothing if
# the batch has ended before it. Only the queries of chunks count, which begin with the first token. $step is one of:
#
#	{ query => N }			the Nth query
#	{ query => PATTERN }	the first query that matches
#	{ call => N }			the Nth call of step()
sub hold_at_step
{
	my ($step, $start) = @_;
	return hold_at_call($step->{call}, $start) if $step->{call};
	my $session = $start->();
	my ($wanted, $count) = ($step->{query}, 0);
	my $connection = $relay->forward(sub { $session->answered }, sub {
		my ($query) = @_;
		return if !$count && $query !~ /\.zk_fence_check\(/;
		$count++;
		return ref $wanted ? $query =~ $wanted : $count == $wanted;
	});
	return $connection ? { connection => $connection } : ();
}

sub hold_at_call
{
	my ($number, $start) = @_;
	run('here', "SELECT setval('steps.until_hold', $number), pg_advisory_lock(1)");
	my $session = $start->();
	my $waiters = q{SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted};
	$relay->forward(sub { $session->answered || run('here', $waiters) });
	return {} if !$session->answered;
	release({});
	return;
}

# release($held): lets the batch pass the step.
sub release
{
	my ($held) = @_;
	return $relay->release($held->{connection}) if $held->{connection};
	run('here', q{SELECT setval('steps.until_hold', -1), pg_advisory_unlock(1)});
	return;
}

sub list_of { my (@names) = @_; return 'ARRAY[' . join(', ', map { literal($_) } @names) . ']::text[]'; }

# read_families($place, $query): the query returns the family and a text of each row. The result maps each family
# to a sorted list of those texts. Rows without a family have the number 0.
sub read_families
{
	my ($place, $query) = @_;
	my %families;
	foreach my $line (sort split /\n/, run($place, $query))
	{
		my ($family, $row) = split /\|/, $line, 2;
		push @{ $families{ $family || 0 } }, $row;
	}
	return \%families;
}

# "~" stands for the prefix of the names, and {action} for the rest of each foreign key.
my $shop_tables = <<'END';
CREATE TABLE ~orders (id int PRIMARY KEY, total int);
CREATE TABLE ~line (id int PRIMARY KEY, order_id int REFERENCES ~orders {action}, price int);
CREATE TABLE ~mark (id int PRIMARY KEY, line_id int REFERENCES ~line {action}, note text);
CREATE TABLE ~payment (id int PRIMARY KEY, order_id int REFERENCES ~orders {action}, amount int);
END
my $shop_rows = <<'END';
SELECT id, 'orders ' || o::text FROM ~orders o
UNION ALL SELECT order_id, 'line ' || l::text FROM ~line l
UNION ALL SELECT (SELECT order_id FROM ~line WHERE id = line_id), 'mark ' || md5(m::text) FROM ~mark m
UNION ALL SELECT order_id, 'payment ' || p::text FROM ~payment p
END
my @children = qw(line mark payment);

# fill_shop($first, $last): the statements that insert those families.
sub fill_shop
{
	my ($first, $last) = @_;
	my $orders = "FROM generate_series($first, $last) n";
	return <<"END";
INSERT INTO ~orders SELECT n, 30 $orders;
INSERT INTO ~line SELECT 10 * n + k, n, 10 * k $orders, generate_series(1, 2) k;
INSERT INTO ~mark SELECT 100 * n + 20, 10 * n + 2, 'gift' $orders;
INSERT INTO ~payment SELECT 1000 * n, n, 30 $orders;
END
}

# shop(%options): creates the shop in the source, and empty tables in the destination. If both are in one
# database, the destination's names begin with "old_".
#
#	from, to					the places; "live" and "archive" by default
#	orders						their number; 3 by default
#	action						of the source's foreign keys
#	both, source, destination	further statements, which can have "~" for that prefix
sub shop
{
	my (%options) = @_;
	%shop = (from => 'live', to => 'archive', orders => 3, action => '', both => '', source => '', destination => '',
		%options);
	$shop{prefix} = $shop{from} eq $shop{to} ? 'old_' : '';
	my $source = $shop_tables =~ s/\{action\}/$shop{action}/gr . fill_shop(1, $shop{orders})
	  . "$shop{both}; $shop{source};";
	my $destination = $shop_tables =~ s/\{action\}//gr . "$shop{both}; $shop{destination}";
	my %statements = ($shop{from} => $source =~ s/~//gr);
	$statements{ $shop{to} } .= $destination =~ s/~/$shop{prefix}/gr;
	tables(%statements);
	remember();
	return;
}

sub source_families { return read_families($shop{from}, $shop_rows =~ s/~//gr); }
sub destination_families { return read_families($shop{to}, $shop_rows =~ s/~/$shop{prefix}/gr); }

# Notes the present rows of the shop, with which whereabouts() compares. A family that has moved keeps its rows.
sub remember
{
	$shop{rows} = { %{ $shop{rows} // {} }, %{ source_families() } };
	$shop{copies} = destination_families();
	return;
}

# Returns the families in the source and those in the destination, as in "2 3 / 1 2*". A plain number has exactly
# the remembered rows. "*" marks another copy that the destination already had, and "?" anything else.
sub whereabouts
{
	my $describe = sub {
		my ($families, $copies) = @_;
		my $is_in = sub { my ($known) = @_; return "@{ $families->{$_} }" eq "@{ $known->{$_} // [] }" };
		return join ' ', map { $_ . ($is_in->($shop{rows}) ? '' : $is_in->($copies) ? '*' : '?') } sort { $a <=> $b }
		  keys %$families;
	};

	# Rows arrive in the destination before they leave the source, so this order misses none.
	my $source = $describe->(source_families(), {});
	return "$source / " . $describe->(destination_families(), $shop{copies});
}

# shop_arguments(%options): the options of call_of() for a move of the shop. It also takes those, and:
#
#	children	a list of names, or SQL for the array
#	relayed		the servers lead through the relay
sub shop_arguments
{
	my (%options) = @_;
	my $names = $options{children} // \@children;
	my @more = ('children => ' . (ref $names ? list_of(@$names) : $names), $options{more} // ());
	push @more, q{destination_table => 'old_orders'}, 'destination_children => ' . list_of(map { "old_$_" } @$names)
	  if $shop{prefix};
	my %places = map { ($_ => $options{relayed} ? relayed($shop{$_}) : $shop{$_}) } qw(from to);
	return (table => 'orders', %places, %options, more => join ', ', @more);
}

# move(%options): moves the shop's families. It takes the options of shop_arguments() and batch().
sub move { my (%options) = @_; return batch('move_with_children', shop_arguments(%options)); }

# row_trigger($when, $body): the statements that create a row trigger, such as one "AFTER DELETE ON line". Unless
# the body returns, the row passes.
my $triggers = 0;
sub row_trigger
{
	my ($when, $body) = @_;
	my $name = 'act' . ++$triggers;
	my $kind = $when =~ /DEFERRED/ ? 'CONSTRAINT TRIGGER' : 'TRIGGER';
	return "CREATE FUNCTION $name() RETURNS trigger LANGUAGE plpgsql AS \$\$
		BEGIN $body; RETURN coalesce(NEW, OLD); END \$\$;
		CREATE $kind $name $when FOR EACH ROW EXECUTE FUNCTION $name();";
}

1;
