# against - this checkout beside another one, for bench/run --against
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use BenchBatch qw(start_sides stop_sides start_home measure_batch measure_orders);
use BenchCost;
use BenchFenced qw(fenced_forms start_fenced run_fenced);
use BenchInstructions qw(count_instructions count_locked_transaction statement_names);
use BenchJobs qw(schedule_idle_jobs idle_call);
use BenchMeasure;
use BenchPage;
use BenchRuns;
use BenchServer;
use BenchWide qw(wide_shapes start_wide run_wide);

# Two servers with the same coordinator and the same locks, which take turns. $bin: the programs of
# the PostgreSQL that has the other zklock. @wanted: the sections whose subjects are compared; none
# for all.
sub measure_against
{
	my ($bin, @wanted) = @_;
	my $is_wanted = sub { my ($section) = @_; return !@wanted || grep { $_ eq $section } @wanted };
	stage('against');
	compare_instructions($bin) if $is_wanted->('instructions');
	foreach my $coordinator (map { ensemble($_, 1) } @coordinators)
	{
		my $product = $coordinator->product;
		my @servers = map { BenchServer->new('a', coordinator => $coordinator, bin => $_) } undef, $bin;
		my $cycles = sub {
			my ($section, $what, $which, $clients, $field) = @_;
			return unless $is_wanted->($section);
			compare("$what, $product", both("$what, $product", \&zklock, @servers, $which, $clients),
				$field, qw(cpu_server cpu_backends));
		};
		$cycles->('single', 'one backend', 'own', 1, 'median');
		$cycles->('many', '64 backends, separate locks', 'own', 64, 'rate');
		$cycles->('handover', '64 waiters on one lock', 'one', 65, 'rate');
		measure_transactions(@servers) if $is_wanted->('commit') && $coordinator == ensemble($coordinators[0], 1);
		compare_idle_call($product, @servers) if $is_wanted->('jobs');
		$_->stop foreach @servers;
		compare_fenced($coordinator, $bin) if $is_wanted->('fenced');
	}
	compare_wide($bin) if $is_wanted->('wide');
	compare_batches($bin) if $is_wanted->('batch');
	return;
}

sub compare_wide
{
	my ($bin) = @_;
	my @servers = map { start_wide(ensemble($coordinators[-1], 1), $_) } undef, $bin;
	compare($_->[0], both($_->[0], \&run_wide, @servers, $_), 'median') foreach wide_shapes();
	$_->stop foreach @servers;
	return;
}

sub compare_batches
{
	my ($bin) = @_;
	start_sides();
	my @homes = map { start_home(ensemble($coordinators[0], 1), $_) } undef, $bin;
	my @cases = (
		[ 'a moved row', 'us', move => 50_000 ],
		[ 'a moved row, at a round trip of 2 ms', 'us', move => 50_000, way => 'far' ],
		[ 'a moved event', 'us', move => 20_000, shape => 'event' ],
		[ "a copied row that is present: the destination's CPU time", 'cpu_destination', again => 50_000 ],
		[ 'a purged row: CPU time', 'cpu', purge => 100_000 ]);
	foreach my $case (@cases)
	{
		my ($what, $field, @arguments) = @$case;
		compare($what, both($what, sub { return measure_batch($_[0], @arguments) }, @homes), $field);
	}
	my $orders = 'orders with their children: CPU time for a row';
	compare($orders, both($orders, sub { return measure_orders($_[0], 'together', 5000) }, @homes), 'cpu');
	$_->stop foreach @homes;
	stop_sides();
	return;
}

# The servers share the coordinator, and so the jobs.
sub compare_idle_call
{
	my ($product, @servers) = @_;
	schedule_idle_jobs($_, 10) foreach @servers;
	my $what = "a call with nothing due, $product";
	compare($what, both($what, sub { return with_costs($_[0], script => idle_call(), clients => 1, seconds => $_[1]) }, @servers), qw(median cpu_backends));
	return;
}

# A quarter of the transactions keeps the comparison short.
sub compare_fenced
{
	my ($coordinator, $bin) = @_;
	my ($here, $there) = map { [ start_fenced($coordinator, $_) ] } undef, $bin;
	foreach my $form (fenced_forms())
	{
		my $what = "fenced: \l$form->[0], " . $coordinator->product;
		compare($what, both($what, sub { return run_fenced($_[0], $form->[1], $_[1] / 4) }, $here->[0], $there->[0]), 'median');
	}
	$_->stop foreach @$here, @$there;
	return;
}

# The instructions that each library adds. The tolerance covers the C library's string functions,
# whose work depends on the alignment of their arguments.
sub compare_instructions
{
	my ($bin) = @_;
	progress('counting instructions');
	my ($without, @with) = (count_instructions(undef, 0), map { count_instructions($_, 1) } undef, $bin);
	foreach my $name (statement_names())
	{
		my ($here, $there) = map { $_->{$name} - $without->{$name} } @with;
		changed("$name, no lock used: instructions added", number($here), number($there), [ $here / $there ], 'less', 0.05);
	}
	my ($here, $there) = map { count_locked_transaction($_, ensemble($coordinators[0], 1)) } undef, $bin;
	changed('A locked transaction with a guarded `INSERT`: instructions', number($here), number($there), [ $here / $there ], 'less', 0.03);
	return;
}

# What depends little on the coordinator.
sub measure_transactions
{
	my @servers = @_;
	my $run = sub {
		my ($server, $script, $clients, $for) = @_;
		return with_costs($server, script => $script, clients => $clients, seconds => $for);
	};
	my $transactions = sub {
		my ($what, $script, $clients, @fields) = @_;
		compare($what, both($what, $run, @servers, $script, $clients), @fields);
	};
	my $with_lock = "BEGIN;\nSELECT zk_xact_lock_acquire('x');\n%s;\nCOMMIT;\n";
	$_->query('CREATE TABLE written (id int)') foreach @servers;

	$transactions->('a transaction that holds a lock and writes',
		sprintf($with_lock, 'INSERT INTO written VALUES (1)'), 1, qw(median cpu_server cpu_backends));
	$transactions->('100,000 calls of `zk_fencing_token`',
		sprintf($with_lock, q{SELECT count(zk_fencing_token('x')) FROM generate_series(1, 100000)}), 1, qw(median cpu_backends));
	$transactions->('`SELECT 1` where no lock is used, 4 clients', "SELECT 1;\n", 4, qw(rate cpu_backends));
	return;
}

# Call $code with each server, these arguments and a number of seconds, by turns.
sub both
{
	my ($what, $code, $here, $there, @arguments) = @_;
	stage('against', $what);
	return take_turns($runs, here => sub { return $code->($here, @arguments, @_) }, there => sub { return $code->($there, @arguments, @_) });
}

# compare($what, $result, $field, @costs): a row for this field, and one for each of the costs, such
# as cpu_backends. CPU time depends less than all else on what the machine does besides.
sub compare
{
	my ($what, $r, @fields) = @_;
	my %cost = (cpu_server => 'the same: CPU time of the worker', cpu_backends => 'the same: CPU time of the backends');
	foreach my $field (@fields)
	{
		my @ratios = ratios($r, 'here', 'there', $field);
		# a short run on a busy machine may have no costs
		next unless @ratios;
		my @figures = map { $field eq 'rate' ? per_second($_->{rate}) : us($_->{$field}) } @$r{qw(here there)};
		changed($cost{$field} // $what, @figures, \@ratios, $field eq 'rate' ? 'more' : 'less');
	}
	return;
}

1;
