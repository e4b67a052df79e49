# What a newcomer reads stays short. Each guide has at most 1,500 words outside its code blocks, and rules that do
# not fit belong on the pages of rules. The other limits are in the words that wc counts.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkManual qw(output_pattern);

# The bars of tables, and the signs of headings and lists, are no words.
sub words { my ($text) = @_; return scalar grep { /\w/ } split ' ', $text; }

foreach my $guide (qw(usage fencing scheduled-jobs batches))
{
	my $count = words(slurp_file("doc/$guide.md") =~ s/^```.*?^```$//msgr);
	cmp_ok($count, '<=', 1500, "doc/$guide.md has $count words of prose");
}

foreach my $limit (
	[ 'the README', 1_599, 'README.md' ],
	[ 'the manual for users', 47_999, 'README.md', glob 'doc/*.md' ],
	[ 'the rest of the manual', 16_000, 'SECURITY.md', glob 'doc/*/*.md' ],
	[ 'the way to production', 7_000, qw(README.md doc/install.md doc/etcd.md doc/batches.md) ],
	[ 'the page for contributors', 500, 'CONTRIBUTING.md' ],
	[ 'the changelog', 4_200, 'CHANGELOG.md' ])
{
	my ($what, $most, @pages) = @$limit;
	my $count = () = join("\n", map { slurp_file($_) } @pages) =~ /\S+/ag;
	cmp_ok($count, '<=', $most, "$what has $count words");
}

# The first screen shows the interface.
my $screen = join "\n", (split /\n/, slurp_file('README.md'))[ 0 .. 39 ];
like($screen, qr/\b\Q$_\E\b/, "the README's first 40 lines have $_")
  foreach qw(zk_lock_acquire zk_fencing_token zk_lock_release zk_fence_guard zk_job_run_due test/demo test/run);

# The comparison of outputs in 680_guides
my $pattern = output_pattern('token 41 is below 42; 41 of 107');
like('token 7 is below 1234; 7 of 107', $pattern, 'an output may have other tokens');
unlike('token 7 is below 9; 8 of 107', $pattern, 'but one token has one value');
unlike('token 7 is below 9; 7 of 100', $pattern, 'and other numbers must be equal');
unlike("token 7 is below 9; 7 of 107\nERROR: more", $pattern, 'nothing may follow');
done_testing();
