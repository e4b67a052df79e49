# doc/examples/job_target.sql can be run again, after an error and after a success. An administrator
# without superuser runs it on a server that lacks the extension, as on a managed service.
#
# Either coordinator will do.

use strict;
use warnings;

use Cwd qw(abs_path);
use File::Copy qw(copy);
use PostgreSQL::Test::Utils;
use Test::More;
use ZkTest;

my $node = PostgreSQL::Test::Cluster->new('service');
$node->init;
$node->start;
sql($node, 'CREATE ROLE admin LOGIN CREATEROLE CREATEDB');

# The test's installation has the extension, so the copy of the example looks for one that is missing.
my $directory = abs_path(PostgreSQL::Test::Utils::tempdir());
my $example = slurp_file('doc/examples/job_target.sql');
$example =~ s/WHERE name = 'zklock'/WHERE name = 'missing'/ or die 'the example does not look for the extension';
append_to_file("$directory/job_target.sql", $example);

sub run_example { return ($node->psql('postgres', "\\cd $directory\n\\include job_target.sql", extra_params => [ '-U', 'admin' ]))[ 0, 2 ]; }
sub as_billing { my ($query) = @_; return ($node->psql('accounts', $query, extra_params => [ '-U', 'billing' ]))[2]; }

my ($status, $errors) = run_example();
isnt($status, 0, 'without zklock-target.sql the example fails');
like($errors, qr/zklock-target\.sql/, 'and names that file');

copy('sql/zklock-target.sql', $directory) or die "cannot copy: $!";
($status, $errors) = run_example();
is($status, 0, 'with the file, the second run succeeds') or diag $errors;
is(sql($node, q{SELECT relnamespace::regnamespace FROM pg_class WHERE relname = 'zk_fence'}, 'accounts'), 'zk', 'in a separate schema');
is(as_billing(q{BEGIN; SELECT zk_fence_check('billing/nightly', 5); INSERT INTO entry VALUES (current_date, 1); COMMIT}), '',
	'billing writes with a token');

($status, $errors) = run_example();
is($status, 0, 'a third run succeeds') or diag $errors;
is(sql($node, 'SELECT token, amount FROM zk_fence, entry', 'accounts'), '5|1', 'and keeps the mark and the rows');
like(as_billing('INSERT INTO entry VALUES (current_date, 2)'), qr/no fencing token/, 'and the guard');

sql($node, 'CREATE ROLE watcher LOGIN IN ROLE pg_monitor');
sql($node, q{SELECT zk_fence_once('billing/nightly', now(), 5)}, 'accounts');
my ($metrics) = slurp_file('doc/examples/postgres_exporter_target.yml') =~ /query: \|\n(.*?)metrics:/s;
like($node->safe_psql('accounts', $metrics, extra_params => [ '-U', 'watcher' ]), qr{^billing/nightly\|}, "pg_monitor can run the exporter's query");
$node->stop;
done_testing();
