# The TCP settings of doc/install.md free the locks of a client whose machine has failed, with the cost that
# the page names. The times are a tenth of the page's. A failed client's socket requires a TTL that no packet
# has, so it acknowledges nothing.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Socket qw(IPPROTO_IP);
use Test::More;
use ZkManual qw(named_blocks);
use ZkTest;
use ZkWire;

use constant IP_MINTTL => 21;

my %block = named_blocks('doc/install.md');
my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => "listen_addresses = '127.0.0.1'\n" . $block{'tcp-settings'} =~ s/(\d+)0s$/$1s/mgr);

sub client
{
	my (@statements) = @_;
	my $wire = ZkWire->new($node, tcp => 1);
	$wire->query($_)->{error} and die "$_ fails" foreach @statements;
	return $wire;
}

sub start { my ($wire, $statement) = @_; $wire->put('Q', "$statement\0"); $wire->transmit; return; }
sub is_free { my ($lock) = @_; return sql($node, "SELECT count(*) FROM zk_locks WHERE name = '$lock'") == 0; }

my $exempt = 'SET tcp_user_timeout = 0';
my %failed = (
	silent => client(q{SELECT zk_lock_acquire('silent')}),
	notified => client(q{SELECT zk_lock_acquire('notified')}, 'LISTEN outbox'),
	busy => client(q{SELECT zk_lock_acquire('busy')}),
	keepalives => client($exempt, q{SELECT zk_lock_acquire('keepalives')}, 'LISTEN outbox'),
	writer => client(q{SELECT zk_xact_lock_acquire('ledger')}, 'BEGIN', q{SELECT zk_fence_check('ledger', 1)}));
my %unread = (
	unread => client(q{SELECT zk_lock_acquire('unread')}),
	exempt => client($exempt, q{SELECT zk_lock_acquire('exempt')}));
my $healthy = client(q{SELECT zk_lock_acquire('healthy')});

setsockopt($_->{socket}, IPPROTO_IP, IP_MINTTL, 255) or die "IP_MINTTL: $!" foreach values %failed;
start($failed{busy}, 'SELECT pg_sleep(3600)');
start($failed{writer}, 'SELECT 1');
start($_, 'SELECT generate_series(1, 1000000000)') foreach values %unread;
sql($node, 'NOTIFY outbox');

ok(defined poll_until(sub { is_free($_) }), "the lock of a failed client is freed: $_") foreach qw(silent notified busy);
is(sql($node, q{SET statement_timeout = '3 min'; SELECT zk_fence_check('ledger', zk_xact_lock_acquire('ledger'))}), '', 'a failed writer stops blocking its successor');

# Linux applies the timeout to a closed window from 5.11 on.
my ($major, $minor) = slurp_file('/proc/sys/kernel/osrelease') =~ /^(\d+)\.(\d+)/;
ok(defined poll_until(sub { is_free('unread') }), 'a client that stops reading is disconnected') if $major * 1000 + $minor >= 5011;
sleep 3;
ok(!is_free('exempt'), 'but not without tcp_user_timeout');
ok(!is_free('keepalives'), 'keepalives alone do not free a lock while data is unacknowledged');
is($healthy->query(q{SELECT zk_lock_is_held('healthy')})->{rows}[0], 't', 'an idle client keeps its lock');

SKIP:
{
	skip 'no strace (package strace)', 1 if system('strace -o /dev/null true 2>/dev/null') != 0;
	my (undef, $calls) = run_command([ qw(strace -e trace=setsockopt zklock-run --host 127.0.0.1 --dbname postgres --port), $node->port, qw(--grace 1s run -- true) ]);
	like($calls, qr/TCP_USER_TIMEOUT, \[60000\]/, 'zklock-run limits its own wait for a failed server');
}

$node->stop('immediate');
done_testing();
