# DROP DATABASE and CREATE DATABASE wait until every process of the server has taken note
# (a process signal barrier). A worker that blocks in a foreign library, or a backend that
# sleeps without looking, would hang them for everybody; other extensions' workers have
# done so. Ours must not, whatever ZooKeeper does.

use strict;
use warnings;

use Test::More;
use ZkTest;

use constant ROUNDS => 5;

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk, conf => 'zklock.session_timeout = 60s');

# Create and drop a database several times. Returns the errors of each of the two statements.
sub round_trips
{
	my ($rounds) = @_;
	local $ENV{PGOPTIONS} = "-c statement_timeout=${PostgreSQL::Test::Utils::timeout_default}s";
	my @errors;
	foreach (1 .. $rounds)
	{
		@errors = map { ($node->psql('postgres', "$_ DATABASE barrier"))[2] } qw(CREATE DROP);
		last if grep { $_ ne '' } @errors;
	}
	return @errors;
}

my $holder = ZkTest::Session->new($node, name => 'holder');
my $waiter = ZkTest::Session->new($node, name => 'waiter');
$holder->query("SELECT zk_lock_acquire('barriers')");

my @states = (
	[ 'up', sub { } ],
	[ 'frozen', sub { $zk->freeze_node(1) } ],
	[ 'dead', sub { $zk->kill_node(1) } ],
);

foreach my $case (@states)
{
	my ($state, $worse) = @$case;

	# A backend of ours that waits is one that must take note, too.
	$waiter->send("SELECT zk_lock_acquire('barriers', timeout => '300 s')") if $state eq 'up';
	poll_until(sub { contenders($zk, 'barriers') == 2 }) // die 'the waiter does not queue'
	  if $state eq 'up';
	$worse->();

	my ($create, $drop) = round_trips(ROUNDS);
	is($create, '', "CREATE DATABASE, $coordinator $state");
	is($drop, '', "DROP DATABASE, $coordinator $state");
	ok(!$waiter->answered, "and the waiter still waits, $coordinator $state");
}

# Into the reconnect storm of a server that comes and goes.
$zk->start_node(1);
my ($create, $drop) = round_trips(1);
is($create, '', "CREATE DATABASE while $coordinator comes back");
is($drop, '', "DROP DATABASE while $coordinator comes back");

$holder->quit;
$waiter->quit;
$node->stop('fast');
done_testing();
