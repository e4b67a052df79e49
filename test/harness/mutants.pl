#!/usr/bin/perl
#
# mutants.pl - try the patches of test/mutants side by side. test/long/mutants prepares and calls it.
#
#	mutants.pl 'DIRECTORY:BIN...' [NAME...]
#
# Each DIRECTORY has a built checkout in "tree", and BIN has the programs of its PostgreSQL. Each test first
# runs without a bug, and must pass. With a bug, it is stopped as soon as it has failed.
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use File::Basename qw(basename);
use File::Path qw(make_path remove_tree);
use List::Util qw(any none);
use POSIX ();

use lib 'test/perl';
use ZkMutants qw(read_mutants patch_command);
use ZkProcess qw(poll processes_in read_file);

# Many bugs show as a wait that does not end. This limit keeps them from taking three minutes each.
local $ENV{PG_TEST_TIMEOUT_DEFAULT} = $ENV{PG_TEST_TIMEOUT_DEFAULT} // 40;
use constant TEST_SECONDS => 600;

my ($places, @names) = @ARGV;
my $work = $ENV{ZKLOCK_WORK};
STDOUT->autoflush(1);

# Run a command with its output in the job's log. Return whether it has succeeded.
sub succeeds
{
	my @command = @_;
	return system('sh', '-c', '"$@" >>tmp_check/log/commands 2>&1', 'sh', @command) == 0;
}

# Build what a test needs, and return the command that runs it. A bug may cause warnings.
sub build
{
	my ($job, $bin) = @_;
	my $test = $job->{test};
	if (my ($program) = $test =~ m{^test/unit/(\w+)\.c$})
	{
		return unless succeeds(qw(make -s -C test/unit DEBUG_INFO=-g1 WARNINGS=), "PG_CONFIG=$ENV{PGCONFIG}", "build/$program");
		return "test/unit/build/$program";
	}
	my @make = qw(make -s COPT=-DUSE_ASSERT_CHECKING=1 with_llvm=no);
	return unless succeeds(@make, "PG_CONFIG=$ENV{PGCONFIG}") && succeeds(@make, "PG_CONFIG=$bin/pg_config", 'install');
	return $test =~ /\.pl$/ ? ($^X, $test) : ('test/harness/regress', $job->{coordinator}, 'tmp_check/log', basename($test, '.sql'));
}

# End what a test has left in the current directory. An immediate shutdown frees a server's shared memory.
sub end_processes
{
	my $others = sub { return grep { $_ != $$ } processes_in('.'); };
	kill 'QUIT', grep { (read_file("/proc/$_/comm") // '') =~ /^postgres/ } $others->();
	poll(sub { !$others->() }, 2) or poll(sub { !kill 'KILL', $others->() });
	return;
}

# Run a test. Return its first failure that contains $check, else any other failure, else nothing.
sub first_failure
{
	my ($check, @command) = @_;
	my $pid = open my $output, '-|', 'sh', '-c', 'exec "$@" 2>>tmp_check/log/commands', 'sh', 'timeout', TEST_SECONDS, @command
	  or die "cannot run @command: $!\n";
	my ($named, $other);
	while (!defined $named && defined(my $line = <$output>))
	{
		# pg_regress prints TAP only from PostgreSQL 16 on.
		my ($failure) = $line =~ /^(?|not ok \d+[- ]*(.*)|test (\w+) .* FAILED)/ or next;
		index($failure, $check) >= 0 ? ($named = $failure) : ($other //= $failure);
	}
	kill 'TERM', $pid if defined $named;
	my $has_passed = close $output;
	end_processes();
	return $named // $other // ($has_passed ? undef : 'the test breaks off');
}

# Run a mutant, or a test without a patch. Return whether the result is as required, and a description.
sub try_job
{
	my ($job, $bin) = @_;
	my @command = build($job, $bin) or return (0, 'it does not build');
	my $check = $job->{check} // '';
	my $failure = first_failure($check, @command);
	return (!defined $failure, $failure // 'passes') unless $job->{file};
	return (0, 'the test passes') unless defined $failure;
	return (1, $failure) if index($failure, $check) >= 0;
	return (0, "the named check does not fail, but: $failure");
}

# Do a job in a place, in a child process. Return whether the result is as required.
sub do_job
{
	my ($job, $directory, $bin) = @_;
	chdir "$directory/tree" or die "$directory/tree: $!\n";
	remove_tree('tmp_check');
	make_path('tmp_check/log');
	local @ENV{qw(TESTDIR TESTDATADIR TESTLOGDIR)} = map { "$directory/tree$_" } '', '/tmp_check', '/tmp_check/log';
	local @ENV{qw(PG_CONFIG PG_TEST_PORT_DIR ZKLOCK_COORDINATOR)} = ("$bin/pg_config", "$work/ports", $job->{coordinator});
	local $ENV{PATH} = "$directory/tree/test/harness/cached:$bin:$ENV{PATH}";
	# Some modules find the files of the checkout by their own path.
	local $ENV{PERL5LIB} = "$directory/tree/test/perl:$ENV{PERL5LIB}";
	local $ENV{ZKLOCK_INITDB} = "$bin/initdb";

	my ($is_right, $text) = (0, 'the patch does not apply');
	if (!$job->{file})
	{
		($is_right, $text) = try_job($job, $bin);
	}
	elsif (succeeds(patch_command($job, '--dry-run')) && succeeds(patch_command($job)))
	{
		($is_right, $text) = try_job($job, $bin);
		succeeds(patch_command($job, '--reverse')) or die "cannot remove $job->{name}\n";
	}
	printf "%-6s %-44s %-4s %s on %s: %s\n", !$is_right ? 'FAILED' : $job->{file} ? 'caught' : 'ok', $job->{name} // 'without a bug',
	  $job->{tier}, basename($job->{test}), $job->{coordinator}, substr $text, 0, 200;
	return 1 if $is_right;
	make_path("$work/failed");
	remove_tree('tmp_check/log/regress');
	rename 'tmp_check/log', "$work/failed/" . ($job->{name} // "$job->{coordinator}:$job->{test}") =~ tr{/}{_}r;
	return 0;
}

# Do the jobs side by side, and set "is_right" in each.
sub do_jobs
{
	my @jobs = @_;
	my @free = map { [ split /:/ ] } split ' ', $places;
	my %running;
	while (@jobs || %running)
	{
		if (@jobs && @free)
		{
			my ($job, $place) = (shift @jobs, shift @free);
			my $pid = fork // die "fork: $!\n";
			POSIX::_exit(do_job($job, @$place) ? 0 : 1) if $pid == 0;
			$running{$pid} = [ $job, $place ];
			next;
		}
		my ($job, $place) = @{ delete $running{ wait() } };
		$job->{is_right} = $? == 0;
		push @free, $place;
	}
	return;
}

my @all = read_mutants();
foreach my $name (@names)
{
	die "there is no patch \"$name\" in test/mutants\n" if none { index($_->{name}, $name) == 0 } @all;
}
my @mutants = grep { my $mutant = $_; !@names || any { index($mutant->{name}, $_) == 0 } @names } @all;
my %tests = map { ("$_->{coordinator}:$_->{test}" => { %$_{qw(test coordinator tier)} }) } @mutants;
make_path("$work/ports");
do_jobs(@tests{ sort keys %tests }, @mutants);

# The failure of a test that fails anyway shows nothing.
my @caught = grep { $_->{is_right} && $tests{"$_->{coordinator}:$_->{test}"}{is_right} } @mutants;
my @outside = grep { $_->{tier} ne 'gate' } @caught;
print "\n", map { "only in the full tier: $_->{name}: " . ($_->{'full tier'} // 'no reason is given') . "\n" } @outside;
printf "%d bugs: %d caught in the gate, %d only in the full tier, %d not caught\n", scalar @mutants, @caught - @outside, scalar @outside,
  @mutants - @caught;
exit(@caught == @mutants ? 0 : 1);
