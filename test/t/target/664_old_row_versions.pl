# A guarded transaction reads no more pages while an old snapshot keeps the dead versions of its marks.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTarget qw(start_plain_server create_database install_target);
use ZkTest;
use ZkWire;

use constant COMMITS => 1000;

my $node = start_plain_server('a', 'autovacuum = off');
install_target($node, create_database($node, 'file'));
my @databases = ('file');
unless ($ENV{ZKLOCK_TARGET_PREFIX})
{
	push @databases, create_database($node, 'extension');
	$node->safe_psql('extension', 'CREATE EXTENSION zklock');
}

sub must
{
	my ($wire, $sql) = @_;
	my $answer = $wire->query($sql);
	die "$sql: $answer->{message}" if $answer->{error};
	return $answer->{rows}[-1];
}

my $pages = q{SELECT sum(pg_stat_get_xact_blocks_fetched(oid)) FROM pg_class WHERE relname IN ('zk_fence', 'zk_fence_writer')};
foreach my $database (@databases)
{
	my ($report, $writer) = map { ZkWire->new($node, database => $database) } 1, 2;
	must($writer, q{CREATE TABLE entry (n int); CREATE TRIGGER guard BEFORE INSERT ON entry EXECUTE FUNCTION zk_fence_guard('books')});
	my $token = 1;
	must($writer, "SELECT zk_fence_check('books', $token)");
	must($report, 'BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');

	# Returns the least number of pages that one of three transactions reads. A row that moves to a new page costs more.
	my $cost = sub {
		my ($level, $step) = @_;
		my @counts;
		foreach (1 .. 3)
		{
			$token += $step;
			my $before = must($writer, "BEGIN ISOLATION LEVEL $level; $pages");
			must($writer, "SELECT zk_fence_once('books', to_timestamp($token), $token)");
			push @counts, must($writer, "SELECT zk_fence_once_last('books'); INSERT INTO entry VALUES (1); $pages") - $before;
			must($writer, 'COMMIT');
		}
		return (sort { $a <=> $b } @counts)[0];
	};
	my @kinds = map { ([ $_, 1 ], [ $_, 0 ]) } 'READ COMMITTED', 'REPEATABLE READ';
	my @early = map { $cost->(@$_) } @kinds;
	must($writer, "SELECT zk_fence_check('books', " . ++$token . ')') foreach 1 .. COMMITS;
	foreach my $i (0 .. $#kinds)
	{
		my $name = "$database, $kinds[$i][0], " . ($kinds[$i][1] ? 'a new token' : 'the same token');
		cmp_ok($cost->(@{ $kinds[$i] }), '<=', 1.5 * $early[$i], "$name: about as many pages as at first");
	}
	must($report, 'COMMIT');
}

$node->stop;
done_testing();
