# zk_lock_break does not delete the contender of a zklock server whose data another client has
# overwritten, while that server cannot write it again.

use strict;
use warnings;

use Test::More;
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 60s');
my $other = zk_server('b', $zk, conf => 'zklock.session_timeout = 4s');
my %data = (revoked => '__REVOKE__', empty => '', text => 'mine');
my @names = sort keys %data;

my %holder = map { $_ => ZkTest::Session->new($node) } @names;
$holder{$_}->query("SELECT zk_lock_acquire('$_')") foreach @names;
my $worker = worker_of($node);
kill 'STOP', $worker;

my %breaker = map { $_ => ZkTest::Session->new($other) } @names;
foreach my $name (@names)
{
	$zk->set(lock_directory($name) . '/' . (queue($zk, $name))[0], $data{$name});
	$breaker{$name}->send("SELECT zk_lock_break('$name', '100 ms')");
}
foreach my $name (@names)
{
	like($breaker{$name}->wait, qr/ERROR:  55006: .*DETAIL:  The holder's data was overwritten/s, "$name: zk_lock_break fails");
	is(contenders($zk, $name), 1, "$name: the contender stays");
}

my $foreign = hold_lock($zk, 'foreign', '__REVOKE__');
is($breaker{text}->query(q{SELECT zk_lock_break('foreign', '100 ms')}), 'deleted', 'the contender of another client is deleted');

kill 'CONT', $worker;
is($breaker{$_}->query("SELECT zk_lock_break('$_', '3 min')"), 'released', "$_: the server releases the lock when it responds")
  foreach @names;

$_->stop('immediate') foreach $node, $other;
done_testing();
