# Many backends of one server wait for a lock, and clients of others stand between them. A server hands its
# locks on to its own without asking for the whole queue each time: everybody has his turn all the same, and nobody
# two at once.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator()->start;
my $node = zk_server('a', $zk);

# In the order of the queue: a backend of the server's, a stranger, or a backend that gives up while it waits.
my @order = map { /s/ ? 'stranger' : /x/ ? 'gives up' : 'backend' } split //, 'bbbbbbbsbbbbxsbbbbbbbxbbbsb';
my @queue;
foreach my $who (@order)
{
	my $one = { who => $who };
	if ($who eq 'stranger')
	{
		$one->{client} = hold_lock($zk, 'mixed');
	}
	else
	{
		$one->{session} = ZkTest::Session->new($node);
		$one->{pid} = $one->{session}->query('SELECT pg_backend_pid()');
		$one->{session}->send(q{SELECT zk_lock_acquire('mixed', timeout => '5 min')});
	}
	push @queue, $one;
	poll_until(sub { contenders($zk, 'mixed') == @queue }) // die "$who $#queue does not queue";
}
foreach my $one (grep { $_->{who} eq 'gives up' } @queue)
{
	sql($node, "SELECT pg_cancel_backend($one->{pid})");
	like($one->{session}->wait // 'nothing', qr/57014/, 'one gives up');
}
@queue = grep { $_->{who} ne 'gives up' } @queue;

my $latest = 0;
while (my $first = shift @queue)
{
	my $is_alone = sub { return !grep { $_->{session} && $_->{session}->answered } @queue };
	if ($first->{who} eq 'stranger')
	{
		my $node_of = $first->{client}{path} =~ s{^.*/}{}r;
		ok(defined poll_until(sub { (queue($zk, 'mixed'))[0] eq $node_of }), 'a stranger has his turn');
		is(sql($node, q{SELECT count(*) FROM zk_locks WHERE name = 'mixed' AND state = 'held'}), 0, 'and nobody here has the lock beside him');
		ok($is_alone->(), 'nor was told so');
		$first->{client}->release;
		next;
	}
	my $token = $first->{session}->wait // 'nothing';
	like($token, qr/^\d+$/, 'a backend has its turn');
	cmp_ok($token, '>', $latest, 'with a token above those before');
	ok($is_alone->(), 'alone');
	$latest = $token;
	$first->{session}->query(q{SELECT zk_lock_release('mixed')});
	$first->{session}->quit;
}
ok(defined poll_until(sub { !contenders($zk, 'mixed') }), 'nothing is left');
$node->stop;
done_testing();
