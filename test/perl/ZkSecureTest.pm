# ZkSecureTest - what the tests of ZooKeeper with TLS and SASL share.
#
#	my $zk = secure_ensemble(tls => 1, sasl => 'gssapi');
#	my $node = secure_server('a', $zk);
#	restart_with($node, $zk->security->tls_settings(ca => 'other'));
#	refuses($node, qr/was not accepted/, 'another CA');
#
# The servers have ssl = on. They resolve zk1.test to zk3.test, other.test and a few variants to 127.0.0.1.
#
# Copyright (c) 2026, zklock developers

package ZkSecureTest;

use strict;
use warnings;

use Carp;
use Exporter 'import';
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use ZkSecureEnsemble;
use ZkSecurity;
use ZkTest;

our @EXPORT = qw(secure_ensemble secure_server restart_with reload_with session_field eventually refuses connects reconnects
  lose_session_at_reconnect keeps_secrets says logs listening);

my $security;

# eventually($condition): wait for it, and return whether it came true.
sub eventually { my ($condition) = @_; return defined poll_until($condition, $PostgreSQL::Test::Utils::timeout_default); }

# secure_ensemble(%options): a started ZkSecureEnsemble with named nodes behind a proxy. "realm" has the
# options of the test's ZkSecurity. The first call skips the file if a package is missing.
sub secure_ensemble
{
	my (%opt) = @_;
	my $realm = delete $opt{realm} // {};
	if (!$security)
	{
		my $missing = ZkSecurity::missing($opt{sasl} // ());
		plan skip_all => $missing if $missing;
		$security = ZkSecurity->new(%$realm);
		$ENV{ZKTEST_NAMES} = $security->secret('names', join '', map { "$_ 127.0.0.1\n" } qw(zk1.test zk2.test zk3.test zk1.test. zk_1.test other_1.test other.test));
		$ENV{LD_PRELOAD} = shared_library('names');
	}
	return ZkSecureEnsemble->new(security => $security, named => 1, proxy => 1, tick => 500, %opt)->start;
}

# secure_server($name, $zk, $more): a started server with the settings for that ensemble, and then those of
# $more. It may have no lease.
sub secure_server
{
	my ($name, $zk, $more) = @_;
	my $node = PostgreSQL::Test::Cluster->new($name);
	$node->init;
	$node->append_conf('postgresql.conf', $zk->security->server_settings . $zk->settings . <<"END");
shared_preload_libraries = 'zklock'
zklock.hosts = '@{[ $zk->hosts ]}'
zklock.server_name = '$name'
zklock.server_tick_time = $zk->{tick}ms
zklock.session_timeout = 30s
include_if_exists = 'changes.conf'
END
	_change($node, $more);
	$node->start;
	sql($node, 'CREATE EXTENSION zklock');
	return $node;
}

sub _change
{
	my ($node, $lines) = @_;
	ZkProcess::write_file($node->data_dir . '/changes.conf', ($lines // '') . "\n");
	return;
}

# restart_with($node, $lines): replace the earlier changes of the settings, and restart.
sub restart_with
{
	my ($node, $lines) = @_;
	$node->stop;
	_change($node, $lines);
	$node->start;
	return;
}

# reload_with($node, $lines, same_worker => 0): the same with a reload. By default it waits for the next worker.
sub reload_with
{
	my ($node, $lines, %opt) = @_;
	my $worker;
	eventually(sub { $worker = session_field($node, 'worker_pid') }) or croak 'there is no worker';
	_change($node, $lines);
	$node->reload;
	$opt{same_worker} || eventually(sub { (session_field($node, 'worker_pid') || $worker) != $worker }) or croak 'the worker does not restart';
	return;
}

sub session_field { my ($node, $column) = @_; return sql($node, "SELECT $column FROM zk_session"); }

# says($node, $pattern, $what): assert that zk_session.trouble comes to match.
sub says
{
	my ($node, $pattern, $what) = @_;
	my $trouble;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	eventually(sub { ($trouble = session_field($node, 'trouble')) =~ $pattern });
	like($trouble, $pattern, "$what: trouble names it");
	note $trouble;
	return;
}

# logs($node, $pattern, $what): assert that the server's log comes to match.
sub logs
{
	my ($node, $pattern, $what) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	return ok(eventually(sub { log_since($node, 0) =~ $pattern }), "$what: the log names it");
}

# refuses($node, $pattern, $what): assert that the server names that cause and grants no lock.
sub refuses
{
	my ($node, $pattern, $what) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	says($node, $pattern, $what);
	like((timed_query($node, q{SELECT zk_lock_acquire('refused', timeout => '200 ms')}))[0], qr/ERROR:  ZK003/, "$what: no lock");
	return;
}

# connects($node, $what): assert that the server gets a lease and grants a lock, and that no trouble remains.
sub connects
{
	my ($node, $what) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	ok(eventually(sub { session_field($node, q{lease_left > '1 s' AND trouble IS NULL}) eq 't' }), "$what: a lease, and no trouble")
	  or diag session_field($node, 'trouble');
	is(sql($node, q{SELECT zk_lock_acquire('granted') > 0}), 't', "$what: a lock");
	return;
}

# reconnects($node, $fault, $what): cause a fault. Assert that the session has heartbeats on a later connection.
sub reconnects
{
	my ($node, $fault, $what) = @_;
	my ($session, $connects) = split /\|/, session_field($node, 'session_id, connects');
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	$fault->();
	my $back = eventually(sub { session_field($node, 'connects') > $connects });
	my $heartbeats = session_field($node, 'heartbeats');
	$back &&= eventually(sub { session_field($node, "heartbeats > $heartbeats AND lease_left > '1 s'") eq 't' });
	is($back ? session_field($node, 'session_id') : session_field($node, 'trouble'), $session, "$what: the session continues");
	return;
}

# lose_session_at_reconnect($zk, $node, $other, $what): $node holds a lock, but cannot log in again. Cut its
# connection, and assert that its statement fails before $other gets the lock. Returns the seconds until then.
sub lose_session_at_reconnect
{
	my ($zk, $node, $other, $what) = @_;
	my ($holder, $waiter) = map { ZkTest::Session->new($_) } $node, $other;
	my $patience = $PostgreSQL::Test::Utils::timeout_default;
	local $Test::Builder::Level = $Test::Builder::Level + 1;

	like($holder->query(q{SELECT zk_lock_acquire('contended')}), qr/^\d+$/, "$what: the open connection is not affected");
	$holder->send("SELECT pg_sleep($patience)");
	$waiter->send("SELECT zk_lock_acquire('contended', timeout => '$patience s')");
	my $start = Time::HiRes::time();
	$zk->proxy(undef, 'cut');
	like($waiter->wait($patience), qr/^\d+$/, "$what: another server gets the lock");
	my $seconds = Time::HiRes::time() - $start;
	like($holder->wait(0), qr/ZK001/, "$what: the holder was stopped before");
	$_->quit foreach $holder, $waiter;
	return $seconds;
}

# listening($server): the addresses on which the server's worker listens, in the notation of /proc.
sub listening
{
	my ($server) = @_;
	my $worker = worker_of($server);
	my %own = map { (readlink($_) // '') =~ /^socket:\[(\d+)\]/ ? ($1 => 1) : () } glob "/proc/$worker/fd/*";
	return map { $_->[1] } grep { $_->[3] eq '0A' && $own{ $_->[9] } } map { [split] } split /\n/, slurp_file("/proc/$worker/net/tcp");
}

# keeps_secrets($node, @secrets): assert that neither the log nor zk_session has one, and that no process crashed.
sub keeps_secrets
{
	my ($node, @secrets) = @_;
	my $text = slurp_file($node->logfile) . session_field($node, '*');
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	is_deeply([ grep { index($text, $_) >= 0 } @secrets ], [], 'no secret is in the log or in the view');
	unlike($text, qr/terminated by signal/, 'no process has crashed');
	return;
}

1;
