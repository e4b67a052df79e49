# Once per tick, on several servers: what becomes of a tick when its claimant dies, is stopped, or does not
# hear that it has it; when a clock is wrong; when a name is used for something else. The bounds for many ticks
# are in 111_tick_bounds.pl, arguments and answers in sql/ticks.sql.
#
# ZKLOCK_TICKS (default 300) is how many ticks are claimed of one job, to see that they leave one note.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils;
use ZkTest;

my $ticks = $ENV{ZKLOCK_TICKS} // 300;
my $zk = coordinator(tick => 500, proxy => 1)->start;
my $conf = 'zklock.session_timeout = 4s';
my $clock = ZkTest::Clock->possible ? ZkTest::Clock->new : undef;
my $node_a = do { local %ENV = (%ENV, $clock ? $clock->environment : ()); zk_server('a', $zk, conf => $conf) };
my $node_b = zk_server('b', $zk, conf => $conf, hosts => $zk->direct_hosts(1));
my $b = ZkTest::Session->new($node_b);

# The n-th tick; and the notes that there are
sub tick { my ($n) = @_; return "(timestamptz '2026-01-01 00:00+0' + interval '$n min')"; }
sub minute { my ($n) = @_; return "extract(epoch FROM $_[0] - " . tick(0) . ')::int / 60'; }
sub last_tick { my ($session, $job) = @_; return $session->query('SELECT ' . minute("zk_tick_last('$job')")); }
sub notes { return $zk->ls(ROOT . '/.zklock/ticks'); }
# How many faults the proxy of node a has struck with; and the writing of a note, as it calls that
sub struck { return $zk->proxy(1, 'status') =~ s/.*fired=(\d+).*/$1/sr; }
my $writing = on_etcd() ? 'create' : 14;
my $token = qr/^\d+$/;

# Two servers ask at the same moment.
{
	my $a = ZkTest::Session->new($node_a);
	my %got;
	foreach my $n (0 .. 29)
	{
		my $claim = "SELECT zk_tick_claim('race', @{[tick($n)]}, @{[$n % 2 ? 'true' : 'false']})";
		$_->send($claim) foreach $a, $b;
		my @answers = map { $_->wait() // 'none' } $a, $b;
		my @winners = grep { $answers[$_] =~ $token } 0, 1;
		$got{ @winners . ' of ' . grep { $_ =~ /^\d*$/ } @answers }++;
		($a, $b)[$_]->query(q{SELECT zk_tick_done('race')}) foreach @winners;
		nodes_become($zk, 'race', 0) // die 'the lock stays';
	}
	is_deeply(\%got, { '1 of 2' => 30 }, 'a_tick_for_each_who_asks: of two at the same moment one gets it') or diag explain \%got;
}

# Whoever claims with retry and dies leaves a tick that comes before all others.
{
	my $a = ZkTest::Session->new($node_a);
	like($a->query("SELECT zk_tick_claim('dies', @{[tick(0)]}, true)"), $token, 'claimed with retry');
	is($b->query("SELECT zk_tick_claim('dies', @{[tick(1)]}, true)"), '', 'while somebody is at it, the next one is not given out');
	is($b->query("SELECT zk_tick_claim('dies', @{[tick(0)]}, true)"), '', 'nor the same');
	is(last_tick($b, 'dies'), '', 'which is not over');
	$a->kill_client;
	nodes_become($zk, 'dies', 0) // die 'the lock stays';
	like($b->query("SELECT zk_tick_claim('dies', @{[tick(1)]}, true)"),
		qr/ERROR:  55000: another tick of "dies" is unfinished\nDETAIL:  Tick 2026-01-01 \S+ was claimed by server "a", process \d+, user "[^"]+", and not done\./,
		'a_tick_passed_over_when_its_claimant_died: a later one is refused');
	is($b->query(q{SELECT zk_lock_is_held('dies')}), 'f', 'without the lock');
	my $refused = "NOTIFY channel; SELECT zk_tick_claim('dies', @{[tick(1)]}, true)";
	like($b->query("BEGIN; $refused"), qr/ERROR:  55000: another tick/, 'refused_after_notify: the same error');
	$b->query('ROLLBACK');
	like(
		$b->query("DO \$\$ BEGIN BEGIN BEGIN $refused; EXCEPTION WHEN SQLSTATE '55000' THEN NULL; END; EXCEPTION WHEN OTHERS THEN RAISE; END; END \$\$" =~ s/; SELECT/; PERFORM/r),
		qr/^$/, 'refused_after_notify: a block can catch it');
	is($b->query(q{SELECT zk_lock_is_held('dies')}), 'f', 'refused_after_notify: nothing is left held');
	$b->query("BEGIN; CREATE TABLE before_the_claim (); SAVEPOINT s; SELECT zk_tick_claim('dies', @{[tick(1)]}, true)");
	ok(defined nodes_become($zk, 'dies', 0), 'refused_after_a_write: the lock is free before that transaction ends');
	$b->query('ROLLBACK');
	like($b->query("SELECT zk_tick_claim('dies', @{[tick(0)]}, true)"), $token, 'the unfinished one is given out again');
	is($b->query(q{SELECT zk_tick_done('dies')}), 't', 'and done');
	is(last_tick($b, 'dies'), 0, 'it is over');

	# Ticks only go forward: what failed and was passed over is told from what is done.
	like($b->query("SELECT zk_tick_claim('dies', @{[tick(2)]})"), $token, 'one later than the next');
	is($b->query(q{SELECT zk_tick_done('dies')}), 't', 'is done');
	is($b->query("SELECT zk_tick_claim('dies', @{[tick(1)]})"), '', 'the one before is not given out any more');
	is(last_tick($b, 'dies'), 2, 'and zk_tick_last says that it was passed over');
}

# The reply to the note is lost: the claimant recognises its own claim.
{
	my $a = ZkTest::Session->new($node_a);
	my $n = 0;
	foreach my $moment (qw(lose_reply lose_request))
	{
		foreach my $retry (qw(false true))
		{
			# under a lock that is held already the note is the only thing that is written
			$a->query(q{SELECT zk_lock_acquire('lost')});
			like($a->query("SELECT zk_tick_claim('lost', @{[tick($n++)]}); SELECT zk_tick_done('lost')"), qr/^\d+\nt$/, 'a note is there') if $n == 0;
			my $before = struck();
			$zk->proxy(1, $moment, $writing);
			my $tick = tick($n);
			like($a->query("SELECT zk_tick_claim('lost', $tick, $retry)"), $token, "a_claim_whose_reply_was_lost: $moment, retry $retry: it has the tick");
			cmp_ok(struck(), '>', $before, "$moment, retry $retry: the proxy has struck");
			is($b->query("SELECT zk_tick_claim('lost', $tick, $retry)"), '', "$moment, retry $retry: nobody else gets it");
			if ($retry eq 'true')
			{
				$zk->proxy(1, $moment, $writing);
				is($a->query(q{SELECT zk_tick_done('lost')}), 't', "$moment: zk_tick_done finds out as well");
			}
			is(last_tick($b, 'lost'), $n++, "$moment, retry $retry: it is over");
			$a->query('SELECT zk_lock_release_all()');
		}
	}
	$zk->proxy(1, 'pass');
}

# The same of a reset. What was claimed after it is not wiped by sending it again.
{
	my $a = ZkTest::Session->new($node_a);
	$b->query("SELECT zk_tick_reset('reset', @{[tick(0)]})");
	$zk->proxy(1, 'lose_reply', $writing);
	is($a->query("SELECT zk_tick_reset('reset', @{[tick(1)]})"), '', 'a reset whose reply was lost is done');
	is(last_tick($b, 'reset'), 1, 'as it was said');
	my $before = struck();
	$zk->proxy(1, 'refuse');
	$zk->proxy(1, 'lose_reply', $writing);
	$a->send("SELECT zk_tick_reset('reset', @{[tick(2)]})");
	poll_until(sub { struck() > $before }) // die 'the reset is not sent';
	like($b->query("SELECT zk_tick_claim('reset', @{[tick(5)]})"), $token, 'a tick is claimed before the reset is sent again');
	$zk->proxy(1, 'accept');
	like($a->wait() // 'no answer', qr/ERROR:  (?:55000: the tick record of job "reset" was changed concurrently|ZK003)/, 'whoever resets is told');
	is(last_tick($b, 'reset'), 5, 'a_claim_wiped_by_an_earlier_reset: it stays');
	is($b->query(q{SELECT zk_tick_done('reset')}), 't', 'and is done');
	wait_for_lease($node_a);
}

# A lock that was lost stays so until its owner acknowledges it; a claim that fails does not.
{
	my $a = ZkTest::Session->new($node_a);
	$b->query("SELECT zk_tick_claim('known', @{[tick(0)]}, true); SELECT zk_lock_release('known')");
	like($a->query(q{SELECT zk_lock_acquire('known')}), $token, 'a lock is held');
	lose($zk, 'known', $node_a);
	like($a->query('SELECT 1'), qr/ERROR:  ZK001/, 'and lost, as the first statement after that is told');
	# a constant, or it is none of the statements that pass then
	like($a->query(q{SELECT zk_tick_claim('known', '2026-01-01 00:01+0')}), qr/ERROR:  ZK001/, 'no claim until that is acknowledged');
	like($a->query('SELECT 1'), qr/ERROR:  ZK001/, 'a_loss_acknowledged_by_a_claim_that_fails');
	like($a->query(q{SELECT zk_lock_release('known')}), qr/had been lost/, 'a release does it');
	is($a->query('SELECT 1'), 1, 'and it goes on');
}

# Names are removed while a tick is claimed from far away. On ZooKeeper each removal has a write fail whose
# note was read before.
{
	my ($a, $operator) = map { ZkTest::Session->new($_) } $node_a, $node_b;
	like($a->query("SELECT zk_tick_claim('far', @{[tick(0)]})"), $token, 'a note is there');
	$a->query(q{SELECT zk_tick_done('far')});
	$zk->proxy(1, 'delay', 40);
	$operator->send(<<"END");
SET client_min_messages = warning;
DO \$\$ DECLARE ends timestamptz := clock_timestamp() + interval '3 s'; BEGIN
	WHILE clock_timestamp() < ends LOOP PERFORM zk_tick_reset('gone', @{[tick(0)]}), zk_tick_reset('gone'); END LOOP;
END \$\$;
END
	like($a->query("SELECT zk_tick_claim('far', @{[tick(1)]})"), $token, 'a_claim_that_gave_up_while_names_were_removed');
	$zk->proxy(1, 'delay', 0);
	is($operator->wait() // 'no answer', '', 'and they were removed');
	is($a->query(q{SELECT zk_tick_done('far')}), 't', 'it is done');
	wait_for_lease($node_a);
}

# No answer at all: an error, and never a NULL that would say that somebody else is at it.
{
	my $a = ZkTest::Session->new($node_a);
	like($a->query("SELECT zk_tick_claim('silent', @{[tick(0)]}, true)"), $token, 'claimed');
	$zk->proxy(1, 'freeze');
	like($a->query(q{SELECT zk_tick_done('silent')}), qr/ERROR:  ZK003/, 'zk_tick_done without an answer is an error');
	$zk->proxy(1, 'pass');
	wait_for_lease($node_a);
	# That call has waited for the session timeout, so the session may just have expired.
	like($a->query(q{SELECT zk_tick_done('silent')}), qr/\A(?:.*WARNING:  ZK001: lock "silent" had been lost\nDETAIL: .*session (?:ended|expired).*\n.*\n)?t\z/,
		'and says true when it is called again');
	$zk->proxy(1, 'freeze');
	like($a->query("SELECT zk_tick_claim('silent', @{[tick(1)]})"), qr/ERROR:  ZK003/, 'a claim without an answer is an error');
	$zk->proxy(1, 'pass');
	wait_for_lease($node_a);
	is($a->query(q{SELECT zk_lock_is_held('silent')}), 'f', 'which leaves no lock');
}

# The session ends under a claim. Who asks first afterwards decides.
{
	foreach my $taken (0, 1)
	{
		my $a = ZkTest::Session->new($node_a);
		my $job = "expired/$taken";
		like($a->query("SELECT zk_tick_claim('$job', @{[tick(0)]}, true)"), $token, "$job: claimed");
		expire_session($zk, 'a');
		wait_for_loss($node_a, $job) // die 'the loss is not noticed';
		wait_for_lease($node_a);
		like($a->query('SELECT 1'), qr/ERROR:  ZK001/, 'the session ends, and the lock is lost');
		if ($taken)
		{
			like($b->query("SELECT zk_tick_claim('$job', @{[tick(0)]}, true)"), $token, 'somebody else claims the tick');
			like($a->query("SELECT zk_tick_done('$job')"), qr/ERROR:  ZK002/, 'whoever had it is told so');
			is($b->query("SELECT zk_tick_done('$job')"), 't', 'and does not finish it for the other');
			nodes_become($zk, $job, 0) // die 'the lock stays';
		}
		else
		{
			like($a->query("SELECT zk_tick_done('$job')"), qr/WARNING:  ZK001: lock "$job" had been lost.*\nt$/s, 'nobody else has claimed the tick: it is done');
			is(last_tick($b, $job), 0, 'and over for all');
		}
		like($a->query("SELECT zk_lock_release('$job')") . $a->query("SELECT zk_tick_claim('$job', @{[tick(1)]})"), $taken ? qr/had been lost.*f\d+$/s : qr/f\d+$/, 'then it goes on');
	}
}

# A whole server stands still with a tick, and another one does it.
{
	my $a = ZkTest::Session->new($node_a);
	like($a->query("SELECT zk_tick_claim('frozen', @{[tick(0)]}, true)"), $token, 'claimed, and then the server stands still');
	my @stopped = processes_of($node_a);
	kill 'STOP', @stopped;
	my $answer = '';
	ok(defined poll_until(sub { $answer = $b->query("SELECT zk_tick_claim('frozen', @{[tick(0)]}, true)"); $answer ne '' }), 'another server gets the tick');
	like($answer, $token, 'with the lock');
	kill 'CONT', reverse @stopped;
	# no answer is an error too, and the worker may need longer than that for its next session
	poll_until(sub { $answer = $a->query(q{SELECT zk_tick_done('frozen')}); $answer !~ /ERROR:  ZK003/ });
	like($answer, qr/ERROR:  ZK002: tick 2026-01-01 \S+ of "frozen" is no longer claimed by this backend\nDETAIL:  A tick has since been claimed by server "b"/,
		'a_claimant_that_slept: when it goes on it is told that it lost the tick');
	is($b->query(q{SELECT zk_tick_done('frozen')}), 't', 'which the other one has done');
	like($a->query(q{SELECT zk_tick_done('frozen')}), qr/ZK002/, 'it is told again');
	wait_for_loss($node_a, 'frozen') // die 'the loss is not noticed';
	like($a->query(q{SELECT zk_lock_release('frozen')}), qr/had been lost/, 'until it gives the lock back');
	like($a->query(q{SELECT zk_tick_done('frozen')}), qr/WARNING.*has not claimed a tick.*\nf$/s, 'then it has none');
	wait_for_lease($node_a);
}

# Stopped between the lock and the note: the note that another one has written is not written over.

# Send a claim, stop its backend when it has the lock and has written nothing, do something, and let it go on.
# Returns its answer.
sub while_claiming
{
	my ($session, $claim, $do) = @_;
	my $dir = PostgreSQL::Test::Utils::tempdir('stopped');
	my $gdb = fork // die "fork: $!";
	if ($gdb == 0)
	{
		open STDOUT, '>', "$dir/gdb";
		open STDERR, '>&', \*STDOUT;
		exec 'gdb', '-nx', '-batch', '-p', $session->backend, '-ex', 'handle all nostop noprint pass', '-ex', 'break zkl_ticks_claim', '-ex', "shell touch $dir/ready",
		  '-ex', 'continue', '-ex', "shell touch $dir/there; while [ ! -e $dir/go ]; do sleep 0.05; done", '-ex', 'detach'
		  or POSIX::_exit(127);
	}
	poll_until(sub { -e "$dir/ready" }) // die slurp_file("$dir/gdb");
	$session->send($claim);
	poll_until(sub { -e "$dir/there" }) // die slurp_file("$dir/gdb");
	$do->();
	append_to_file("$dir/go", '');
	waitpid $gdb, 0;
	return $session->wait() // 'no answer';
}
SKIP:
{
	skip 'there is no gdb', 8 unless grep { -x "$_/gdb" } split /:/, $ENV{PATH};
	my $a = ZkTest::Session->new($node_a);
	foreach my $known (0, 1)
	{
		my $job = "stopped/$known";
		$b->query("SELECT zk_tick_claim('$job', @{[tick(0)]}); SELECT zk_tick_done('$job')") if $known;
		nodes_become($zk, $job, 0) // die 'the lock stays';
		my $answer = while_claiming($a, "SELECT zk_tick_claim('$job', @{[tick(1)]})", sub {
			ok(contenders($zk, $job) == 1 && !$a->answered, "$job: it has the lock, and has written nothing");
			lose($zk, $job);
			like($b->query("SELECT zk_tick_claim('$job', @{[tick(1)]})"), $token, "$job: it loses the lock, and another one gets the tick");
		});
		like($answer, qr/ERROR:  ZK00[12]/, "a_claim_written_over_a_newer_one: $job: the stopped one does not get it as well");
		$b->query("SELECT zk_tick_done('$job')");
		$a->query('SELECT zk_lock_release_all()');
	}
	$b->query("SELECT zk_tick_claim('removed', @{[tick(0)]}); SELECT zk_tick_done('removed')");
	nodes_become($zk, 'removed', 0) // die 'the lock stays';
	like(while_claiming($a, "SELECT zk_tick_claim('removed', @{[tick(1)]}, true)", sub { $b->query(q{SELECT zk_tick_reset('removed')}) }),
		$token, 'the note is removed under a claim');
	is(last_tick($b, 'removed'), '', 'a_memory_that_came_back: what was in it is forgotten');
	$a->query(q{SELECT zk_tick_done('removed')});
}

# The job of doc/examples/send_mails.sql. Three days are open, and whoever begins with the first fails.
{
	my (undef, $first, $job) = map { s/^--.*\n//mgr } split /\n\n/, slurp_file('doc/examples/send_mails.sql');
	my $dir = PostgreSQL::Test::Utils::tempdir('mails');
	append_to_file("$dir/send", "#!/bin/sh\ncat >>$dir/sent\n[ -e $dir/works ]\n");
	chmod 0755, "$dir/send";
	$job =~ s{/usr/local/bin/send-the-mails}{$dir/send} or die 'no program';
	$node_a->safe_psql('postgres', $job);
	$node_b->safe_psql('postgres', $job);
	my $a = ZkTest::Session->new($node_a);
	like($a->query('CALL send_mails()'), qr/ERROR:  22004: tick must not be null/, 'a_new_job_that_does_nothing_in_silence: it has to be told where to begin');
	$b->query($first =~ s/24 hours/72 hours/r);
	like($a->query('CALL send_mails()'), qr/ERROR:  38000: program ".*" failed/, 'the first server fails at the first day');
	is($b->query('CALL send_mails()'), '', 'while it has that, others do nothing');
	$a->kill_client;
	nodes_become($zk, 'mail/daily', 0) // die 'the lock stays';
	append_to_file("$dir/works", '');
	is($b->query('CALL send_mails()'), '', 'another server goes on');
	my @sent = split /\n/, slurp_file("$dir/sent");
	is(@sent, 4, 'a_job_stuck_behind_a_crash: it does all that is open') or diag "@sent";
	is(join(' ', @sent), join(' ', $sent[0], sort @sent[ 1 .. 3 ]), 'the oldest first');
	is($sent[0], $sent[1], 'which is done for the second time');
	is($b->query('CALL send_mails()'), '', 'and then there is nothing to do');
	is(-s "$dir/sent", length(join '', map { "$_\n" } @sent), 'nothing is sent');
}

# Clocks
SKIP:
{
	skip 'an instrumented server has its own preloaded library', 9 unless $clock;
	my $a = ZkTest::Session->new($node_a);
	my $offset = q{SELECT coalesce(round(extract(epoch FROM clock_offset) / 10)::text, 'none') FROM zk_session};
	is($b->query($offset), on_etcd() ? 'none' : 0, 'zk_session.clock_offset: a clock that is right');
	$clock->set(1);
	is($a->query($offset), on_etcd() ? 'none' : 8640, 'one that is a day ahead');
	my $answer = $a->query(q{SELECT zk_tick_claim('ahead', clock_timestamp())});
	if (on_etcd())
	{
		like($answer, $token, 'etcd has no clock: the own one decides');
		like($b->query(q{SELECT zk_tick_claim('ahead', clock_timestamp())}), qr/^$/, 'and closes the day');
		$a->query(q{SELECT zk_tick_done('ahead')});
		$b->query(q{SELECT zk_tick_reset('ahead')});
	}
	else
	{
		like($answer, qr/ERROR:  22023: tick \S+ \S+ of "ahead" is in the future\nDETAIL:  The current time on ZooKeeper is/, 'a_day_closed_by_a_clock_ahead: its tick is refused');
		is($a->query(q{SELECT zk_lock_is_held('ahead')}), 'f', 'without the lock');
	}
	# A release does not wait for the coordinator, and a claim does not wait for the lock.
	nodes_become($zk, 'ahead', 0) // die 'the lock stays';
	like($b->query(q{SELECT zk_tick_claim('ahead', clock_timestamp())}), $token, 'the others get theirs');
	$b->query(q{SELECT zk_tick_done('ahead')});

	# The ledger goes by the clock of its own server, wherever the tick comes from.
	my $tomorrow = $a->query('SELECT clock_timestamp()');
	my $fence = $b->query(q{SELECT zk_lock_acquire('ledger')});
	like($b->query("SELECT zk_fence_once('ledger', '$tomorrow', $fence)"), qr/ERROR:  22023: tick \S+ \S+ of "ledger" is in the future\nDETAIL:  The current time on this server is/,
		'the_ledger_closed_by_a_clock_ahead: the tick is refused');
	is($b->query("SELECT zk_fence_once('ledger', clock_timestamp(), $fence)"), 't', "and today's is done");
	$clock->set(-1);
	like($a->query(q{SELECT zk_tick_claim('behind', clock_timestamp())}), $token, 'a clock that is behind claims what is late');
	$a->query(q{SELECT zk_tick_done('behind')});
	$clock->set(0);
	is($a->query($offset), on_etcd() ? 'none' : 0, 'and right again');
}

# The ledger: two transactions for one tick, in each isolation level
foreach my $level ('READ COMMITTED', 'REPEATABLE READ', 'SERIALIZABLE')
{
	my ($one, $two) = map { ZkTest::Session->new($node_b) } 1, 2;
	my $job = lc $level =~ s/ /_/r;
	my $fence = $one->query("SELECT zk_lock_acquire('$job')");
	my $once = "SELECT zk_fence_once('$job', @{[tick(1)]}, $fence)";
	foreach my $end ('ROLLBACK', 'COMMIT')
	{
		is($one->query("BEGIN ISOLATION LEVEL $level; $once"), 't', "$level: the first one gets the tick");
		$two->query("BEGIN ISOLATION LEVEL $level; SELECT count(*) FROM pg_class");
		$two->send($once);
		ok(waits_behind_others($b, $two), "$level: the second one waits");
		$one->query($end);
		is($two->wait(), $end eq 'COMMIT' ? 'f' : 't', "$level: $end: the second one " . ($end eq 'COMMIT' ? 'does not' : 'has it'));
		$two->query('ROLLBACK');
	}
}

# However many ticks, one row and one note; and none that nobody has asked for.
{
	my $fence = $b->query(q{SELECT zk_lock_acquire('many')});
	my $rows = $b->query('SELECT count(*) FROM zk_fence');
	is($b->query("DO \$\$ BEGIN FOR i IN 1..10000 LOOP IF NOT zk_fence_once('many', @{[tick(0)]} + i * interval '1 s', $fence) THEN RAISE 'tick %', i; END IF; END LOOP; END \$\$"), '',
		'10,000 ticks in the ledger');
	is($b->query('SELECT count(*) FROM zk_fence'), $rows + 1, 'are one row');
	my $before = notes();
	my $claimed = $b->query(<<"END");
CREATE PROCEDURE claim_many() LANGUAGE plpgsql AS \$\$
BEGIN
	FOR i IN 1..$ticks LOOP
		IF zk_tick_claim('many', @{[tick(0)]} + i * interval '1 s', i % 2 = 0) IS NULL OR NOT zk_tick_done('many') THEN
			RAISE 'tick %', i;
		END IF;
	END LOOP;
END \$\$;
CALL claim_many();
END
	is($claimed, '', "$ticks ticks were claimed");
	is(notes(), $before + 1, 'they are one note');
	$b->query(q{SELECT zk_lock_release_all()});
	is($b->query(q{SELECT zk_tick_reset('many')}), '', 'an operator has the job forgotten');
	is(notes(), $before, 'and the note is gone');
}

# A role does not fill the memory: names with dates in them are found out.
{
	$node_a->safe_psql('postgres', 'CREATE ROLE batch LOGIN; GRANT EXECUTE ON FUNCTION zk_tick_claim(text, timestamptz, boolean), zk_tick_reset(text, timestamptz) TO batch');
	my $batch = ZkTest::Session->new($node_a, user => 'batch');
	my $before = notes();
	my $most = 1000;
	# Added, and the reply is lost: that is one of them.
	$zk->proxy(1, 'lose_reply', on_etcd() ? 'create' : 15);
	like($batch->query("SELECT zk_tick_reset('dated/lost', @{[tick(0)]})"), qr/NOTICE: .*created a tick record/, 'a name is added, though the reply was lost');
	$batch->query('SET client_min_messages = warning');
	$most--;
	if (on_etcd())
	{
		# Nobody knows whether a name was added whose answer did not come. So it is paid for.
		$zk->proxy(1, 'freeze_at', 'create');
		like($batch->query("SELECT zk_tick_reset('dated/0', @{[tick(0)]})"), qr/ERROR:  ZK003/, 'no answer');
		$zk->proxy(1, 'pass');
		wait_for_lease($node_a);
		$most--;
	}
	is($batch->query("SELECT count(zk_tick_reset('dated/' || i, @{[tick(0)]})) FROM generate_series(1, $most) i"), $most, "$most new names");
	like($batch->query("SELECT zk_tick_claim('dated/1001', @{[tick(0)]})"), qr/ERROR:  53400: too many new job names with tick records for role "batch"/, 'a_name_for_each_day: no more for this role');
	like($batch->query("SELECT zk_tick_claim('dated/1', @{[tick(1)]})"), $token, 'those that are there can be used');
	is(notes(), $before + $most + 1, 'no note too many');
	like($b->query("SELECT zk_tick_claim('dated/1001', @{[tick(0)]})"), $token, 'others can go on');
	sql($node_a, q{SELECT zk_tick_reset('dated/3')});
	like($batch->query("SELECT zk_tick_claim('dated/1002', @{[tick(0)]})"), $token, 'an_allowance_used_up_for_ever: for a name that is removed another one can be added');
	like($batch->query("SELECT zk_tick_claim('dated/1003', @{[tick(0)]})"), qr/ERROR:  53400/, 'and no more');
}

# What is there and was not written by zklock is not taken for a memory.
{
	my $path = ROOT . '/.zklock/ticks/dated%2F2';
	$zk->set($path, 'somebody was here');
	like($b->query("SELECT zk_tick_claim('dated/2', @{[tick(5)]})"), qr/ERROR:  55000: $coordinator has a tick record of job "dated\/2" that was not written by zklock/, 'strange bytes: no tick is given out');
	is($b->query("SELECT zk_tick_reset('dated/2', @{[tick(4)]})"), '', 'an operator says what is done');
	like($b->query("SELECT zk_tick_claim('dated/2', @{[tick(5)]})"), $token, 'and it goes on');
}

# What is remembered outlives PostgreSQL's servers and the coordinator's.
{
	like($b->query("SELECT zk_tick_claim('restart', @{[tick(0)]})"), $token, 'a tick is over');
	is($b->query(q{SELECT zk_tick_done('restart')}), 't', 'and done');
	like($b->query("SELECT zk_tick_claim('restart', @{[tick(1)]}, true)"), $token, 'the next one is claimed');
	$node_b->stop('immediate');
	$zk->kill_node(1);
	$zk->start_node(1);
	$zk->wait_for_quorum;
	$node_b->start;
	wait_for_lease($_) foreach $node_a, $node_b;
	nodes_become($zk, 'restart', 0) // die 'the lock stays';
	my $a = ZkTest::Session->new($node_a);
	is(last_tick($a, 'restart'), 0, 'a_memory_lost_with_a_server: what is over is over');
	like($a->query("SELECT zk_tick_claim('restart', @{[tick(2)]})"), qr/ERROR:  55000/, 'what is unfinished stands in the way');
	like($a->query("SELECT zk_tick_claim('restart', @{[tick(1)]}, true)"), $token, 'and is given out again');
	is($a->query(q{SELECT zk_tick_done('restart')}), 't', 'to be done');
}

$node_a->stop;
$node_b->stop;
done_testing();
