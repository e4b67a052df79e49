# A reader who has followed the example of doc/batches.md can paste that of doc/job-commands.md.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils;
use Test::More;
use ZkManual qw(named_blocks reader_session);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => "listen_addresses = '127.0.0.1'\ntimezone = UTC\nzklock.session_timeout = 40s");

# postgres_fdw accepts an ordinary role only if the other server asks for its password.
unlink $node->data_dir . '/pg_hba.conf';
$node->append_conf('pg_hba.conf', "local all all trust\nhost all all 127.0.0.1/32 scram-sha-256");
$node->reload;

my %block = named_blocks(map { "doc/$_.md" } qw(batches job-commands));
my $reader = reader_session($node, 'postgres');

sub paste
{
	my (@names) = @_;
	my $printed = join '', map { $reader->query($block{$_} =~ s/\b5440\b/$node->port/ger) } @names;
	return unlike($printed, qr/ERROR|WARNING|FATAL/, "the blocks run: @names");
}

paste(qw(databases source destination servers));
$reader->query('\connect shop');
paste(qw(item-source item-destination item-servers import));
$reader->query(slurp_file('doc/examples/day_jobs.sql'));

# Whenever the tick is, the day before it has one row.
sql($node, 'INSERT INTO item SELECT n, 1, now() - make_interval(days => n) FROM generate_series(0, 2) n', 'shop');
sql($node, q{SELECT zk_job_add_tick('send')}, 'jobs');
paste('fan-out-run');
cmp_ok(sql($node, 'SELECT count(*) FROM item', 'history'), '>=', 1, 'the job sends the rows of a day');

$reader->quit;
$node->stop;
done_testing();
