#!/usr/bin/perl
#
# tap.pl - run TAP tests side by side and count.
#
#	tap.pl JOBS SECONDS COUNTS_FILE FILE...
#
# FILE is a Perl script (*.pl) or a program. COORDINATOR:FILE runs it with that coordinator, and with
# its data and logs below tmp_check/COORDINATOR.
#
# prove does the same, but keeps to itself how many assertions passed, failed and
# were skipped, and waits for ever for a test that hangs. Each file gets SECONDS;
# a test in which something hangs is exactly what must not stop the rest.
# COUNTS_FILE gets one line, "passed failed skipped". Each skip is listed with its reason at the
# end. A skip without a reason is a failure. COUNTS_FILE.durations gets the seconds of each run that passed.
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;
use Cwd qw(getcwd);
use File::Path qw(make_path);
use List::Util qw(head min tail);
use TAP::Harness;

my ($jobs, $seconds, $counts_file, @files) = @ARGV;
my @include = map { ('-I', $_) } split /:/, $ENV{PERL5LIB} // '';

my ($passed, $failed, $skipped) = (0, 0, 0);
my (@remarks, %skips, @durations);

# Return the file of a run, and the environment that differs for it.
sub parse_run
{
	my ($run) = @_;
	my ($coordinator, $file) = $run =~ /^(\w+):(.+)/ or return $run;
	my $directory = getcwd() . "/tmp_check/$coordinator";
	return (
		$file,
		ZKLOCK_COORDINATOR => $coordinator,
		PG_TEST_PORT_DIR => getcwd() . '/tmp_check/portlock',
		TESTDIR => $directory,
		TESTDATADIR => "$directory/tmp_check",
		TESTLOGDIR => "$directory/tmp_check/log");
}

# Count one skip of a run.
sub count_skip
{
	my ($run, $reason) = @_;
	if ($reason =~ /^(?:\(no reason given\))?$/)
	{
		$failed++;
		push @remarks, "failed: $run: skipped without a reason";
		return;
	}
	$skipped++;
	$skips{"$run: $reason"}++;
	return;
}

# Run some of the files; a harness runs once.
sub run_files
{
	my ($side_by_side, @some) = @_;
	return unless @some;
	my $harness = TAP::Harness->new({
		jobs => $side_by_side,
		timer => 1,
		# what a test has seen, beside what it asserts
		comments => $ENV{ZKLOCK_TEST_VERBOSE} ? 1 : 0,
		exec => sub {
			my (undef, $run) = @_;
			my ($file, %environment) = parse_run($run);
			make_path($environment{TESTLOGDIR}) if %environment;
			my @command = (
				'env', map({ "$_=$environment{$_}" } keys %environment),
				'timeout', '--kill-after=10', $seconds,
				$file =~ /\.pl$/ ? ($^X, @include) : (), $file);
			# "Bail out!" asks to stop all other tests as well. PostgreSQL's modules say it
			# whenever a server does not start, which is no reason to know nothing of the rest.
			return [ 'bash', '-o', 'pipefail', '-c', '"$@" | sed -u "s/^Bail out!/# bailed out:/"',
				'tap', @command ];
		},
	});
	$harness->callback(made_parser => sub {
		my ($parser, $job) = @_;
		$parser->callback(test => sub { count_skip($job->[0], $_[0]->explanation) if $_[0]->has_skip });
	});
	$harness->callback(after_test => \&count_test);
	$harness->runtests(@some);
	return;
}

# Tests that demand of a server what it can do only when it gets the processor say
# "runs alone" in their head. Each of them has a processor to itself.
sub runs_alone
{
	my ($file) = parse_run(@_);
	open my $fh, '<', $file or return 0;
	while (my $line = <$fh>)
	{
		last unless $line =~ /^#/;
		return 1 if $line =~ /\bruns alone\b/i;
	}
	return 0;
}

sub count_test
{
	my ($job, $parser) = @_;
	my ($file) = @$job;
	my @skips = $parser->skipped;

	count_skip($file, $parser->skip_all) if defined $parser->skip_all;
	$passed += $parser->passed - @skips;
	$failed += $parser->failed;
	# Ended early, without a plan, or by a signal: that is a failure too, which
	# no assertion stands for.
	if (!$parser->failed && ($parser->parse_errors || $parser->wait))
	{
		$failed++;
		push @remarks, sprintf 'failed: %s: %s', $file,
		  $parser->exit == 124 << 8 || $parser->wait == 124 << 8
		  ? "not done in $seconds s"
		  : join '; ', $parser->parse_errors, 'exit code ' . $parser->exit;
	}
	push @remarks, log_excerpt($file) if $parser->failed || $parser->exit;
	push @durations, sprintf "%s %.0f\n", $file, $parser->end_time - $parser->start_time
	  unless $parser->has_problems || defined $parser->skip_all;
	return;
}

# PostgreSQL's test modules send what a test says on standard error, a die above all,
# to a log and nowhere else. Returns its end, and then the first assertions that failed, each
# with what was said about it.
sub log_excerpt
{
	my ($run) = @_;
	my ($file, %environment) = parse_run($run);
	my ($name) = $file =~ m{([^/]+)\.pl$} or return;
	open my $fh, '<', ($environment{TESTLOGDIR} // $ENV{TESTLOGDIR} // '.') . "/regress_log_$name" or return;
	my @lines = <$fh>;
	my $stamp = qr/^(?:\[[\d:.]+\]\([\d.]+s\) )?/;
	my ($has_failed, @failures);
	foreach my $line (@lines)
	{
		$has_failed = defined $1 if $line =~ /$stamp(not )?ok \d/;
		push @failures, $line if $has_failed;
	}
	return join '', "failed: $run\n", map { "$name: $_" } tail(30, @lines), head(40, @failures);
}

chomp(my $processors = `nproc`);
run_files(min($jobs, $processors), grep { runs_alone($_) } @files);
run_files($jobs, grep { !runs_alone($_) } @files);
print "skipped ($skips{$_}): $_\n" foreach sort keys %skips;
print "$_\n" foreach @remarks;
open my $fh, '>', $counts_file or die "$counts_file: $!\n";
print $fh "$passed $failed $skipped\n";
close $fh or die "$counts_file: $!\n";
open $fh, '>', "$counts_file.durations" or die "$counts_file.durations: $!\n";
print $fh @durations;
close $fh or die "$counts_file.durations: $!\n";
exit($failed ? 1 : 0);
