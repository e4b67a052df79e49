# Three hosts call zklock-run --job for two frequent jobs, while wrappers, backends and servers are
# killed. No two commands overlap, mode retry misses no tick, and mode no retry starts none twice.
# CHAOS_MINUTES sets the duration, and CHAOS_SEED the sequence of faults.
#
# Tier: long.

use strict;
use warnings;

use POSIX qw(strftime);
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes qw(sleep time);
use ZkFaults qw(generator_for pick);
use ZkProcess qw(read_file write_file);
use ZkRun;
use ZkTest;

use constant PERIOD => 5;

my $seconds = 60 * ($ENV{CHAOS_MINUTES} // 5);
my $seed = $ENV{CHAOS_SEED} // 1;
srand $seed;
my $zk = coordinator(tick => 500)->start;
my %server = map { $_ => zk_server($_, $zk, conf => "zklock.session_timeout = 4s\nrestart_after_crash = on\nlog_statement = none") } qw(a b c);
my $directory = PostgreSQL::Test::Utils::tempdir;

# The command ignores SIGTERM, and holds a file lock while it works. Some runs outlast the grace period.
write_file("$directory/work.pl", <<'END');
use Fcntl qw(:flock);
$SIG{TERM} = 'IGNORE';
open my $log, '>>', $ARGV[0] or die;
syswrite $log, (flock($log, LOCK_EX | LOCK_NB) ? 'start' : 'overlap') . " $ENV{ZKLOCK_TICK} $ENV{OTHER_HOSTNAME}\n";
select undef, undef, undef, rand() < 0.15 ? 3 : 0.3;
syswrite $log, "end $ENV{ZKLOCK_TICK}\n";
END

my $first = int time;
sub tick { my ($number) = @_; return strftime('%Y-%m-%dT%H:%M:%SZ', gmtime($first + PERIOD * $number)); }
my %mode = (retry => 'retry', once => 'no retry');
sql($server{a}, "SELECT zk_job_schedule('$_', '@{[ PERIOD ]} seconds', mode => '$mode{$_}', max_delay => '1 day', first_at => '@{[ tick(0) ]}')")
  foreach keys %mode;

my (%run, %statuses);

# Restarts each wrapper that has ended, as cron would.
sub call_jobs
{
	foreach my $host (keys %server)
	{
		foreach my $job (keys %mode)
		{
			my $run = $run{"$host $job"};
			next if $run && process_state($run->pid) !~ /^Z?$/;
			$statuses{ $run->status }++ if $run;
			$run{"$host $job"} = ZkRun->start($server{$host}, { ZkRun::imitate(OTHER_HOSTNAME => $host) },
				qw(-q -g 1s --job), $job, '--', 'setsid', '-w', $^X, "$directory/work.pl", "$directory/$job");
		}
	}
	sleep 0.25;
	return;
}

# Each fault strikes the holder of a job's lock.
my %faults = (
	wrapper => sub { my ($host, $job) = @_; kill 'KILL', $run{"$host $job"}->pid },
	backend => sub { my ($host, $job, $pid) = @_; kill 'TERM', $pid },
	crash => sub { my ($host, $job, $pid) = @_; kill 'KILL', $pid },
	server => sub { my ($host) = @_; $server{$host}->stop('immediate'); $server{$host}->start });
my %struck;
my $number = 1;
my $next_fault = time;
while (time < $first + $seconds)
{
	call_jobs();
	next if time < $next_fault;
	my $draw = generator_for($seed, $number);
	my $job = (sort keys %mode)[ $draw->(scalar keys %mode) ];
	my $host = pick(sort keys %server);
	my (undef, $pid) = $server{$host}->psql('postgres', "SELECT pid FROM zk_locks WHERE name = '$job' AND state = 'held'");
	next unless $pid;
	my ($fault) = sort { ($struck{$a} // 0) <=> ($struck{$b} // 0) || $a cmp $b } keys %faults;
	$faults{$fault}->($host, $job, $pid);
	$struck{$fault}++;
	note 'fault ', $number++, ": $fault of $job";
	$next_fault = time + 2 + $draw->(4);
}

my $last = int($seconds / PERIOD);
my $caught_up = "SELECT count(*) FROM zk_jobs WHERE last_tick >= '@{[ tick($last) ]}'";
ok(defined poll_until(sub { call_jobs(); (($server{a}->psql('postgres', $caught_up))[1] || 0) == 2 }, $PostgreSQL::Test::Utils::timeout_default),
	'both jobs catch up');
$statuses{ $_->status }++ foreach values %run;

my %log = map { $_ => read_file("$directory/$_") } keys %mode;
my (%starts, %hosts);
$starts{$_}++ foreach $log{once} =~ /^start (\S+)/mg;
$hosts{$_} = 1 foreach "$log{retry}$log{once}" =~ /^start \S+ (\w+)/mg;
is(scalar keys %struck, scalar keys %faults, 'each kind of fault has struck');
is(scalar keys %hosts, 3, 'each host has run ticks');
unlike($log{$_}, qr/overlap/, "mode $mode{$_}: no two commands overlap") foreach sort keys %mode;
is(join(' ', grep { $log{retry} !~ /^end \Q$_\E$/m } map { tick($_) } 0 .. $last), '', 'mode retry: no tick is missing');
cmp_ok(scalar keys %starts, '>', $last / 4, 'mode no retry: ticks have run');
is(join(' ', grep { $starts{$_} > 1 } sort keys %starts), '', 'mode no retry: no tick starts twice');
is(join(' ', grep { !/^(?:0|69|70|signal 9)$/ } keys %statuses), '', 'the exit statuses are those of the faults');

sub counts { my (%count) = @_; return join ', ', map { "$_: $count{$_}" } sort keys %count; }
diag sprintf 'seed %d; %d ticks; starts with retry %d, without %d; faults: %s; exit statuses: %s', $seed, $last + 1,
  scalar(() = $log{retry} =~ /^start/mg), scalar keys %starts, counts(%struck), counts(%statuses);

$_->stop foreach values %server;
done_testing();
