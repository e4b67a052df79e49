# What a newcomer reads stays short: the README has at most 1,350 words, and each guide at most 1,500
# words outside its code blocks. Rules that do not fit belong on the reference pages. The whole
# manual, the way to production and the changelog have limits too, in the words that wc counts.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkManual qw(output_pattern);

# The bars of tables, and the signs of headings and lists, are no words.
sub words { my ($text) = @_; return scalar grep { /\w/ } split ' ', $text; }

my $count = words(slurp_file('README.md'));
cmp_ok($count, '<=', 1350, "README.md has $count words");
foreach my $guide (qw(usage fencing scheduled-jobs))
{
	$count = words(slurp_file("doc/$guide.md") =~ s/^```.*?^```$//msgr);
	cmp_ok($count, '<=', 1500, "doc/$guide.md has $count words of prose");
}

foreach my $limit (
	[ 'the manual', 55_000, 'README.md', glob 'doc/*.md doc/*/*.md' ],
	[ 'the way to production', 7_000, qw(README.md doc/install.md doc/etcd.md doc/scheduled-jobs.md) ],
	[ 'the changelog', 4_200, 'CHANGELOG.md' ])
{
	my ($what, $most, @pages) = @$limit;
	$count = () = join("\n", map { slurp_file($_) } @pages) =~ /\S+/ag;
	cmp_ok($count, '<=', $most, "$what has $count words");
}

# The comparison of outputs in 680_guides
my $pattern = output_pattern('token 41 is below 42; 41 of 107');
like('token 7 is below 1234; 7 of 107', $pattern, 'an output may have other tokens');
unlike('token 7 is below 9; 8 of 107', $pattern, 'but one token has one value');
unlike('token 7 is below 9; 7 of 100', $pattern, 'and other numbers must be equal');
unlike("token 7 is below 9; 7 of 107\nERROR: more", $pattern, 'nothing may follow');
done_testing();
