# zklock-run refuses a URL that libpq would take for a name, and shows its password to nobody.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(append_to_file slurp_file);
use Test::More;
use ZkRun;
use ZkTest;

my $node = zk_server('a', coordinator(tick => 2000)->start,
	conf => "listen_addresses = '127.0.0.1'\nzklock.session_timeout = 40s");
$node->append_conf('pg_hba.conf', 'host all all 127.0.0.1/32 trust');
$node->reload;
sql($node, q{CREATE ROLE app LOGIN; SELECT zk_grant('app', 'job')});
sql($node, 'CREATE DATABASE "odd://name" TEMPLATE template0');
sql($node, q{CREATE EXTENSION zklock}, 'odd://name');
my $rest = 'app:sesame@127.0.0.1:' . $node->port . '/postgres';

sub outcome
{
	my (@options) = @_;
	my $run = ZkRun->start($node, @options, qw(-q -g 4s backup true));
	return $run->status . ' ' . $run->stderr;
}

my ($usage) = outcome('--shared') =~ /^(\d+)/;
my %refused = (
	'the scheme of a framework' => [ '-d', "postgresql+asyncpg://$rest" ],
	'such a URL with a parameter' => [ '-d', "postgis://$rest?sslmode=disable" ],
	'a URL with two schemes' => [ '-d', 'r2dbc:postgresql://127.0.0.1/postgres?password=sesame' ],
	'a scheme in capitals' => [ '-d', "POSTGRESQL://$rest" ],
	'a URL in quotes' => [ '-d', qq{"postgresql://$rest"} ],
	'a URL as the user' => [ '-U', "postgresql://$rest" ],
	'a URL as the host' => [ '--host', $node->host . "/postgresql://$rest" ],
	'a URL in PGDATABASE' => [ { env => { PGDATABASE => "postgresql://$rest" } } ]);
like(outcome(@{ $refused{$_} }), qr/\A$usage (?!.*sesame).*URL/s, "$_ is refused without its password")
  foreach sort keys %refused;
unlike(slurp_file($node->logfile), qr/sesame/, 'the default server has not seen the password');

is(outcome('-d', "$_://$rest"), '0 ', "the scheme $_ works") foreach qw(postgresql postgres);
is(outcome('-d', 'dbname=postgres password=a://b'), '0 ', 'a password can look like a URL');
is(outcome('-d', 'dbname=odd://name'), '0 ', 'and so can a database in a connection string');
is(outcome({ env => { PGDATABASE => "ecto://$rest" } }, qw(-d postgres)), '0 ', 'an unused variable does not matter');

# The command prints the command lines of its ancestors. Its own has none of the arguments of env.
my $ancestors = <<'END';
pid=$PPID
while grep -q ^zklock- /proc/$pid/comm; do
	tr '\0' ' ' < /proc/$pid/cmdline; echo
	pid=$(cut -d ' ' -f 4 /proc/$pid/stat)
done
echo "got $WORD"
END
my $script = PostgreSQL::Test::Utils::tempdir() . '/ancestors';
append_to_file($script, $ancestors);
my @command = ('backup', 'env', 'WORD=sesame', 'sh', $script);
my %hidden = (
	'a URL' => [ '-d', "postgresql://$rest", @command ],
	'a parameter of a URL' => [ '--dbname=postgresql:///postgres?password=sesame', @command ],
	'a connection string' => [ '-dsslpassword=sesame', @command ],
	'an overridden option' => [ '-d', 'password=sesame', '-d', 'postgres', @command ],
	'a string for the shell' => [ 'backup', '-c', "WORD=sesame exec sh $script" ]);
foreach my $what (sort keys %hidden)
{
	my $run = ZkRun->start($node, qw(-q -g 2s), @{ $hidden{$what} });
	is($run->status, 0, "$what is accepted") or diag $run->stderr;
	like($run->stdout, qr/\A(?:zklock-run (?!.*sesame).* backup .*\n){2}got sesame\n\z/,
		"$what: ps shows the name and no password, and the command gets its arguments");
}

$node->stop;
done_testing();
