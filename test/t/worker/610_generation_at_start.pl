# A worker that starts without its predecessor's session changes the generation of the lease, even if no
# deadline was published. Otherwise a paused acquire could take the next session's deadline for that of its
# lost grant. That race lasts a few instructions, so test/model/commit.pml has it, and this file checks the rule.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;

plan skip_all => 'there is no gdb' unless grep { -x "$_/gdb" } split /:/, $ENV{PATH};

my $zk = coordinator(proxy => 1)->start;
my $node = zk_server('a', $zk);

# Return the deadline and the generation in the lease word, once a worker other than $previous has started.
# A worker clears the trouble before it sets its process ID, and reports the connection after its start.
sub lease_after_start
{
	my ($previous) = @_;
	poll_until(sub { sql($node, "SELECT worker_pid <> $previous AND trouble <> '' FROM zk_session") eq 't' })
	  // die 'no worker reports the outage';
	my $output = debug_worker($node, 'print zkl_shared->lease.value');
	my ($word) = $output =~ /^\$1 = (\d+)$/m or die "gdb does not print the lease: $output";
	return ($word >> 24, ($word >> 12) & 0xFFF);
}

$node->stop;
shut_out($zk, 1);
$node->start;
my ($deadline, $before) = lease_after_start(0);
is($deadline, 0, 'no deadline is published');

my $worker = worker_of($node);
sql($node, "SELECT pg_terminate_backend($worker)");
my (undef, $after) = lease_after_start($worker);
isnt($after, $before, 'the next worker changes the generation');

$zk->proxy(1, 'accept');
like(sql($node, q{SELECT zk_lock_acquire('x')}), qr/^\d+$/, 'a lock is granted in that generation');

$node->stop;
done_testing();
