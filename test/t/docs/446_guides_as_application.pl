# The transactions of the pages on locks and fencing work for an ordinary role with only the grants that those
# pages name. Each one that can wait also runs behind another holder, directly and inside a function.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkManual qw(blocks_of named_blocks);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => <<'END');
zklock.session_timeout = 40s
listen_addresses = '127.0.0.1'
client_min_messages = warning
wal_level = replica
max_wal_senders = 1
synchronous_standby_names = 'absent'
synchronous_commit = local
END
unlink $node->data_dir . '/pg_hba.conf';
$node->append_conf('pg_hba.conf', "local all all trust\nhost all all 127.0.0.1/32 scram-sha-256");
$node->reload;
sql($node, $_) foreach map { "CREATE DATABASE $_" } qw(bank books);

sub as_app { my ($database) = @_; return ZkTest::Session->new($node, user => 'teller', database => $database); }
sub states { my ($printed) = @_; return join ' ', $printed =~ /(?:ERROR|WARNING):  (\w{5})/g; }

sub wait_for_request
{
	return $node->poll_query_until('postgres', q{SELECT count(*) = 1 FROM zk_locks WHERE state = 'waiting'})
	  || die 'no request waits';
}

# Returns the statements of a block, without those that begin and end its transaction.
sub work_of { my ($text) = @_; return $text =~ s/^(?:BEGIN|COMMIT);$//mgr =~ s/\\gset/;/r; }

sub in_function
{
	my ($text) = @_;
	my $body = work_of($text) =~ s/^SELECT/PERFORM/mgr;
	return "CREATE FUNCTION pg_temp.f() RETURNS void LANGUAGE plpgsql AS \$\$ BEGIN $body END \$\$; SELECT pg_temp.f()";
}

# Returns what a text prints if it has to wait for a transaction that has done $held, and that ends with $end.
sub behind_holder
{
	my ($database, $held, $end, $text) = @_;
	my ($holder, $waiter) = map { as_app($database) } 1, 2;
	states($holder->query("BEGIN; $held")) eq '' or die "the holder fails: $held";
	$waiter->send($text);
	wait_for_request();
	$holder->query("$end; SELECT zk_lock_release_all()");
	my $printed = $waiter->wait;
	$_->quit foreach $holder, $waiter;
	return $printed;
}

sub works_behind
{
	my ($database, $name, $held, $text) = @_;
	foreach my $end (qw(COMMIT ROLLBACK))
	{
		is(states(behind_holder($database, $held, $end, $text)), '', "$name waits for a holder's $end");
		is(states(behind_holder($database, $held, $end, in_function($text))), '', "$name does so in a function");
	}
	return;
}

# usage.md and lock-rules.md, in their order. A superuser creates the objects, and breaks the lock.
# 680_guides has the block that needs a stopped coordinator.
my %usage = named_blocks('doc/usage.md', 'doc/lock-rules.md');
sql($node, $usage{sample}, 'bank');
my %session = map { ($_ => as_app('bank')) } qw(A B);
my %expected = (timeout => '55P03', lost => 'ZK001', 'deadlock-4' => '40P01');
foreach my $block (map { blocks_of("doc/$_.md") } qw(usage lock-rules))
{
	my ($name, $text) = @$block{qw(name text)};
	next if $name eq 'database' || $name eq 'sample';
	$text = 'ROLLBACK' if $name eq 'abort';
	my $session = $session{ $text =~ /\A-- Session B/ ? 'B' : 'A' };
	sql($node, $1, 'bank') if $text =~ s/^(CREATE FUNCTION.*\$\$;|SELECT zk_lock_break.*)//ms;
	next if $name eq 'break';
	is(states($session->wait), '', 'deadlock-3 gets its lock') if $name eq 'deadlock-6';
	$session->send($text);
	next if $name eq 'deadlock-3' && wait_for_request();
	is(states($session->wait), $expected{$name} // '', "locks: $name");
}
$_->quit foreach values %session;

works_behind('bank', $_, work_of($usage{first}), $usage{$_}) foreach qw(first backend working);
works_behind('bank', $_, work_of($usage{$_}), $usage{$_}) foreach qw(before-loss deadlock-1 several downgrade);
my ($permit) = split /\n/, $usage{semaphore};
my @exports = map { as_app('bank') } 1, 2;
$_->query($permit) foreach @exports;
works_behind('bank', 'semaphore', $permit, $usage{semaphore});
$_->quit foreach @exports;
is(states(behind_holder('bank', $usage{'before-loss'}, 'COMMIT', $usage{wait})), '', 'zk_lock_wait waits');
my $caller = as_app('bank');
is(states($caller->query(in_function($usage{wait}))), '42601', 'PL/pgSQL needs a variable for its token');

# The pages on fencing. The application has the usual privileges on its own tables.
my %guide = named_blocks(map { "doc/$_.md" } qw(fencing fencing-keys fencing-remote));
sql($node, "TRUNCATE invoice; $guide{guard}", 'bank');
sql($node, $_, 'books') foreach @guide{qw(guarded-table orders accounts role)};
sql($node, q{SELECT zk_grant('teller', 'job'), zk_grant('teller', 'fence')}, 'books');
sql($node, 'GRANT SELECT, INSERT, UPDATE ON orders, account TO teller', 'books');
sql($node, $guide{'remote-import'} =~ s/5440/$node->port/er =~ s/CURRENT_USER/teller/r =~ s/^IMPORT.*//mr, 'bank');
sql($node, join("\n", $guide{'remote-import'} =~ /^((?:CREATE USER|IMPORT).*)/mg), 'bank');
sql($node, (slurp_file('doc/fencing-remote.md') =~ /`(GRANT USAGE.*?)`/)[0] =~ s/\bapp\b/teller/gr, 'bank');

my @in_bank = qw(no-token present-first two-holders second-holder stale remote-present result);
my @by_key = qw(tenant-write transfer);
my @for_superuser =
  qw(guard key-database key-extension orders accounts database guarded-table role other-database remote-import);
is_deeply([ sort keys %guide ], [ sort @in_bank, @by_key, @for_superuser ], 'this file knows each block of the pages');
my $app = as_app('books');
%expected = ('no-token' => 'ZK004', stale => 'ZK002 25P02');
is(states($caller->query($guide{$_})), $expected{$_} // '', "fencing: $_") foreach @in_bank;
is(states($app->query($guide{$_})), '', "fencing: $_") foreach @by_key;

works_behind('bank', $_, work_of($guide{$_}), $guide{$_}) foreach qw(present-first remote-present);
is($caller->query('SELECT count(*) FROM invoice WHERE account = 1'), 1, 'present-first is safe to repeat');
my $unchecked = $guide{'present-first'} =~ s/^SELECT zk_fence_check.*//mr;
works_behind('bank', 'a write without the check', work_of($unchecked), $unchecked);
works_behind('books', 'tenant-write', work_of($guide{'tenant-write'}), $guide{'tenant-write'});
works_behind('books', 'transfer', 'SELECT transfer(2, 1, 1)', $guide{transfer});
is(states($app->query("SELECT transfer($_)")), 'P0001', "transfer($_) is refused")
  foreach '1, 2, 99', '1, 3, 1', '1, 2, -1', '1, 1, 1';
is($app->query('SELECT balance FROM account ORDER BY id'), "52\n148", 'each committed transfer counts once');

my $one_statement = q{SELECT zk_fence_check('tenant/1', zk_xact_lock_acquire('tenant/1'));};
like(behind_holder('books', work_of($guide{'tenant-write'}), 'COMMIT', in_function($one_statement)),
	qr/40001: .*HINT: .*Acquire the lock in an earlier statement/s, 'the hint corrects both calls in one statement');

# A former holder adds 1, and loses its lock while its commit waits for a standby. The next one adds 10.
foreach my $case ([ 'SELECT', '40001', 1, 'after a read before the check, the write is refused' ],
	[ q{SELECT zk_fence_check('account/1', zk_fencing_token('account/1'))}, '', 11, 'a read after the check sees the late commit' ])
{
	my ($check, $error, $gain, $name) = @$case;
	my $read = 'SELECT balance FROM account WHERE id = 1';
	my $before = $app->query($read);
	my $former = as_app('books');
	$former->send('SET synchronous_commit = on; SELECT transfer(2, 1, 1)');
	answer_becomes($node, q{SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'}, 1, 'a commit waits');
	lose($zk, 'account/1');
	$app->send("BEGIN; SELECT zk_xact_lock_acquire('account/1'); $check; $read \\gset\n");
	poll_until(sub { $app->answered || waits_behind_others($caller, $app) }) // die 'the next holder does not read';
	sql($node, 'SELECT pg_cancel_backend(' . $former->backend . ')');
	$former->wait;
	my $printed = $app->wait . $app->query('UPDATE account SET balance = :balance + 10 WHERE id = 1; COMMIT');
	is(states($printed) . ' ' . $app->query($read), "$error " . ($before + $gain), $name);
	$former->quit;
}

$_->quit foreach $app, $caller;
$node->stop;
done_testing();
