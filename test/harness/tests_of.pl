#!/usr/bin/perl
#
# tests_of.pl - print the tests of a source file, one path on each line.
#
#	test/harness/tests_of.pl src/FILE
#
# These are the tests that catch the file's planted bugs. A header counts as its C file. A file without a planted bug
# gets the tests that test/README names for its folder. Run it in the checkout.
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use File::Basename qw(dirname);
use List::Util qw(uniq);

use lib dirname($0) . '/../perl';
use ZkMutants qw(read_mutant);
use ZkProcess qw(read_file);

my $file = shift // die "usage: tests_of.pl src/FILE\n";
die "there is no source file \"$file\"\n" unless -f $file;
my ($stem) = $file =~ /^(.*?)(?:\.[ch])?$/;

sub tests_of_planted_bugs
{
	return map { read_mutant($_)->{test} } grep { read_file($_) =~ m{^--- a/\Q$stem\E\.[ch]$}m } glob 'test/mutants/*/*.patch';
}

# A row of the table has the folder, the unit tests and the TAP files. It can go on in indented lines.
sub tests_of_folder
{
	my $folder = dirname($file) eq 'src' ? '(top level)' : dirname($file) =~ s{^src/(.*)}{$1/}r;
	my ($row) = read_file('test/README') =~ /^\Q$folder\E {2,}(.*(?:\n {2,}.*)*)/m or return;
	return map { (glob("test/t/*/$_.pl"), grep { -f } "test/unit/test_$_.c") } $row =~ /(\w+)/g;
}

my @tests = tests_of_planted_bugs();
@tests = tests_of_folder() unless @tests;
die "no test is known for \"$file\"\n" unless @tests;
print "$_\n" foreach uniq sort @tests;
