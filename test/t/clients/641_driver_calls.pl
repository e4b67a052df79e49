# The statements that drivers write themselves. A call through pgJDBC's CallableStatement or psycopg2's
# callproc acknowledges a loss, and SQLAlchemy's ORM saves a row with a token column twice.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkDriver;
use ZkProcess qw(TEST_DIR);
use ZkTest;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => "listen_addresses = '127.0.0.1'\n");
sql($node, <<'END');
CREATE TABLE item (id int PRIMARY KEY, state text, fence_token bigint);
INSERT INTO item VALUES (1);
CREATE TRIGGER guard BEFORE INSERT OR UPDATE ON item FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('item', 'fence_token');
END

sub check_calls
{
	my ($driver) = @_;
	my $client = ZkDriver->new($driver, $node);
	my @cases = (
		[ qr/^false$/, query => 'SELECT * FROM zk_lock_release(?)', 'job' ],
		[ qr/^false$/, query => 'SELECT * FROM zk_lock_release(lower(?))', 'JOB' ],
		[ qr/^true$/, query => 'SELECT zk_lock_acquire(?) IS NOT NULL', 'job' ]);

	# The SQLAlchemy client has a connection of psycopg2.
	push @cases, [ qr/^false$/, callproc => 'zk_lock_release', 'job' ], [ qr/^1$/, callproc => 'zk_lock_release_all' ],
	  [ qr/^\d+$/, callproc => 'zk_lock_acquire', 'job' ]
	  if $driver eq 'jdbc' || $driver eq 'sqlalchemy';

	$client->must('borrow');
	foreach my $mode (qw(force_custom_plan force_generic_plan))
	{
		$client->must(query => q{SELECT set_config('plan_cache_mode', ?, false)}, $mode);
		foreach my $case (@cases)
		{
			my ($expected, @call) = @$case;
			$client->must(query => 'SELECT zk_lock_acquire(?)', 'job');
			lose($zk, 'job', $node);
			like($client->call(query => 'SELECT 1'), qr/^error ZK001/, "$driver: the lock is lost");
			like($client->call(@call), $expected, "$driver, $mode: @call");
			is($client->call(query => 'SELECT id FROM item'), 1, "$driver: the connection works again");
			$client->must(query => 'SELECT zk_lock_release_all()');
			nodes_become($zk, 'job', 0) // die 'the lock stays';
		}
	}
	return;
}

foreach my $driver (ZkDriver::names())
{
  SKIP:
	{
		my $missing = ZkDriver::missing($driver);
		skip $missing, 1 if $missing;
		check_calls($driver);
	}
}

SKIP:
{
	my $missing = ZkDriver::missing('sqlalchemy');
	skip $missing, 1 if $missing;
	my $url = 'postgresql+psycopg2://' . getpwuid($<) . '@127.0.0.1:' . $node->port . '/postgres';
	my $orm = ZkDriver->spawn('orm', '/usr/bin/python3', '-B', TEST_DIR . '/drivers/orm.py', $url);
	my $new_token = q{SELECT zk_xact_lock_acquire('item')};
	is($orm->call(holder => 0), 'state ok', q{the holder's second save omits the token, and passes});
	is($orm->call(presenter => sql($node, $new_token)), 'state ok', 'so does that of a writer that has presented it');
	is($orm->call(neither => sql($node, $new_token)), 'state ZK004', 'any other writer is refused');
	is(sql($node, 'SELECT state FROM item'), 'done by presenter', 'and has saved nothing');
}

$node->stop;
done_testing();
