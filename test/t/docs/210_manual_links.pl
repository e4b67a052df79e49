# Every relative link in every Markdown file leads to an existing file and heading, and the
# pictures are up to date.
#
# Either coordinator will do.

use strict;
use warnings;

use File::Basename qw(dirname);
use File::Find qw(find);
use PostgreSQL::Test::Utils;
use Test::More;

my $root = dirname(__FILE__) . '/../../..';

# The text of a page without its code blocks
sub prose
{
	my ($file) = @_;
	return slurp_file($file) =~ s/^```.*?^```$//msgr;
}

# The anchor that GitHub generates for a heading
sub anchor
{
	my ($heading) = @_;
	return lc($heading =~ s/\[([^\]]*)\]\([^)]*\)/$1/gr =~ s/[^\w\s-]//gr =~ s/ /-/gr);
}

sub has_anchor
{
	my ($file, $anchor) = @_;
	return 1 if prose($file) =~ /^<a name="\Q$anchor\E">/m;
	return scalar grep { anchor($_) eq $anchor } prose($file) =~ /^#+ (.*)$/mg;
}

# Build output can contain copies of the pages.
my $generated = qr{^\Q$root\E/(?:\.git|tmp_check|test/build|bench/build|debian/[^/]+)$};
my @pages;
find({ no_chdir => 1, wanted => sub {
	$File::Find::prune = 1 if $_ =~ $generated;
	push @pages, $_ if /\.md$/;
} }, $root);
ok(scalar(grep { m{/doc/\w+/[^/]+$} } @pages), 'pages in subdirectories are checked');

foreach my $page (sort @pages)
{
	my @missing;
	foreach my $link (prose($page) =~ /\]\(([^)\s]*)\)/g)
	{
		next if $link =~ /^https?:/;
		my ($file, $anchor) = $link =~ /^([^#]*)(?:#(.*))?$/;
		my $path = $file eq '' ? $page : dirname($page) . "/$file";
		push @missing, $link if !-e $path || defined $anchor && !has_anchor($path, $anchor);
	}
	is("@missing", '', substr($page, length "$root/") . ' has no broken link');
}
my (undef, %alerts) = split /- alert: (\w+)/, slurp_file("$root/doc/examples/prometheus-rules.yml");
cmp_ok(scalar keys %alerts, '>=', 20, 'the alerts are found');
foreach my $name (sort keys %alerts)
{
	my ($page, $anchor) = $alerts{$name} =~ m{description: .* See (doc/[\w-]+\.md)#([\w-]+)\."};
	ok($page && has_anchor("$root/$page", $anchor), "$name names a section that exists");
}
my @examples = sort map { s{.*/}{}r } grep { -f } glob "$root/doc/examples/*";
my @listed = slurp_file("$root/doc/examples/README.md") =~ /\]\(([^)]*)\)/g;
is_deeply([ sort @listed ], [ grep { $_ ne 'README.md' } @examples ], 'the index lists each example once');
my %linked = map { ($_ => 1) } map { slurp_file($_) =~ m{\]\((?:\.\./)?examples/([^)]+)\)}g }
  glob "$root/doc/*.md $root/doc/internals/*.md";
is_deeply([ sort keys %linked ], \@examples, 'a page links to each example');
is(system("$root/doc/pictures --check >/dev/null"), 0, 'the pictures match the output of doc/pictures');
done_testing();
