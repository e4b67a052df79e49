# A lock's directory has a contender whose name is too long, or an ACL that forbids one kind of request.
# The error names the cause, and the refused request leaves nothing behind.

use strict;
use warnings;

use Test::More;
use ZkTest;

zookeeper_only('names and ACLs of znodes');

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 40s');
my $session = ZkTest::Session->new($node);

sub children { my ($lock) = @_; return $zk->stat(lock_directory($lock))->{numChildren}; }
sub set_rights { my ($path, $rights) = @_; return $zk->zkcli_sh('setAcl', $path, "world:anyone:$rights"); }

$zk->create(lock_directory('long') . '/' . 'x' x 240 . '-lock-', '', 'sp');
my $too_long = qr/ERROR:  54000: name of a contender for lock "long" is too long/;
answer_becomes($session, q{SELECT zk_lock_try_acquire('long')}, $too_long, 'a name of 256 bytes fails a try');
my $error = $session->query(q{SELECT zk_lock_acquire('long')});
like($error, $too_long, 'and a waiting request');
ok(defined poll_until(sub { children('long') == 1 }), 'which leaves no node');

my ($directory) = $error =~ /HINT: .*zkCli\.sh delete.*zkCli\.sh ls '(.*)'$/m;
is($directory, lock_directory('long'), 'the hint names the directory');
my ($name) = $zk->zkcli_sh('ls', $directory) =~ /^\[(.*)\]$/m;
$zk->zkcli_sh('delete', "$directory/$name");
like($session->query(q{SELECT zk_lock_acquire('long')}), qr/^\d+$/, 'its remedy frees the lock');

$zk->create(lock_directory('unlisted'), '');
set_rights(lock_directory('unlisted'), 'cdwa');
answer_becomes($session, "SELECT $_('unlisted')", qr/ERROR:  42501/, "$_ is denied without the right to list")
  foreach qw(zk_lock_try_acquire zk_lock_acquire zk_lock_queue);
answer_becomes($session, q{SELECT zk_cluster_locks('unlisted/')}, qr/ERROR:  42501/, 'so is zk_cluster_locks');
ok(defined poll_until(sub { sql($node, q{SELECT count(*) FROM zk_locks WHERE name = 'unlisted'}) == 0 }),
	'the requests end');
ok(defined poll_until(sub { ($zk->zkcli([ 'delete', lock_directory('unlisted') ]))[0] == 0 }),
	'and leave the directory empty');

my $foreign = hold_lock($zk, 'unread', 'other');
set_rights($foreign->{path}, 'a');
answer_becomes($session, "SELECT $_('unread')", qr/ERROR:  42501/, "$_ is denied if the holder is not readable")
  foreach qw(zk_lock_queue zk_lock_break);

# Newer versions of ZooKeeper need the right to read even to confirm that the node exists.
set_rights($foreign->{path}, 'cdrwa');
ok($foreign->release, 'the holder has kept its lock');

# The session stays, because it holds the lock "long".
$session->query(q{SELECT zk_lock_acquire('kept')});
set_rights(lock_directory('kept'), 'cra');
$session->query(q{SELECT zk_lock_release('kept')});
session_becomes($node, 'trouble', qr/does not permit deleting/, 'zk_session names a refused deletion');
answer_becomes($session, q{SELECT zk_lock_try_acquire('kept')},
	qr/ERROR:  ZK003: .*does not permit deleting/s, 'so does the error of a try');
is(children('kept'), 1, 'which leaves no further node');
set_rights(lock_directory('kept'), 'cdrwa');
like($session->query(q{SELECT zk_lock_acquire('kept')}), qr/^\d+$/, 'the corrected ACL frees the lock');
session_becomes($node, 'trouble', '', 'and ends the trouble');

$session->quit;
$node->stop;
done_testing();
