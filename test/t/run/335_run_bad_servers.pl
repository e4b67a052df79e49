# One bad server does not stop zklock-run: it goes on to the next host. A job also prints the warning
# about missed ticks.

use strict;
use warnings;

use Test::More;
use ZkRun;
use ZkSchedules qw(job_server tick schedule_hourly);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $good = job_server('good', $zk);
sql($good, <<'END');
CREATE ROLE jobs LOGIN; SELECT zk_grant('jobs', 'job'); ALTER ROLE jobs SET client_min_messages = error;
CREATE ROLE later LOGIN; SELECT zk_grant('later', 'job');
CREATE ROLE plain LOGIN; SELECT zk_grant('plain', 'job');
CREATE DATABASE other;
END
sql($good, q{CREATE EXTENSION zklock; SELECT zk_grant('jobs', 'job')}, 'other');

# The second server lacks a role, a grant and the extension in one database. The third is a standby.
my $bad = job_server('bad', $zk);
sql($bad, 'CREATE ROLE jobs LOGIN; CREATE ROLE plain LOGIN; CREATE DATABASE other');
my $standby = job_server('standby', $zk, conf => 'wal_level = replica');
sql($standby, q{CREATE ROLE jobs LOGIN; SELECT zk_grant('jobs', 'job')});
$standby->stop;
$standby->set_standby_mode;
$standby->start;

my $count = 0;

# Starts zklock-run for a new job, or with a lock of that name. A number stands for a dead port.
sub start
{
	my ($kind, $options, @servers) = @_;
	my $name = 'n' . ++$count;
	sql($good, schedule_hourly($name) . "; SELECT zk_tick_reset('$name', '" . tick(1) . "')");
	my $hosts = 'host=' . join(',', ($good->host) x @servers) . ' port=' . join(',', map { ref ? $_->port : $_ } @servers);
	return ZkRun->start($good, qw(-q -g 4s -d), "$hosts $options", $kind eq 'job' ? '--job' : (), $name, qw(-- echo ran));
}

sub result { my ($run) = @_; return join '|', $run->status, $run->stdout, $run->stderr; }

my $ran = qr/\A0\|ran\n\|\z/;
my @cases = map { [ $_->[0], $_->[1], start(@$_[ 2 .. $#$_ ]) ] } (
	[ 'a standby comes first', $ran, 'job', 'user=jobs', $standby, $good ],
	[ 'a standby comes first for a lock', $ran, 'lock', 'user=jobs', $standby, $good ],
	[ 'a standby refuses a lock', qr/\A69\|\|.*during recovery/s, 'lock', 'user=jobs', $standby ],
	[ 'all hosts are standbys for a lock', qr/\A69\|\|.*during recovery/s, 'lock', 'user=jobs', $standby, $standby ],
	[ 'the first server refuses the login', $ran, 'job', 'user=later', $bad, $good ],
	[ 'the same for a lock', $ran, 'lock', 'user=later', $bad, $good ],
	[ 'dead and refusing servers alternate', $ran, 'job', 'user=later', 1, $bad, 2, $standby, $good ],
	[ 'the first server lacks the grant', $ran, 'job', 'user=plain', $bad, $good ],
	[ 'the first server lacks the extension', $ran, 'job', 'user=jobs dbname=other', $bad, $good ],
	[ 'a standby is the only host', qr/\A0\|\|\z/, 'job', 'user=jobs', $standby ],
	[ 'all hosts are standbys', qr/\A0\|\|\z/, 'job', 'user=jobs', $standby, $standby ],
	[ 'the primary is down', qr/\A69\|\|.*failed/s, 'job', 'user=jobs', $standby, 1 ],
	[ 'all refuse the login', qr/\A69\|\|.*"later" does not exist.*"later" does not exist/s, 'job', 'user=later', $bad, $standby ],
	[ 'a lock does not wait for them', qr/\A69\|\|.*"later" does not exist/s, 'lock', 'user=later', $bad, $standby ],
	[ 'no primary has the grant', qr/\A77\|\|.*zk_grant/s, 'job', 'user=jobs', $bad, $standby ],
	[ 'the lists differ in length', qr/\A69\|\|.*could not match/s, 'job', 'user=jobs host=' . $good->host, $good, $good ]);
like(result($_->[2]), $_->[1], $_->[0]) foreach @cases;

sql($good, schedule_hourly('gap') . q{; SELECT zk_tick_reset('gap', '} . tick(0) . q{')});
like(result(ZkRun->start($good, qw(-q -g 4s -U jobs --job gap -- echo ran))), qr/\A0\|ran\n\|zklock-run: WARNING:  job "gap" has missed 1 tick/,
	'a missed tick is reported, also with --quiet');

sub hosts { my @servers = @_; return ('--host', join(',', map { $_->host } @servers), '-p', join ',', map { $_->port } @servers); }

is(ZkRun->start($good, hosts(@$_), qw(-U plain --job a//b -- true))->status, 64, 'an invalid name gives 64 beside another refusal')
  foreach [ $bad, $good ], [ $good, $bad ];

SKIP:
{
	skip 'only ZooKeeper shows that a clock is ahead', 2 if on_etcd();
	skip 'an instrumented server has its own preloaded library', 2 unless ZkTest::Clock->possible;
	my $clock = ZkTest::Clock->new;
	$clock->set(1);
	my $ahead = do { local %ENV = (%ENV, $clock->environment); job_server('ahead', $zk) };
	foreach my $mode ('retry', 'no retry')
	{
		sql($good, "SELECT zk_job_schedule('$mode', '1 day', mode => '$mode', first_at => now() - interval '1 min')");
		like(result(ZkRun->start($good, hosts($ahead, $good), qw(-q -g 4s --job), $mode, qw(-- echo ran))), qr/\A0\|ran\n/,
			"$mode: the first server's clock is ahead");
	}
	$ahead->stop;
}

# A failover, during which no host accepts a connection
my $holder = ZkTest::Session->new($good);
$holder->query(q{SELECT zk_lock_acquire('taken')});
my @primary = (hosts($bad, $standby), qw(-g 4s -d target_session_attrs=primary));
my ($patient, $hasty) = map { ZkRun->start($good, @primary, @$_, qw(taken -- echo ran)) } [], [qw(-w 15)];
my $plain = ZkRun->start($good, hosts($bad, $standby), qw(-g 4s taken -- echo ran));
$_->await(stderr => qr/waiting for lock/) foreach $patient, $hasty, $plain;
$bad->stop('immediate');
like(result($hasty), qr/\A69\|\|.*waiting for a server/s, 'the timeout ends the wait for a new primary');
is(ZkRun->start($good, @primary, qw(taken -- true))->status, 69, 'a new run does not wait for one');
$standby->promote;
$holder->quit;
like(result($patient), qr/\A0\|ran\n/, 'a waiting run survives the failover');
like(result($plain), qr/\A0\|ran\n/, 'so does one that the standby has refused meanwhile');

$_->stop foreach $good, $standby;
done_testing();
