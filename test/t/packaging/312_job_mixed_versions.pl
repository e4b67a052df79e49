# A server of 1.1 with zk_job_run and a current one with zk_job_run_due share a job in each mode, and
# each tick runs once. test/long/releases provides the old sources.
#
# Tier: long.

use strict;
use warnings;

use POSIX qw(strftime);
use PostgreSQL::Test::Utils;
use Test::More;
use ZkJobs qw(start_ledger link_ledger);
use ZkRelease;
use ZkSchedules qw(job_server job);
use ZkTest;

my $sources = ($ENV{ZKLOCK_WORK} // '') . '/other/39b8f94';
plan skip_all => 'test/long/releases runs this file with the old sources' unless -d $sources;

my $old = ZkRelease->new->install_from($sources)->node('old');
my $zk = coordinator(tick => 2000)->start;
my $new = job_server('new', $zk);
$old->append_conf('postgresql.conf', <<"END");
shared_preload_libraries = 'zklock'
zklock.hosts = '@{[ $zk->hosts ]}'
zklock.server_name = 'old'
zklock.session_timeout = 40s
END
$old->start;
is(sql($old, q{CREATE EXTENSION zklock; SELECT extversion FROM pg_extension WHERE extname = 'zklock'}), '1.1', 'the old server has 1.1');
wait_for_lease($old);

my $ledger = start_ledger('CREATE TABLE entry (job text, tick timestamptz, server text)');
link_ledger($_, $ledger) foreach $old, $new;
my %session = map { $_->name => ZkTest::Session->new($_) } $old, $new;
my %arguments = (
	target => { old => q{, target => 'ledger.zk_fence_remote'}, new => q{, target => 'ledger.zk_fence_remote'} },
	retry => { old => '', new => '' },
	'no retry' => { old => ', retry => false', new => '' });

foreach my $mode (sort keys %arguments)
{
	my $first_at = strftime('%F %T', gmtime);
	my $command = sub { return "\$\$INSERT INTO ledger.entry VALUES ('$mode', \$1, '$_[0]'); SELECT pg_sleep(0.05)\$\$" };
	my %call = (
		old => "CALL zk_job_run('$mode', @{[ $command->('old') ]}, '1 s', '$first_at', 'UTC', max_delay => '1 day'$arguments{$mode}{old})",
		new => "CALL zk_job_run_due('$mode', @{[ $command->('new') ]}$arguments{$mode}{new})");
	sql($new, "SELECT zk_job_schedule('$mode', '1 second', 'UTC', '$mode', '1 day', first_at => '$first_at Z')");

	# These servers call at the same time, until a call has done a tick.
	my @unexpected;
	my $run_tick = sub {
		my @names = @_;
		my $round = sub {
			$session{$_}->send($call{$_}) foreach @names;
			my @answers = map { $session{$_}->wait($PostgreSQL::Test::Utils::timeout_default) } @names;
			push @unexpected, grep { !/\A(?:done|busy|not due)\|.*\z/ } @answers;
			return @unexpected || grep { /^done/ } @answers;
		};
		return poll_until($round, $PostgreSQL::Test::Utils::timeout_default) // die "$mode: @names: no tick";
	};
	$run_tick->(@$_) foreach [qw(old)], [qw(new)], ([qw(old new)], [qw(new old)]) x 3;

	# The old server knows no pause. The new one then follows its progress.
	sql($new, "SELECT zk_job_pause('$mode')");
	$run_tick->('old');
	is($session{new}->query($call{new}), 'paused|', "$mode: only the new server obeys a pause");
	sql($new, "SELECT zk_job_resume('$mode')");
	$run_tick->('new');

	is("@unexpected", '', "$mode: no call raises an error or a warning");
	is(sql($ledger, <<"END"), 't|t|2', "$mode: each tick ran once, and both servers took part");
SELECT count(*) = count(DISTINCT tick), max(tick) = '$first_at Z'::timestamptz + (count(*) - 1) * interval '1 s', count(DISTINCT server)
FROM entry WHERE job = '$mode'
END
	is(job($new, $mode, "failures, last_tick = (SELECT max(tick) FROM ledger.entry WHERE job = '$mode')"), '0|t', "$mode: zk_jobs agrees with the ledger");
}

$_->quit foreach values %session;
$_->stop foreach $old, $new, $ledger;
done_testing();
