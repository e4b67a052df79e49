# bench/run --write publishes a page only after a whole run on an idle machine, and never loses a measured page.
# The script runs in a directory of its own, in which functions stand in for the measurements and for /proc/stat.
#
# Either coordinator will do.

use strict;
use warnings;

use File::Path qw(make_path);
use File::Temp qw(tempdir);
use Test::More;
use ZkProcess qw(read_file write_file);

my $notes = "## Notes\n\n- A note.\n";
my ($old, $new) = map { "# $_\n\n$notes" } qw(Old New);

# The processors are idle until the measurements end. After that, they are as busy as BUSY says.
my $library = <<'END';
say() { echo "$*"; }
fail() { echo "$*"; exit 2; }
zkl_need_packages() { :; }
load=0 ticks=0
sleep() { ticks=1; }
head() { echo "cpu $((ticks * load)) 0 0 $((ticks * (100 - load))) 0 0 0 0"; }
zkl_go_inside() {
	work=$ZKL_ROOT/work load=$BUSY
	echo '# New' >"$work/performance.md"
	echo plot >"$work/performance-latency.svg"
	return "$CODE"
}
END

# Returns the exit code, the page and the number of plots in doc, and the page and plot that are kept.
sub run_bench
{
	my ($code, $busy, $arguments) = @_;
	my $root = tempdir(CLEANUP => 1);
	my %files = (
		(map { ($_ => read_file($_)) } qw(bench/run bench/measure.pl)),
		'test/harness/lib.sh' => $library,
		'doc/performance.md' => $old);
	make_path(map { "$root/$_" } qw(bench doc test/harness work));
	write_file("$root/$_", $files{$_}) foreach keys %files;
	local @ENV{qw(CODE BUSY ZKLOCK_INSIDE)} = ($code, $busy, '');
	my $status = system("cd '$root' && bash bench/run $arguments >output 2>&1") >> 8;
	my @plots = glob "$root/doc/*.svg";
	my @kept = map { read_file($_) } map { glob "$root/test/build/bench-*/*.$_" } qw(md svg);
	return [ $status, read_file("$root/doc/performance.md"), scalar @plots, @kept ];
}

my @kept = ($new, "plot\n");
is_deeply(run_bench(0, 5, '--write doc'), [ 0, $new, 1, @kept ], 'a good run writes the page, with the old notes');
is_deeply(run_bench(3, 0, '--write doc'), [ 3, $old, 0, @kept ], 'a noisy run only keeps it');
is_deeply(run_bench(4, 0, '--write doc'), [ 4, $old, 0, @kept ], 'so does a run in which a section has failed');
is_deeply(run_bench(0, 50, '--write doc'), [ 2, $old, 0, @kept ], 'and one after which the machine is busy');
is_deeply(run_bench(3, 50, ''), [ 0, $old, 0, @kept ], 'without --write, noise is no error');
is_deeply(run_bench(0, 0, '--only takeover'), [ 0, $old, 0 ], 'a part of the page is not kept');

done_testing();
