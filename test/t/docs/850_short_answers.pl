# lock_or_null.sql, and the query for a taken lock and the hashed name of doc/applications.md work as described.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkManual qw(named_blocks);
use ZkTest;

my %block = named_blocks('doc/applications.md');
my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk);
my ($holder, $s) = map { ZkTest::Session->new($node) } 1 .. 2;
$node->safe_psql('postgres', slurp_file('doc/examples/lock_or_null.sql'));

is($s->query($block{'is-taken'}), 'f', 'an unused lock is not taken');
$holder->query('BEGIN');
like($holder->query(q{SELECT lock_or_null('invoices', '1 min')}), qr/^\d+$/, 'the timed wait returns a token');
is($holder->query(q{SELECT zk_lock_is_held('invoices')}), 't', 'the lock outlasts the function');
is($s->query($block{'is-taken'}), 't', 'another backend sees that it is taken');
is($s->query(q{SELECT lock_or_null('invoices', '2 s') IS NULL}), 't', 'a timeout returns NULL');

$s->query(q{SELECT zk_lock_acquire('other')});
$s->send(q{SELECT lock_or_null('invoices', '5 min')});
poll_until(sub { sql($node, q{SELECT count(*) FROM zk_lock_queue('invoices')}) eq '2' }) // die 'the request does not queue';
lose($zk, 'other', $node);
like($s->wait, qr/ZK001/, 'the timed wait does not hide a loss');
$s->query('SELECT zk_lock_release_all()');
$holder->query('COMMIT');

my %strings = (
	empty => q{''},
	long => q{repeat('x', 100000)},
	'non-ASCII' => q{E'Z\xc3\xbcrich \xf0\x9f\x94\x92'},
	slashes => q{'//../locks/lock-0000000001/'});
foreach my $kind (sort keys %strings)
{
	my $acquire = $block{'any-name'} =~ s/\$1/$strings{$kind}/r;
	my $name = $s->query($acquire =~ s/zk_lock_acquire//r);
	like($s->query($acquire), qr/^\d+$/, "$kind: the name is valid");
	lose($zk, $name, $node);
	like($s->query('SELECT 1'), qr/ZK001/, "$kind: the lock is lost");
	unlike($s->query($acquire =~ s/zk_lock_acquire/zk_lock_release/r), qr/ERROR|FATAL/, "$kind: the release is accepted");
	is($s->query('SELECT 1'), '1', "$kind: it acknowledges the loss");
}

$zk->stop;
like($s->query(q{SELECT lock_or_null('free', '2 s')}), qr/ZK003/, 'the timed wait does not hide an outage');

$_->quit foreach $holder, $s;
$node->stop('immediate');
done_testing();
