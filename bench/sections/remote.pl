# remote - a job's procedure that runs in its target, compared with foreign tables and with a direct CALL
#
# Each call has a new session, as under pg_cron, and runs one tick. For the procedures that do not commit, the target is
# 2 ms away. The procedure that commits runs in both kinds of target, on this machine. Its instructions are those of the
# target's whole process, from the login on.
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use Time::HiRes qw(time sleep);

use BenchDelay;
use BenchMeasure;
use BenchPage;
use BenchRuns;
use BenchServer;

use constant { ACCOUNTS => 1000, COMMITS => 1000 };

my $one_by_one = <<"END";
CREATE PROCEDURE charge() LANGUAGE plpgsql AS \$\$
BEGIN
	FOR n IN 1 .. @{[ ACCOUNTS ]} LOOP
		UPDATE account SET balance = balance + 1 WHERE id = n;
	END LOOP;
END \$\$;
END

sub start_ledger
{
	my $ledger = BenchServer->new('ledger', conf => "client_min_messages = warning\nlisten_addresses = '127.0.0.1'\njit = off");
	$ledger->query(<<"END");
CREATE EXTENSION zklock;
CREATE TABLE account (id int PRIMARY KEY, balance int);
INSERT INTO account SELECT n, 0 FROM generate_series(1, @{[ ACCOUNTS ]}) n;
$one_by_one
CREATE PROCEDURE summarize() LANGUAGE sql AS \$\$
	SELECT max(md5(concat(a.id, b.id, n))) FROM account a, account b, generate_series(1, 4) n;
	UPDATE account SET balance = balance + 1;
\$\$
END
	return $ledger;
}

# Returns the time of a statement that raises each balance by one.
sub time_work
{
	my ($ledger, $server, $statement) = @_;
	my $sum = 'SELECT sum(balance) FROM account';
	my $before = $ledger->query($sum);
	my $session = $server->session;
	$session->query('SELECT');
	my $start = time;
	$session->query($statement);
	my $us = 1e6 * (time - $start);
	$session->close;
	die "the work was not done once: $statement" if $ledger->query($sum) != $before + ACCOUNTS;
	return { us => $us };
}

# The kind is "extension" or "managed". The table "guarded" has a statement guard of the job "bench/KIND".
sub start_committing_target
{
	my ($server, $kind, %options) = @_;
	my $target = BenchServer->new($kind, conf => "client_min_messages = warning\nlisten_addresses = '127.0.0.1'\njit = off\nautovacuum = off", %options);
	$target->query($kind eq 'extension' ? 'CREATE EXTENSION zklock' : BenchServer::slurp('sql/zklock-target.sql') . 'SELECT');
	$target->query(<<"END") foreach qw(unguarded guarded);
CREATE TABLE $_ (id int PRIMARY KEY, process int DEFAULT pg_backend_pid());
CREATE PROCEDURE fill_$_(rows int, commits int DEFAULT @{[ COMMITS ]}) LANGUAGE plpgsql AS \$\$
BEGIN
	FOR n IN 1 .. commits LOOP
		INSERT INTO $_ SELECT generate_series(n * rows, (n + 1) * rows - 1);
		COMMIT;
	END LOOP;
END \$\$
END
	$target->query("CREATE TRIGGER guard BEFORE INSERT ON guarded EXECUTE FUNCTION zk_fence_guard('bench/$kind')");
	$server->query(<<"END");
DROP SERVER IF EXISTS $kind CASCADE;
CREATE SERVER $kind FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '@{[ $target->port ]}', dbname 'postgres');
CREATE USER MAPPING FOR CURRENT_USER SERVER $kind;
SELECT zk_job_schedule('bench/$kind', '0 2 29 2 *')
END
	return $target;
}

# Runs the procedure of a table as a tick or, without a server, directly. Returns the time, and the target's process.
sub fill
{
	my ($server, $target, $kind, $table, $rows, $commits) = @_;
	my $call = "CALL fill_$table($rows, $commits)";
	$target->query("TRUNCATE $table; CHECKPOINT");
	$server->query("SELECT zk_job_add_tick('bench/$kind')") if $server;
	my $session = ($server // $target)->session;
	$session->query('SELECT');
	my $start = time;
	$session->query($server ? "CALL zk_job_run_remote('bench/$kind', '$call', '$kind')" : $call);
	my $us = 1e6 * (time - $start);
	$session->close;
	my ($count, $process) = split /\|/, $target->query("SELECT count(*), max(process) FROM $table");
	die "the work was not done once: $call" if $count != $rows * $commits;
	return { us => $us, process => $process };
}

sub time_commits
{
	my ($server, $kind, $heading) = @_;
	my $target = start_committing_target($server, $kind);
	my %ways = (
		remote => [ $server, 'unguarded', 100, COMMITS ],
		guarded => [ $server, 'guarded', 100, COMMITS ],
		direct => [ undef, 'unguarded', 100, COMMITS ],
		short => [ $server, 'unguarded', 1, 1 ]);
	my $way = sub { my ($caller, @work) = @{ $ways{ $_[0] } }; return sub { fill($caller, $target, $kind, @work) } };
	stage('remote', "commits, $kind");
	my $r = take_turns($runs, map { ($_ => $way->($_)) } sort keys %ways);
	tell_users($heading, "1,000 commits of 100 rows, $kind", us($r->{remote}{us}), 'a direct `CALL`', [ ratios($r, qw(remote direct us)) ]);
	tell_users($heading, "The same under a guard, $kind", us($r->{guarded}{us}), 'no guard', [ ratios($r, qw(guarded remote us)) ]);
	tell_users($heading, "One commit of one row, $kind", us($r->{short}{us}), '1,000 commits', [ ratios($r, qw(short remote us)) ]);
	$target->stop;
	return;
}

sub count_commits
{
	my ($server, $kind, $heading) = @_;
	my ($program, $profile) = map { "$ENV{ZKLOCK_WORK}/remote-$_" } qw(postgres profile);
	open my $out, '>', $program or die "$program: $!";
	print {$out} qq{#!/bin/sh\nexec valgrind --tool=callgrind --zero-before=InitPostgres --callgrind-out-file=$profile.%p postgres "\$@"\n};
	close $out or die "$program: $!";
	chmod 0755, $program;

	stage('remote', "instructions, $kind");
	my $target = start_committing_target($server, $kind, program => $program);
	my @processes = map { fill($_->[0], $target, $kind, $_->[1], 100, COMMITS)->{process} } [ undef, 'unguarded' ], [ $server, 'unguarded' ],
	  [ $server, 'guarded' ];
	$target->stop;
	my ($direct, $remote, $guarded) = map { BenchServer::slurp("$profile.$_") =~ /^totals: (\d+)/m ? $1 : die "callgrind wrote no profile\n" } @processes;
	unlink glob "$profile*";
	users_table($heading, '| | zklock | compared with | ratio |', sprintf '| %s, %s | %.0f million | %s | %.1f %% more |', @$_)
	  foreach [ 'Instructions of 1,000 commits of 100 rows', $kind, $remote / 1e6, 'a direct `CALL`', 100 * ($remote / $direct - 1) ],
	  [ 'The same under a guard', $kind, $guarded / 1e6, 'no guard', 100 * ($guarded / $remote - 1) ];
	return;
}

# The caller's backend and worker freeze during a statement of an hour. Returns the time until another server is done.
sub take_over
{
	my ($first, $second, $target) = @_;
	my $call = sub { return "CALL zk_job_run_remote('bench/extension', 'COMMIT; SELECT pg_sleep($_[0])', 'extension')" };
	$first->wait_for_lease;
	$first->query(q{SELECT zk_job_add_tick('bench/extension')});
	my $session = $first->session;
	my @frozen = ($session->query('SELECT pg_backend_pid()'), $first->worker);
	$session->send($call->(3600));
	$target->wait_until(q{SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'});
	kill 'STOP', @frozen;
	my $start = time;
	sleep 0.1 while $second->query($call->(0)) !~ /^done/ && time < $start + 120;
	my $seconds = time - $start;
	kill 'CONT', @frozen;
	$session->close;
	die 'no server has taken over' if $seconds >= 120;
	return $seconds;
}

sub time_takeover
{
	my ($first, $heading) = @_;
	my $second = BenchServer->new('b', coordinator => $first->coordinator, conf => 'client_min_messages = warning');
	my $target = start_committing_target($first, 'extension');
	$second->query(<<"END");
CREATE EXTENSION dblink;
CREATE SERVER extension FOREIGN DATA WRAPPER dblink_fdw OPTIONS (host '127.0.0.1', port '@{[ $target->port ]}', dbname 'postgres');
CREATE USER MAPPING FOR CURRENT_USER SERVER extension
END
	stage('remote', 'takeover');
	my $timeout = $first->query(q{SELECT extract(epoch FROM current_setting('zklock.session_timeout')::interval)});
	my @seconds = sort { $a <=> $b } map { take_over($first, $second, $target) } 1 .. 3;
	tell_users($heading, 'Takeover from a frozen caller, during a statement of an hour', sprintf('%.1f s', $seconds[1]), 'the session timeout',
		[ map { $_ / $timeout } @seconds ]);
	$_->stop foreach $second, $target;
	return;
}

sub section_remote
{
	my $ledger = start_ledger();
	my ($relay, $port) = BenchDelay::start_relay($ledger->port, (BenchDelay::calibrate(2000))[0]);
	my $server = BenchServer->new('a', coordinator => ensemble($coordinators[0], 1), conf => 'client_min_messages = warning');
	$server->query(<<"END");
CREATE EXTENSION dblink;
CREATE EXTENSION postgres_fdw;
CREATE SERVER ledger FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '$port', dbname 'postgres');
CREATE USER MAPPING FOR CURRENT_USER SERVER ledger;
CREATE SCHEMA ledger;
IMPORT FOREIGN SCHEMA public LIMIT TO (account, zk_fence_remote) FROM SERVER ledger INTO ledger;
@{[ $one_by_one =~ s/UPDATE account/UPDATE ledger.account/r ]}
SELECT zk_job_schedule('bench/remote', '0 2 29 2 *', mode => 'target')
END

	my $tick = sub {
		my ($call) = @_;
		return sub { $server->query(q{SELECT zk_job_add_tick('bench/remote')}); return time_work($ledger, $server, $call) };
	};
	my $remote = sub { return $tick->("CALL zk_job_run_remote('bench/remote', 'CALL $_[0]()', 'ledger')") };
	my $heading = 'A procedure in its target';

	stage('remote', 'one by one');
	my $r = take_turns($runs, remote => $remote->('charge'),
		other => $tick->(q{CALL zk_job_run_due('bench/remote', 'CALL charge()', 'ledger.zk_fence_remote')}));
	tell_users($heading, 'A tick that updates 1,000 rows one by one, at a round trip of 2 ms', us($r->{remote}{us}), 'foreign tables',
		[ ratios($r, qw(remote other us)) ]);

	stage('remote', 'several seconds');
	$r = take_turns($runs, remote => $remote->('summarize'), other => sub { return time_work($ledger, $ledger, 'CALL summarize()') });
	tell_users($heading, 'A tick that computes for several seconds', us($r->{remote}{us}), 'a direct `CALL`', [ ratios($r, qw(remote other us)) ]);

	foreach my $kind (qw(extension managed))
	{
		time_commits($server, $kind, $heading);
		count_commits($server, $kind, $heading);
	}
	time_takeover($server, $heading);

	$server->query("SELECT zk_job_unschedule('bench/$_'), zk_tick_reset('bench/$_')") foreach qw(remote extension managed);
	BenchDelay::stop_relay($relay);
	$_->stop foreach $server, $ledger;
	return;
}

1;
