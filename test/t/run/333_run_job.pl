# zklock-run --job runs each tick on one host, moves on after a failure, and reports to zk_jobs.
# The crontab, the systemd units and the CronJob of doc/zklock-run.md are checked and their commands are run.
#
# Either coordinator will do.

use strict;
use warnings;

use CPAN::Meta::YAML ();
use IPC::Run ();
use POSIX qw(strftime);
use PostgreSQL::Test::Utils;
use Test::More;
use ZkProcess qw(read_file write_file);
use ZkRun;
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => "zklock.session_timeout = 40s\ndatestyle = 'SQL, DMY'\ntimezone = 'Asia/Kolkata'");
my $directory = PostgreSQL::Test::Utils::tempdir_short();
sql($node, q{CREATE ROLE backup LOGIN; SELECT zk_grant('backup', 'job'); CREATE ROLE plain LOGIN});

# Each job has the ticks 0 and 1. Its next one is half an hour away.
my @ticks = map { strftime('%Y-%m-%dT%H:%M:%SZ', gmtime($^T - 5400 + 3600 * $_)) } 0, 1;

sub schedule
{
	my ($name, @more) = @_;
	return sql($node, 'SELECT zk_job_schedule(' . join(', ', "'$name', '1 hour', max_delay => '1 day', first_at => '$ticks[0]'", @more) . ')');
}

sub on_host
{
	my ($host, $name, $script, @options) = @_;
	return ZkRun->start($node, { ZkRun::imitate(OTHER_HOSTNAME => $host) }, qw(-U backup -g 4s), @options, '--job', $name, '--', 'sh', '-c', $script);
}

sub result { my ($run) = @_; return join '|', $run->status, $run->stdout, $run->stderr; }
sub job { my ($name, $columns) = @_; return sql($node, "SELECT $columns FROM zk_jobs WHERE name = '$name'"); }
sub gate { my ($name) = @_; return "echo started; until [ -e $directory/$name ]; do sleep 0.1; done"; }

schedule($_) foreach qw(steady failing lost paused leftover);
schedule('limited', q{timeout => '8 s'});
schedule('once', q{mode => 'no retry'});
schedule('remote', q{mode => 'target'});
sql($node, q{SELECT zk_job_pause('paused')});

my %run = (
	steady => on_host('one', 'steady', 'echo $ZKLOCK_TICK $ZKLOCK_TOKEN', '-q'),
	failing => on_host('one', 'failing', gate('fail') . '; exit 3', '-q'),
	lost => on_host('one', 'lost', 'trap "exit 0" TERM; ' . gate('never')),
	limited => on_host('one', 'limited', gate('never')),
	leftover => on_host('one', 'leftover', "setsid sh -c 'echo \$\$; touch $directory/left; exec sleep 200' & " . gate('left') . '; exit 1'),
	once => on_host('one', 'once', 'echo $ZKLOCK_TICK; exit 1', '-q'));

is(result(on_host('one', 'paused', 'echo ran')), '0||', 'a paused job: status 0 and no output');
like(result(on_host('one', 'unknown', 'echo ran')), qr/^69\|\|zklock-run: could not begin job "unknown": ERROR/, 'a name without a schedule');
like(result(on_host('one', 'remote', 'echo ran')), qr/^69\|\|.*target/s, 'mode target is refused');
like(result(on_host('one', 'a//b', 'echo ran')), qr/^64\|\|/, 'an invalid name');
like(result(on_host('one', 'steady', 'echo ran', qw(-U plain))), qr/^77\|\|.*zk_grant/s, 'a role without the privilege');

$run{failing}->await(stdout => qr/started/);
is(job('failing', "state, last_caller, running_tick = '$ticks[0]'"), 'overdue|one|t', 'zk_jobs shows the running attempt, its host, and that tick 1 waits');
is(result(on_host('two', 'failing', 'echo ran')), '0||', 'a busy job: status 0 and no output');
write_file("$directory/fail", '');
is(result($run{failing}), "3|started\n|", 'a failure has the status of the command');
like(job('failing', 'state, failures, last_tick, last_error'), qr/^failing\|1\|\|.*one.*exit status 3/, 'and zk_jobs has it too');
is(result(on_host('one', 'failing', 'echo ran')), '0||', 'the failed host yields to the one that has waited');
my $takeover = on_host('two', 'failing', 'echo $ZKLOCK_TICK', '-q');

like(result($run{steady}), qr/^0\|$ticks[0] \d+\n\|\z/, 'a call runs one tick, which it passes in UTC');
my $second = on_host('two', 'steady', 'echo $ZKLOCK_TICK', '-q');
is(result($run{once}), "1|$ticks[0]\n|", 'mode no retry: an attempt fails');
my $next = on_host('one', 'once', 'echo $ZKLOCK_TICK', '-q');

$run{lost}->await(stdout => qr/started/);
sql($node, q{SELECT zk_lock_break('lost')});
is($run{lost}->status, 70, 'a lost lock gives 70, although the command exits with 0');
is(job('lost', 'state, last_tick'), 'failing|', 'and the tick is not done');
is($run{leftover}->status, 1, 'an attempt fails and leaves a process');
like(process_state($run{leftover}->await(stdout => qr/^(\d+)$/m)), qr/^Z?$/, 'that process is ended');
is($run{limited}->status, 70, "the job's timeout stops the command");
like($run{limited}->stderr, qr/timeout/, 'and the message names it');

is(result($takeover), "0|$ticks[0]\n|", 'the other host repeats the failed tick');
is(job('failing', "failures, last_caller, last_tick = '$ticks[0]'"), '0|two|t', 'and completes it');
is(result($next), "0|$ticks[1]\n|", 'mode no retry: the next call runs the next tick');
is(result($second), "0|$ticks[1]\n|", 'a second call runs the second tick');
is(result(on_host('three', 'steady', 'echo ran')), '0||', 'a host that starts late repeats nothing');
is(job('steady', "state, last_tick = '$ticks[1]'"), 'idle|t', 'the job is idle');

# The examples. Their paths are moved into a directory of this test.
my %block = slurp_file('doc/zklock-run.md') =~ /^```\w+ ([\w.-]+)\n(.*?)^```$/msg;
$block{$_} = slurp_file("doc/examples/$_") foreach qw(backup.service backup.timer);
my ($program) = grep { -x } map { "$_/zklock-run" } split /:/, $ENV{PATH};
symlink $program, "$directory/zklock-run" or die "symlink: $!";
write_file("$directory/backup", "#!/bin/sh\necho \$ZKLOCK_TICK >>$directory/backups\n");
chmod 0755, "$directory/backup";
write_file("$directory/.pg_service.conf", $block{'pg_service.conf'} =~ s/^host=.*\ndbname=jobs/host=@{[ $node->host ]}\nport=@{[ $node->port ]}\ndbname=postgres/mr);
s{/usr/local/bin}{$directory}g foreach values %block;
write_file("$directory/$_", $block{$_}) foreach qw(run-crontab backup.service backup.timer);
like(sql($node, $block{'run-schedule'}), qr/\d/, 'the schedule of the example');

# Runs a command with the environment of cron. Returns its status and its output.
sub as_scheduler
{
	my (@command) = @_;
	IPC::Run::run([ 'env', '-i', "HOME=$directory", $block{'run-crontab'} =~ /^(PATH=.*)/m, @command ], '<', \undef, '>&', \my $output);
	return ($? >> 8) . "|$output";
}

my ($line) = $block{'run-crontab'} =~ /^(?:\* ){5}([^%\n]+)$/m or die 'no line in the crontab';
my ($start) = $block{'backup.service'} =~ /^ExecStart=(.*)/m;
is(as_scheduler('/bin/sh', '-c', $line), '0|', 'the crontab line is silent while nothing is due');
sql($node, q{SELECT zk_job_unschedule('backup/nightly')});
schedule('backup/nightly');
is(as_scheduler('/bin/sh', '-c', $line), '0|', 'and when it runs the backup');
is(as_scheduler(split ' ', $start), '0|', 'so is the service');
like($block{'backup.service'}, qr/^After=[^\n]* postgresql\.service.*^KillMode=mixed$/ms, 'which stops before the server, with one signal');
is(read_file("$directory/backups"), "$ticks[0]\n$ticks[1]\n", 'each has run one tick');
SKIP:
{
	skip 'no crontab -n (package cron)', 1 unless as_scheduler('crontab', '-h') =~ /\[-n\]/;
	like(as_scheduler('crontab', '-n', "$directory/run-crontab"), qr/^0\|/, 'cron accepts the crontab');
}
SKIP:
{
	skip 'no systemd-analyze (package systemd)', 1 unless as_scheduler('systemd-analyze', '--version') =~ /^0\|/;
	write_file("$directory/backup.service", $block{'backup.service'} =~ s/^ExecStart=/ExecStart=$directory\//mr);
	like(as_scheduler(qw(systemd-analyze verify), map { "$directory/backup.$_" } qw(service timer)), qr/^0\|(?!.*backup\.)/s, 'systemd accepts the units');
}

# The CronJob's container, with its own command and variables. The role needs the password of the Secret.
my $manifest = CPAN::Meta::YAML->read_string(slurp_file('doc/examples/cronjob.yaml') =~ s{/usr/local/bin}{$directory}gr)->[0];
my $container = $manifest->{spec}{jobTemplate}{spec}{template}{spec}{containers}[0];
my %env = map { $_->{name} => $_->{value} // 'change me' } @{ $container->{env} };
my @pod = ('env', (map { "$_=$env{$_}" } keys %env), 'PGHOST=' . $node->host, 'PGPORT=' . $node->port);
sql($node, $_) foreach q{CREATE DATABASE jobs}, q{ALTER ROLE backup PASSWORD 'change me'}, q{SELECT zk_job_unschedule('backup/nightly')};
sql($node, q{CREATE EXTENSION zklock; SELECT zk_grant('backup', 'job')}, 'jobs');
write_file($node->data_dir . '/pg_hba.conf', "local jobs backup scram-sha-256\nlocal all all trust\n");
$node->restart;
wait_for_lease($node);
sql($node, q{SELECT zk_job_schedule('backup/nightly', '1 day', first_at => now() - interval '1 minute')});
like(as_scheduler(@pod, 'PGPASSWORD=wrong', @{ $container->{command} }), qr/^69\|.*password authentication failed/s, 'the CronJob fails with a wrong Secret');
is(as_scheduler(@pod, @{ $container->{command} }), '0|', "the CronJob's call $_") foreach 1, 2;
is(read_file("$directory/backups") =~ tr/\n//, 3, 'the CronJob has run its tick once');

$node->stop;
done_testing();
