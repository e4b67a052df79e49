# A job that is removed as doc/operations.md says leaves no alert, wherever it has recorded its ticks.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkAlerts qw(promtool firing_alerts);
use ZkJobs qw(link_ledger);
use ZkManual qw(named_blocks);
use ZkSchedules qw(run_due answer);
use ZkTest;

plan skip_all => 'no promtool, and no package that has it' unless promtool();

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 40s');
my %block = named_blocks('doc/operations.md');

# The server is its own target, so it has the metrics of both files.
link_ledger($node, $node);

sub old_ticks
{
	my $alerts = firing_alerts($node, qw(postgres_exporter postgres_exporter_target));
	return join ' ', grep { $alerts->{$_} =~ /ZklockTickOld/ } sort keys %$alerts;
}

# Each job has a mode, and the further arguments of its call.
my %job = (
	plain => [ 'retry', 'SELECT' ],
	once => [ 'retry', q{SELECT zk_fence_once('once', $1, zk_fencing_token('once'))} ],
	target => [ 'target', 'SELECT', q{target => 'ledger.zk_fence_remote'} ]);
foreach my $name (sort keys %job)
{
	my ($mode, @arguments) = @{ $job{$name} };
	sql($node, "SELECT zk_job_schedule('$name', '30 days', mode => '$mode', first_at => now() - interval '14 days')");
	like(answer($node, run_due($name, @arguments)), qr/^done\|/m, "$name finishes a tick of two weeks ago");
}
is(old_ticks(), '', 'that is not too old for a job with a schedule');

sql($node, "SELECT zk_job_unschedule('$_')") foreach keys %job;
is(old_ticks(), 'once plain target', 'without the resets, each removed job raises the alert');
sql($node, $block{'remove-job'} =~ s/report/$_/gr) foreach keys %job;
is(old_ticks(), 'once target', 'the first statement removes the ticks in the coordinator');
sql($node, $block{'remove-target-tick'} =~ s/report/$_/gr) foreach qw(once target);
is(old_ticks(), '', 'and the second those in a database');

$node->stop;
done_testing();
