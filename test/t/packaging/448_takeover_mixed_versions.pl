# Version 1.12 and the current one work together as former holder, successor and target. The successor ends the
# former holder's transaction only if all three are current. test/long/releases provides the old sources.
#
# Either coordinator will do.
#
# Tier: long.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(start_ledger link_ledger);
use ZkRelease;
use ZkTarget qw(released_target start_plain_server install_target run_as);
use ZkTest;

my $sources = ($ENV{ZKLOCK_WORK} // '') . '/other/a7d8378';
plan skip_all => 'test/long/releases runs this file with the old sources' unless -d $sources;

my $release = ZkRelease->new->install_from($sources);
my $zk = coordinator(tick => 2000)->start;
my $conf = "zklock.session_timeout = 40s\n";
my %server = (old => $release->node('old'), new => zk_server('new', $zk, conf => "${conf}zklock.end_former_writer = on"));
my %target = (old_extension => $release->node('old_extension'), new_extension => start_ledger(''));
$server{old}->append_conf('postgresql.conf', "${conf}shared_preload_libraries = zklock\nzklock.hosts = '@{[ $zk->hosts ]}'");
foreach my $node ($server{old}, $target{old_extension})
{
	$node->start;
	sql($node, 'CREATE EXTENSION zklock');
	is(sql($node, q{SELECT extversion FROM pg_extension WHERE extname = 'zklock'}), '1.12', $node->name . ' has 1.12');
}
wait_for_lease($server{old});
$target{$_} = start_plain_server($_) foreach qw(old_managed new_managed);
like(run_as($target{old_managed}, 'postgres', 'owner', released_target('1.12')), qr/1\.12 is installed/, 'so has old_managed');
install_target($target{new_managed});

sub check_mix
{
	my ($kind, @versions) = @_;
	my $name = join '-', $kind, @versions;
	my ($former, $next) = map { ZkTest::Session->new($server{$_}) } @versions;
	my $work = "BEGIN; SELECT zk_xact_lock_acquire('$name'); SELECT zk_fence_present('$kind.zk_fence_remote', '$name');"
	  . "INSERT INTO $kind.work VALUES ('$name')";
	unlike($former->query("$work; COMMIT; $work"), qr/ERROR/, "$name: the former holder writes");

	kill 'STOP', $former->backend;
	lose($zk, $name, $server{ $versions[0] });
	$next->send("$work; COMMIT");
	poll_until(sub { $next->answered || sql($target{$kind}, 'SELECT count(*) FROM pg_locks WHERE NOT granted') });
	my $has_waited = !$next->answered;
	kill 'CONT', $former->backend;
	is($has_waited, scalar($name =~ /old/), "$name: the successor waits unless all are current");
	like($former->query('COMMIT'), qr/ERROR/, "$name: the former holder cannot commit");

	my $answer = $next->wait;
	$answer = $next->query("$work; COMMIT") if $has_waited && $answer =~ /ERROR:  40001/;
	unlike($answer, qr/ERROR/, "$name: the successor commits");
	is(rows($target{$kind}, $name), 2, "$name: the target has one row of each");
	$_->quit foreach $former, $next;
	return;
}

foreach my $kind (sort keys %target)
{
	sql($target{$kind}, 'CREATE TABLE work (what text)');
	link_ledger($_, $target{$kind}, $kind) foreach values %server;
	check_mix($kind, @$_) foreach [qw(old old)], [qw(old new)], [qw(new old)], [qw(new new)];
}

$_->stop foreach values %server, values %target;
done_testing();
