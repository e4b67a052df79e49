# On a new connection, grants and claims wait for the comparison of the members. A release and the record
# of finished work do not.

use strict;
use warnings;

use Test::More;
use ZkTest;

etcd_only('the comparison of etcd members');

my $etcd = coordinator(nodes => 3, proxy => 1)->start;
my $node = zk_server('a', $etcd, hosts => $etcd->hosts(1, 2), conf => 'zklock.session_timeout = 300s');
move_to($etcd, $node, 1);
my $holder = ZkTest::Session->new($node);
$holder->query(q{SELECT zk_lock_acquire('held')});
$holder->query(q{SELECT zk_job_schedule(name, '1 day', first_at => now()), zk_job_begin(name) FROM unnest('{done,failed}'::text[]) name});
my $claimant = ZkTest::Session->new($node);
$claimant->query(q{SELECT zk_lock_acquire('claimed')});

# The worker moves to member 2, and the check stops at member 1. Requests then wait for minutes.
my $second = $etcd->hosts(2) =~ s{.*/}{}r;
$etcd->proxy(1, 'hold_at', 'create');
$etcd->proxy(1, 'cut');
poll_until(sub { sql($node, 'SELECT state, coordinator_server FROM zk_session') eq "connected|$second" }) // die 'no connection';

is($holder->query(q{SELECT zk_lock_release('held')}), 't', 'the lock is released');
ok(defined poll_until(sub { contenders($etcd, 'held') == 0 }), 'its key is deleted');
$claimant->send(q{SELECT zk_tick_claim('claimed', now())});
is($holder->query(q{SELECT zk_job_end('done'), zk_job_end('failed', 'disk full')}), '|', 'attempts end');
is($holder->query('SELECT name, last_tick IS NOT NULL, last_error FROM zk_jobs ORDER BY name'), "done|t|\nfailed|f|a: disk full", 'and are recorded');
like($holder->query(q{SELECT zk_lock_try_acquire('other')}), qr/ZK003/, 'while a request still waits for the check');
ok(!$claimant->answered, 'and so does a claim');

$etcd->proxy(1, 'pass');
like($claimant->wait, qr/^\d+$/, 'after the check, the claim passes');
like($holder->query(q{SELECT zk_lock_acquire('other')}), qr/^\d+$/, 'after the check, requests pass');

$_->quit foreach $holder, $claimant;
$node->stop('immediate');
done_testing();
