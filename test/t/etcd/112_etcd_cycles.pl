# etcd keeps each name of a key that was deleted in its index until it is compacted, and a look at a queue passes them all.
# So keys take names that were there before: thousands of cycles of a lock cost the same, compacted or not. What is
# counted here is names and revisions, not time.

use strict;
use warnings;

use IPC::Run qw(start);
use Test::More;
use ZkTest;

etcd_only('names of keys that were deleted');

use constant { CYCLES => 3000, BACKENDS => 4 };

my $etcd = coordinator()->start;
my $node = zk_server('a', $etcd);
my $endpoint = $etcd->direct_hosts(1) =~ s{^etcds?://}{}r;
local $ENV{ETCDCTL_API} = 3;

# All that was ever put below this prefix since a revision: the names, and how many times.
sub names_since
{
	my ($revision, $prefix) = @_;
	my ($output, %names) = ('');
	$etcd->put("${prefix}end", '');
	my $watch = start([ 'etcdctl', "--endpoints=$endpoint", 'watch', '--prefix', '--rev', $revision + 1, $prefix ], '<', \undef, '>', \$output, '2>&1');
	poll_until(sub { $watch->pump_nb; $output =~ /^\Q${prefix}\Eend$/m }) // die "etcdctl watch: $output";
	$watch->kill_kill;
	$names{$1}++ while $output =~ /^PUT\n(\Q$prefix\E.*)$/mg;
	delete $names{"${prefix}end"};
	return \%names;
}

# Cycles of one lock by so many backends, in sum.
foreach my $backends (1, BACKENDS)
{
	my $lock = "cycled by $backends";
	my @sessions = map { ZkTest::Session->new($node) } 1 .. $backends;
	my $before = $etcd->revision;
	$_->send(sprintf q{DO $$ BEGIN FOR i IN 1 .. %d LOOP PERFORM zk_lock_acquire('%s'); PERFORM zk_lock_release('%s'); END LOOP; END $$}, CYCLES / $backends, $lock, $lock)
	  foreach @sessions;
	is(join('', map { $_->wait // 'no answer' } @sessions), '', "$backends backend(s): " . CYCLES . ' cycles');
	my $revisions = $etcd->revision - $before;
	my $names = names_since($before, lock_directory($lock) . '/');
	my $puts = 0;
	$puts += $_ foreach values %$names;
	is($puts, CYCLES, 'each made one key');
	# one that comes, one that goes, and one of which it is not known yet that it is gone
	cmp_ok(scalar keys %$names, '<=', 3 * $backends, 'of ' . keys(%$names) . ' names');
	# more than that is a heartbeat's, if at all
	cmp_ok($revisions, '<=', 2 * CYCLES + 20, sprintf 'and %.2f revisions', $revisions / CYCLES);
	$_->quit foreach @sessions;
}
$node->stop;
done_testing();
