# After a loss, ROLLBACK succeeds and a refused COMMIT ends the transaction. This holds whatever
# portal the previous command left open, and however the client sends the command.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkTest;
use ZkWire;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => "zklock.idle_loss = doom\nzklock.session_timeout = 10s");
sql($node, <<'END');
CREATE TABLE work (what text);
CREATE FUNCTION numbers() RETURNS SETOF int LANGUAGE sql STABLE AS 'SELECT generate_series(1, 9)';
END

sub open_portal
{
	my ($wire, $portal, $sql, $rows) = @_;
	$wire->parse('', $sql);
	$wire->bind($portal, '');
	$wire->execute($portal, $rows) if defined $rows;
	return $wire->sync;
}

# What the last command before the loss leaves behind.
my %portals = (
	'unnamed portal' => sub { $_[0]->extended('SELECT $1::int', 1) },
	'named portal' => sub { open_portal($_[0], 'p', 'SELECT 1', 0) },
	'portal that never ran' => sub { open_portal($_[0], '', 'SELECT 1') },
	'suspended portal' => sub { open_portal($_[0], '', 'SELECT generate_series(1, 9)', 2) },
	'suspended SQL function' => sub { open_portal($_[0], '', 'SELECT numbers()', 2) },
	'suspended RETURNING' => sub { open_portal($_[0], '', q{INSERT INTO work VALUES ('a'), ('b') RETURNING what}, 1) },
	'writing WITH' => sub { open_portal($_[0], '', q{WITH w AS (INSERT INTO work VALUES ('w')) SELECT numbers()}, 1) },
	'FOR UPDATE' => sub { $_[0]->extended('SELECT * FROM work FOR UPDATE') },
	'cursor WITH HOLD' => sub { $_[0]->extended('DECLARE c CURSOR WITH HOLD FOR SELECT numbers()') },
	'portal in a savepoint' => sub { $_[0]->extended('SAVEPOINT inner_one'); $_[0]->extended('SELECT 1') });

# Each returns the answer to the command.
my %protocols = (
	'simple' => sub { $_[0]->query($_[1]) },
	'extended' => sub { $_[0]->extended($_[1]) },
	'after Close' => sub { $_[0]->put('C', "P$_\0") foreach '', 'p'; $_[0]->extended($_[1]) });

# command => the error and the transaction status that follow it
my %commands = (
	'ROLLBACK' => 'none I',
	'ROLLBACK AND CHAIN' => 'none T',
	'ROLLBACK TO s' => 'none T',
	'COMMIT' => 'ZK001 I',
	'COMMIT AND CHAIN' => 'ZK001 I');

sub outcome { my ($answer) = @_; return join ' ', $answer->{error} // 'none', $answer->{status} // 'gone'; }

my $operator = ZkTest::Session->new($node);
my $wire = ZkWire->new($node);
foreach my $acquire (qw(zk_xact_lock_acquire zk_lock_acquire))
{
	foreach my $portal (sort keys %portals)
	{
		foreach my $protocol (sort keys %protocols)
		{
			my (%got, %after);
			foreach my $command (sort keys %commands)
			{
				$wire->query("BEGIN; SELECT $acquire('job'); INSERT INTO work VALUES ('x'); SAVEPOINT s");
				outcome($portals{$portal}->($wire)) eq 'none T' or die "$portal cannot be opened";
				lose($zk, 'job');
				poll_until(sub { $operator->query(q{SELECT state FROM zk_locks WHERE name = 'job'}) eq 'lost' })
				  // die 'the loss is not noticed';

				my $answer = $protocols{$protocol}->($wire, $command);
				$got{$command} = outcome($answer);
				$after{ outcome($wire->extended('ROLLBACK')) }++ if $answer->{status} ne 'I';
				$after{ outcome($wire->extended($_)) }++ foreach 'SELECT zk_lock_release_all()', 'SELECT 1';
				poll_until(sub { $operator->query('SELECT count(*) FROM zk_locks') eq '0' }) // die 'the entry stays';
			}
			is_deeply(\%got, \%commands, "$acquire, $portal, $protocol: errors and transaction status");
			is(join(', ', keys %after), 'none I', "$acquire, $portal, $protocol: the connection is usable afterwards");
		}
	}
}
is(sql($node, 'SELECT count(*) FROM work'), 0, 'nothing was committed');

$wire->close;
$operator->quit;
$node->stop;
done_testing();
