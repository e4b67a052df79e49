# last_error says why a connection has failed, in every mode. It has no part of a password, because monitors
# on all servers read it.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkJobs qw(start_ledger link_ledger);
use ZkSchedules qw(job_server schedule_hourly run_due job answer);
use ZkTest;

my $zk = coordinator(tick => 2000)->start;
my $node = job_server('a', $zk);
my $ledger = start_ledger(<<'END');
CREATE EXTENSION dblink;
CREATE VIEW relayed AS SELECT dblink_connect('password=top hidden');
END
link_ledger($node, $ledger);
my ($host, $port) = ($ledger->host, $ledger->port);
sql($node, <<"END");
CREATE EXTENSION dblink;
CREATE SERVER closed FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '$host', port '$port');
CREATE USER MAPPING FOR CURRENT_USER SERVER closed OPTIONS (user 'absent', password 'top\\'' hidden');
CREATE FOREIGN TABLE closed (resource text, token bigint, tick timestamptz, passed boolean) SERVER closed;
END

my $count = 0;

# Runs a command as a new job. Returns the caller's error, and what monitors see.
sub errors_of
{
	my ($mode, $command) = @_;
	my $name = 'job' . ++$count;
	sql($node, schedule_hourly($name, "mode => '$mode'"));
	my $call = run_due($name, $command =~ s/NAME/'$name'/r, $mode eq 'target' ? q{target => 'ledger.zk_fence_remote'} : ());
	my $error;
	poll_until(sub { ($error = answer($node, $call)) !~ /ERROR:  ZK003/ });
	return ($error, job($node, $name, 'last_error') . "\n" . sql($node, "SELECT error FROM zk_job_runs('$name')"));
}

foreach my $case (
	(map { [ $_, 'SELECT FROM closed' ] } 'retry', 'no retry', 'target'),
	[ 'retry', q{SELECT zk_fence_present('closed', NAME)} ],
	[ 'retry', q{DO $$ BEGIN PERFORM FROM closed; EXCEPTION WHEN OTHERS THEN RAISE; END $$} ],
	[ 'retry', q{DO $$ BEGIN PERFORM zk_fence_present('closed', NAME); EXCEPTION WHEN OTHERS THEN END $$} ],
	[ 'retry', q{CALL zk_batch_purge('item', 'true', source => 'closed')} ])
{
	my (undef, $shown) = errors_of(@$case);
	like($shown, qr/\A.*08001: .*role "absent" does not exist/, "the reason: @$case");
	unlike($shown, qr/hidden/, 'without the password');
}

foreach my $command (
	q{SELECT dblink_connect('password=top hidden')},
	q{SELECT dblink_exec('postgresql://user:hidden%zz@localhost', 'SELECT')},
	q{SELECT dblink_exec('postgresql://localhost:hidden/x@localhost', 'SELECT')},
	'SELECT * FROM ledger.relayed')
{
	my ($error, $shown) = errors_of('retry', $command);
	like($error, qr/DETAIL: .*hidden/, "libpq quotes a password: $command");
	like($shown, qr/\A(?!.*hidden).*08001: could not establish connection/s, 'monitors do not see the password');
}

sql($node, 'ALTER USER MAPPING FOR CURRENT_USER SERVER closed OPTIONS (DROP user)');
foreach my $string ('postgresql://user:hidden@localhost', 'password = hidden', 'UID=user;PWD=hidden')
{
	sql($node, "ALTER SERVER closed OPTIONS (ADD dbname '$string')");
	foreach my $command ('SELECT FROM closed', q{CALL zk_batch_purge('item', 'true', source => 'closed')})
	{
		my ($error, $shown) = errors_of('retry', $command);
		like($error, qr/DETAIL: .*hidden/, "a connection string as the database: $command");
		like($shown, qr/\A(?!.*hidden).*08001: /s, 'monitors do not see its password');
	}
	sql($node, 'ALTER SERVER closed OPTIONS (DROP dbname)');
}

sql($node, q{ALTER SERVER closed OPTIONS (ADD options 'work_mem=4MB')});
like((errors_of('retry', 'SELECT FROM closed'))[1], qr/\A.*08001: .*invalid command-line argument/,
	'a reason with a harmless equals sign is kept');

$_->stop foreach $node, $ledger;
done_testing();
