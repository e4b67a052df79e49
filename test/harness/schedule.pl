#!/usr/bin/perl
#
# schedule.pl - print the runs of TAP files in the order in which they start.
#
#	schedule.pl quick|full 'COORDINATOR...' [FILE|FOLDER...]
#
# Each line is COORDINATOR:FILE. A folder stands for its files that belong to the tier, and the default
# is test/t. test/README describes the rules, and test/harness/schedule has the order.
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use File::Basename qw(basename);
use List::Util qw(any uniq);

use lib 'test/perl';
use ZkProcess qw(read_file);

my ($tier, $chosen, @paths) = @ARGV;
my @coordinators = split ' ', $chosen;
my @named = grep { !-d } @paths;
my @folders = @paths ? grep { -d } @paths : 'test/t';
my @all = sort { basename($a) cmp basename($b) } glob 'test/t/*.pl test/t/*/*.pl';
my %path_of = map { (basename($_, '.pl') => $_) } @all;

# Return the content of a file, which must exist.
sub text_of
{
	my ($file) = @_;
	return read_file($file) // die "$file: $!\n";
}

# Return the files of a section of the schedule.
sub section
{
	my ($name) = @_;
	my ($lines) = text_of('test/harness/schedule') =~ /^\[$name\]\n(.*?)(?=^\[|\z)/ms
	  or die "test/harness/schedule has no section $name\n";
	return map { $path_of{$_} // die "test/harness/schedule names $_, which does not exist\n" } $lines =~ /^(\w+)/mg;
}

# Return the coordinators on which a file runs.
sub coordinators_of
{
	my ($file) = @_;
	my $text = text_of($file);
	my $is_named = any { $_ eq $file } @named;

	if (my ($only) = $text =~ /^(zookeeper|etcd)_only\(/m)
	{
		return $only if any { $_ eq $only } @coordinators;

		# A file that was named runs anyway, and reports why it is skipped.
		return $is_named ? @coordinators : ();
	}
	return @coordinators if $is_named || $text !~ /^# Either coordinator will do\.$/m;
	my ($number) = $file =~ m{/(\d+)_};
	return $coordinators[ $number % @coordinators ];
}

# Return whether a file is below one of the chosen folders.
sub in_folders
{
	my ($file) = @_;
	return any { index($file, "$_/") == 0 } @folders;
}

my @tier =
  $tier eq 'quick'
  ? section('safety')
  : grep { text_of($_) !~ /^# Tier: long\.$/m } section('safety'), section('slow'), @all;
foreach my $file (uniq @named, grep { in_folders($_) } @tier)
{
	print "$_:$file\n" foreach coordinators_of($file);
}
