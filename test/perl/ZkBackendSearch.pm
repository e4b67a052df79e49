# ZkBackendSearch - run the programs of many seeds, and shrink one that differs from the model.
#
#	my $search = ZkBackendSearch->new($node);
#	$search->test_seeds(1 .. 300);
#
# Programs with a lapse need two more options of new(): code that makes the lease run out, and code that
# ends the outage. A lapse takes many seconds, so LANES programs share one, each with names of its own.
#
# A program is repeated only if the machine has disturbed it: the coordinator answered too slowly, the
# lease ran short by itself, or the session expired during a lapse. Any other difference is a failure.
#
# Copyright (c) 2026, zklock developers

package ZkBackendSearch;

use strict;
use warnings;

use Carp;
use Exporter 'import';
use File::Basename qw(basename);
use List::Util qw(any first min);
use POSIX ();
use Storable qw(dclone fd_retrieve store_fd);
use Test::More;

use ZkBackendPrograms qw(program);
use ZkBackendRun;
use ZkBackendSql qw(OLD_TOKENS is_outage parts_of script_of tables_of);
use ZkTest;

our @EXPORT_OK = qw(seeds_of);

use constant LANES => 40;

# Programs without a lapse run in so many processes, because they mostly wait: on etcd, a tenth of a second for each loss.
use constant PROCESSES => 4;

# The search stops after the first round of so many seeds in which a program fails.
use constant ROUND => 100;

# The seconds for which a smaller program waits for a release. If that is too short, the shrunk program
# can be misleading, but the test has failed before.
use constant SHRINKING_PATIENCE => 1;

# Return the seeds in a text such as "17" or "1-5000".
sub seeds_of
{
	my ($text) = @_;
	my ($first, $last) = $text =~ /^(\d+)(?:-(\d+))?$/ or croak "\"$text\" is neither a seed nor a range of seeds";
	return $first .. ($last // $first);
}

sub new
{
	my ($class, $node, %options) = @_;
	my @suffixes = ('', $options{lapse} ? 1 .. LANES - 1 : 1 .. PROCESSES - 1);
	my $self = bless { %options, node => $node }, $class;
	foreach my $suffix (@suffixes)
	{
		push @{ $self->{lanes} }, { suffix => $suffix, map { ($_ => ZkBackendRun::connect_to($node)) } qw(other probe) };
	}
	sql($node, join ";\n", tables_of(@suffixes), ZkBackendRun::PROBES);
	poll_until(sub { sql($node, q{SELECT zk_xact_lock_acquire('old tokens')}) > OLD_TOKENS })
	  // croak 'the tokens do not grow';
	return $self;
}

sub has_lapse { my ($steps) = @_; return any { $_->{kind} eq 'lapse' } @$steps; }

# Unlike lease_ran_short(), this ignores the errors of transactions that an earlier lapse has doomed.
sub lease_failed
{
	my ($node, $offset) = @_;
	return log_since($node, $offset) =~ /lease lapsed|too little to commit/ ? 1 : 0;
}

# Run programs side by side, and return their runs. Return nothing if the machine has disturbed them.
sub attempt
{
	my ($self, $programs, %options) = @_;
	my $node = $self->{node};
	my $offset = -s $node->logfile;
	my @runs = map {
		ZkBackendRun->new(%options, %{ $self->{lanes}[$_] }, node => $node, steps => $programs->[$_])
	} 0 .. $#$programs;

	my $disturbed;
	if (any { has_lapse($_) } @$programs)
	{
		$_->advance('lapse') foreach @runs;
		$disturbed = lease_failed($node, $offset);
		$self->{lapse}->();
		$_->advance('heal') foreach @runs;
		$disturbed = 1 unless $self->{heal}->();
		$offset = -s $node->logfile;
	}
	$_->advance foreach $disturbed ? () : @runs;
	$_->finish($disturbed) foreach @runs;
	return if $disturbed || lease_failed($node, $offset) || any { $_->disturbed } @runs;
	return @runs;
}

sub run
{
	my ($self, $programs, %options) = @_;
	foreach (1 .. SURVIVAL_ATTEMPTS)
	{
		my @runs = $self->attempt($programs, %options);
		return @runs if @runs;
		print "# the machine has disturbed a program, which is repeated\n";
		wait_for_full_lease($self->{node});
	}
	croak 'the machine disturbs every attempt';
}

# Return the steps of a run without the step of this number, which can be inside another.
sub without
{
	my ($run, $number) = @_;
	my $program = { body => dclone([ grep { $_->{number} } $run->taken ]) };
	foreach my $part (parts_of($program))
	{
		@{ $part->{body} } = grep { $_->{number} != $number } @{ $part->{body} } if $part->{body};
		delete $part->{call} if $part->{call} && $part->{call}{number} == $number;
	}
	return $program->{body};
}

# Return the numbers of the steps that can be deleted from a run. finish() adds steps without a number.
# A lapse stays, because it happens to all programs that run side by side.
sub numbers_of
{
	my ($run) = @_;
	return grep { $_ } map { $_->{number} } map { parts_of($_) } grep { !is_outage($_) } $run->taken;
}

# Does a smaller run show the same fault? It must violate the invariant too, or else differ at the same step.
sub fails_alike
{
	my ($smaller, $run) = @_;
	return $smaller->harmful if $run->harmful;
	return defined $smaller->failed_step && $smaller->failed_step == $run->failed_step;
}

# Return a failed run from which no step can be deleted. Steps that no longer apply go too.
sub shrink
{
	my ($self, $run) = @_;
	my @untried = reverse numbers_of($run);
	while (@untried)
	{
		my @numbers = splice @untried, 0, has_lapse([ $run->taken ]) ? LANES : 1;
		my @runs = $self->run([ map { without($run, $_) } @numbers ], patience => SHRINKING_PATIENCE);
		$run = (first { fails_alike($_, $run) } @runs) // next;

		# Go on with the earlier steps, and then try the later ones again.
		my @left = reverse numbers_of($run);
		@untried = (grep({ $_ < $numbers[0] } @left), grep { $_ >= $numbers[0] } @left);
	}
	return $run;
}

sub report
{
	my ($self, $seed, $lapse, $run) = @_;
	my $shrunk = $self->shrink($run);
	my $variable = $lapse ? 'ZKLOCK_MODEL_LAPSE_SEEDS' : 'ZKLOCK_MODEL_SEEDS';
	my $command = "$variable=$seed test/run --coordinator " . lc($coordinator) . ' ' . basename($0);
	return
		"Seed $seed fails:\n" . $run->failure
	  . "To repeat it: $command\nThe shrunk program fails too:\n" . $shrunk->failure
	  . "Paste it into psql, in a scratch database with the extension:\n\n" . script_of($shrunk->taken);
}

# Run the programs of these seeds in a new process, in one lane. Return the process, and a pipe with its runs.
sub start_process
{
	my ($self, $lane, @seeds) = @_;
	pipe my $reader, my $writer or croak "pipe: $!";
	my $pid = fork // croak "fork: $!";
	return [ $pid, $reader ] if $pid;

	$self->{lanes} = [ $self->{lanes}[$lane] ];
	my $runs = eval { +{ map { ($_ => ($self->run([ [ program($_) ] ]))[0]->summary) } @seeds } };
	store_fd($runs // { error => "$@" }, $writer);
	close $writer;

	# The END blocks would stop the servers.
	return POSIX::_exit(0);
}

# Run the programs of some seeds. Return a hash with the run of each seed.
sub run_seeds
{
	my ($self, $lapse, @seeds) = @_;
	my %runs;
	if ($lapse)
	{
		@runs{@seeds} = $self->run([ map { [ program($_, lapse => 1) ] } @seeds ]);
		return %runs;
	}

	my @processes;
	foreach my $lane (0 .. PROCESSES - 1)
	{
		push @processes, $self->start_process($lane, grep { $_ % PROCESSES == $lane } @seeds);
	}
	foreach my $process (@processes)
	{
		my ($pid, $reader) = @$process;
		%runs = (%runs, %{ fd_retrieve($reader) });
		waitpid $pid, 0;
	}
	croak $runs{error} if $runs{error};
	return %runs;
}

# One assertion: the programs of these seeds agree with the model. It reports the first that does not.
sub test_programs
{
	my ($self, $lapse, @seeds) = @_;
	my $name = @seeds . ' programs' . ($lapse ? ' with a lapse' : '') . ' agree with the model';
	my $steps = 0;
	while (my @some = splice @seeds, 0, $lapse ? LANES : ROUND)
	{
		my %runs = $self->run_seeds($lapse, @some);
		$steps += $_->taken foreach values %runs;
		my $seed = min(grep { $runs{$_}->failure } @some) // next;
		fail($name);

		# diag() would turn the script into comments.
		print { Test::More->builder->failure_output } $self->report($seed, $lapse, $runs{$seed});
		return;
	}
	ok($steps > 0, $name);
	note "$name in $steps steps";
	return;
}

sub test_seeds { my ($self, @seeds) = @_; return $self->test_programs(0, @seeds); }
sub test_seeds_with_lapses { my ($self, @seeds) = @_; return $self->test_programs(1, @seeds); }

1;
