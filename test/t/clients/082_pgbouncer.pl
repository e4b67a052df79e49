# doc/examples/pgbouncer.ini as it stands, but for addresses and passwords, and what it says: locks for a
# transaction behave; without server_reset_query_always a backend-level lock is inherited by the next client, which
# cannot acquire it; with it, nobody inherits it and nobody keeps it. Skipped where there is
# no pgbouncer; test/run does not install it, since the package starts a service.
#
# Either coordinator will do.

use strict;
use warnings;

use File::Basename qw(dirname);
use Test::More;
use PostgreSQL::Test::Utils;
use ZkPooler qw(has_pgbouncer start_pgbouncer);
use ZkTest;
use ZkWire;

plan skip_all => 'no pgbouncer (package pgbouncer)' unless has_pgbouncer();

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk);
my $other = ZkTest::Session->new(zk_server('b', $zk));
my $example = slurp_file(dirname(__FILE__) . '/../../../doc/examples/pgbouncer.ini');
my ($host, $pg_port, $user) = ($node->host, $node->port, scalar getpwuid $<);

# ZkTest::Session asks a server for how to connect to a database
{
	package Pool;
	sub new { my ($class, %self) = @_; return bless \%self, $class; }
	sub connstr { my ($self) = @_; return "host=$self->{dir} port=$self->{port} dbname=$self->{database} $self->{options}"; }
}

# Start it with the example, one server connection for all clients of a database, and with what the test
# replaces in it. Returns a function that makes a client of a database.
sub pooler
{
	my (%replace) = @_;
	my $dir = PostgreSQL::Test::Utils::tempdir_short();
	my $port = PostgreSQL::Test::Cluster::get_free_port();
	my $ini = $example;
	$ini =~ s/host=db\.example port=5432 dbname=jobs/host=$host port=$pg_port dbname=postgres user=$user/g;
	my %value = (listen_addr => '', listen_port => $port, auth_type => 'any', auth_file => '', default_pool_size => 1, %replace);
	foreach my $name (keys %value)
	{
		$ini =~ s/^\Q$name\E = .*/$name = $value{$name}/m or die "no $name in the example";
	}
	append_to_file("$dir/pgbouncer.ini", "$ini\nunix_socket_dir = $dir\nlogfile = $dir/log\n");
	start_pgbouncer($dir, $port);
	return sub { return ZkTest::Session->new(Pool->new(dir => $dir, port => $port, database => $_[0], options => $_[1] // '')); };
}

my $client = pooler();
my ($one, $two) = map { $client->('jobs') } 1, 2;
is($one->backend, $two->backend, 'two clients have the same server connection');

# For a transaction
my $token = $one->query(q{BEGIN; SELECT zk_xact_lock_acquire('bill')});
like($token, qr/^\d+$/, 'a lock for a transaction');
is($other->query(q{SELECT zk_lock_try_acquire('bill') IS NULL}), 't', 'which another server sees');
$one->query('COMMIT');
is($two->query(q{SELECT zk_lock_is_held('bill')}), 'f', 'the next client does not hold it');
cmp_ok($other->query(q{SELECT zk_lock_acquire('bill', timeout => '5 s')}), '>', $token, 'and another server gets it');
$other->query(q{SELECT zk_lock_release('bill')});

# A lock for the backend, with the file as it is: gone with the transaction
like($one->query(q{SELECT zk_lock_acquire('batch')}), qr/^\d+$/, 'reset always: a backend-level lock');
is($one->query(q{SELECT zk_lock_is_held('batch')}), 'f', 'reset always: is not held in the next transaction');
like($one->query(q{SELECT zk_fencing_token('batch')}), qr/ERROR:  55000/, 'reset always: and gives no token');
like($other->query(q{SELECT zk_lock_acquire('batch')}), qr/^\d+$/, 'reset always: another server gets it');
$other->query(q{SELECT zk_lock_release('batch')});

# In session mode it is kept, and given back when the client leaves
my $session = $client->('jobs_batch');
like($session->query(q{SELECT zk_lock_acquire('batch')}), qr/^\d+$/, 'session mode: a backend-level lock');
is($session->query(q{SELECT zk_lock_is_held('batch')}), 't', 'session mode: is kept');
is($other->query(q{SELECT zk_lock_try_acquire('batch') IS NULL}), 't', 'session mode: against another server');
$session->quit;
like($other->query(q{SELECT zk_lock_acquire('batch')}), qr/^\d+$/, 'session mode: until the client leaves');
$other->query(q{SELECT zk_lock_release('batch')});

# What the file warns of: without the reset after each transaction
$client = pooler(server_reset_query_always => 0);
($one, $two) = map { $client->('jobs') } 1, 2;
$token = $one->query(q{SELECT zk_lock_acquire('batch')});
my $refused = qr/ERROR:  55000: lock "\w+" may be held by another client/;
is($one->query(q{SELECT zk_lock_acquire('batch')}), $token, 'no reset: the holder can acquire its lock again');
like($two->query("SELECT $_"), $refused, "no reset: the next client is refused $_")
  foreach q{zk_lock_acquire('batch')}, q{zk_lock_try_acquire('batch')}, q{zk_xact_lock_acquire('batch')};
like($two->query(q{SELECT zk_lock_acquire('second')}), qr/^\d+$/, 'no reset: it can acquire another name');
like($one->query(q{SELECT zk_lock_acquire('second')}), $refused, 'no reset: which the first client is refused');
is($one->query('SHOW application_name'), 'zktest', 'no reset: its settings stay as they were');
$_->quit foreach $one, $two;
is($client->('jobs')->query(q{SELECT zk_lock_is_held('batch')}), 't', 'no reset: when both have left, the third has it');
is($other->query(q{SELECT zk_lock_try_acquire('batch') IS NULL}), 't', 'no reset: and other servers wait for nobody');

# Each case has the clients' connection options and environment, and what the holder does after its acquire.
my $locks = 0;
foreach my $case (
	[ 'clients without a name', q{application_name=''}, {}, 'SELECT' ],
	[ 'a holder without a name that changes its style', q{application_name=''}, {}, 'SET DateStyle = German' ],
	[ 'clients that begin with a DateStyle, as those of JDBC do', '', { PGDATESTYLE => 'ISO' }, 'SELECT' ],
	[ 'a holder that changes its name', '', { PGDATESTYLE => 'SQL' }, q{SET application_name = 'step'} ],
	[ 'a holder that changes both settings', '', {}, q{BEGIN; SET DateStyle = German; SET application_name = 'step'; COMMIT} ],
	[ 'a holder with SET LOCAL', '', {}, 'BEGIN; SET LOCAL DateStyle = German; COMMIT' ])
{
	my ($label, $options, $environment, $statement) = @$case;
	local @ENV{ keys %$environment } = values %$environment;
	my $acquire = sprintf q{SELECT zk_lock_try_acquire('lock%d')}, ++$locks;
	($one, $two) = map { $client->('jobs', $options) } 1, 2;
	$two->query('SELECT');
	$one->query("$acquire; $statement");
	like($two->query($acquire), $refused, "$label: the second client is refused");
	$one->query('SELECT zk_lock_release_all()');
	like($two->query($acquire), qr/^\d+$/, "$label: until the lock is released");
	$_->quit foreach $one, $two;
}

# psql sends statements that end with \; as one message, and one that ends with \g without a semicolon.
my $nameless = $client->('jobs_batch', q{application_name=''});
$token = $nameless->query(q{SELECT zk_lock_acquire('own')});
foreach my $statements (q{BEGIN \; SET DateStyle = 'ISO, MDY' \; SET application_name = '' \; COMMIT},
	qq{SET DateStyle = German; SET DateStyle = 'ISO, MDY' \\g\nSELECT})
{
	$nameless->query($statements);
	is($nameless->query(q{SELECT zk_lock_acquire('own')}), $token, 'a holder without a name can set the style that it began with');
}
$nameless->quit;

# PgBouncer 1.26 also resets the settings that only the previous client had. This sends what it does.
foreach my $case ([ 'search_path', '55000' ], [ 'ALL', undef ])
{
	my ($setting, $error) = @$case;
	my $server = ZkWire->new($node);
	$server->query(q{SELECT zk_lock_acquire('reset')});
	$server->query("SET DateStyle='ISO, MDY';SET application_name='next';RESET $setting;");
	is($server->query(q{SELECT zk_lock_acquire('reset')})->{error}, $error, "RESET $setting is " . ($error ? 'part of a' : 'no') . ' change of the client');
	$server->query('SELECT zk_lock_release_all()');
}

# A client that has its backend to itself can change its settings.
my %alone = (directly => ZkTest::Session->new($node), 'in session mode' => $client->('jobs_batch'));
foreach my $way (sort keys %alone)
{
	$token = $alone{$way}->query(q{SELECT zk_lock_acquire('own')});
	$alone{$way}->query($_)
	  foreach q{SET application_name = 'step'}, q{SET DateStyle = 'ISO'}, q{SET DateStyle = 'German, DMY'},
	  $way eq 'directly' ? q{SET DateStyle = 'ISO, MDY'} : (), 'RESET ALL',
	  q{BEGIN; SET DateStyle = 'ISO, MDY'; SET application_name = 'next'; COMMIT};
	is($alone{$way}->query(q{SELECT zk_lock_acquire('own'), current_setting('DateStyle'), current_setting('application_name')}),
		"$token|ISO, MDY|next", "$way: a holder that has changed its settings acquires its lock again");
	$alone{$way}->quit;
}

done_testing();
