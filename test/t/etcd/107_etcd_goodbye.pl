# A server of HTTP/2 that wants to go says so (GOAWAY), takes no more calls, and answers those that it has. So the
# outcome of what is under way is known, and is not to be taken for unknown. Proxies do it, when they stop or
# find a connection old enough; members of etcd do it at times.
#
# This file runs alone: it checks how long the worker waits for an answer.

use strict;
use warnings;

use Test::More;
use Time::HiRes qw(time);
use PostgreSQL::Test::Utils qw(slurp_file);
use ZkTest;

etcd_only('a member that says goodbye: GOAWAY is HTTP/2');

my $etcd = coordinator(proxy => 1)->start;
my $node = zk_server('a', $etcd, conf => 'zklock.session_timeout = 20s');
my $session = ZkTest::Session->new($node);

sub state { return sql($node, 'SELECT state FROM zk_session'); }

# A lock is asked for, and etcd has made its key, when the proxy says goodbye. There will be no other connection.
sub ask_and_hear_goodbye
{
	my ($lock) = @_;
	$session->send("SELECT zk_lock_acquire('$lock')");
	poll_until(sub { contenders($etcd, $lock) == 1 }) // die 'there is no key';
	$etcd->proxy(1, 'refuse');
	$etcd->proxy(1, 'goodbye');
	poll_until(sub { state() eq 'connecting' }) // die 'the goodbye is not heard';
	return;
}

wait_for_full_lease($node);
$etcd->proxy(1, 'delay_answers', 3000);
ask_and_hear_goodbye('answered');
ok(!$session->answered, 'a goodbye, with a request under way');
my $token = $session->wait // 'nothing';
like($token, qr/^\d+$/, 'which is answered: the lock is held');
is(state(), 'connecting', 'without another connection');
$etcd->proxy(1, 'delay_answers', 0);
$etcd->proxy(1, 'accept');
ok(defined poll_until(sub { state() eq 'connected' }, 2), 'the next connection is made at once');
is($session->query(q{SELECT zk_fencing_token('answered')}), $token, 'on which it is still held');
is(scalar contenders($etcd, 'answered'), 1, 'by one key');
is($session->query(q{SELECT zk_lock_release('answered')}), 't', 'and given back');

# The answer does not come: it is waited for as long as for that of a silent member, a quarter of the lease.
wait_for_full_lease($node);
my $offset = -s $node->logfile;
$etcd->proxy(1, 'drop_replies');
my $since = time;
ask_and_hear_goodbye('unanswered');
ok(defined poll_until(sub { slurp_file($node->logfile, $offset) =~ /connection to etcd lost: .*the member is closing its connections/ }),
	'a goodbye, and no answer: the connection is left');
cmp_ok(time - $since, '>', 20 / 4 - 1, 'after a quarter of the lease, and not before');
cmp_ok(time - $since, '<', 20 / 4 + 3, 'nor long after it');
$etcd->proxy(1, 'pass');
$etcd->proxy(1, 'accept');
like($session->wait // 'nothing', qr/^\d+$/, 'what became of the request is found out on the next one');
is(scalar contenders($etcd, 'unanswered'), 1, 'there is one key');

$session->quit;
$node->stop;
done_testing();
