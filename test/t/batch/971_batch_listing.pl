# A batch lists its keys whatever the source's statement_timeout, keeps them in a file that never outlasts the
# call, and finds their rows without ctids unless the table is a heap.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkBatchRig qw(start_rig stop_rig caller_session run call_of batch tables both);
use ZkTest;

start_rig();
my $plain = 'CREATE TABLE item (id int PRIMARY KEY)';

# The condition shows the limit of each statement that evaluates it. Only those of a chunk have one.
run('live', q{ALTER ROLE batch SET statement_timeout = '1 h'});
tables(archive => $plain, live => <<"END");
$plain;
INSERT INTO item VALUES (1);
CREATE TABLE line (item int REFERENCES item ON DELETE CASCADE);
CREATE FUNCTION has_right_limit() RETURNS boolean LANGUAGE plpgsql AS \$\$
BEGIN
	IF current_setting('statement_timeout') <> (CASE WHEN current_query() ~ 'DELETE' THEN '1h' ELSE '0' END) THEN
		RAISE 'wrong limit';
	END IF;
	RETURN true;
END \$\$
END
like(batch('move', where => 'has_right_limit()', more => 'dry_run => true'), qr/found 1 row/, 'a dry run has no limit');
like(batch('move', where => 'has_right_limit()'), qr/moved 1 row/, 'nor has the listing, but a chunk keeps it');

run('live', q{ALTER ROLE batch SET statement_timeout = '2 s'});
tables(live => "$plain; INSERT INTO item VALUES (1), (2)", archive => $plain);
like(batch('move', where => 'CASE id WHEN 1 THEN true ELSE pg_sleep(2.1) IS NULL END'), qr/moved 1 row/,
	'a search that takes longer than statement_timeout');
run('live', 'ALTER ROLE batch RESET statement_timeout');

# A page of 10,000 such keys has 200 kB. Five pages stay in memory, and the others need 600 kB.
my $keys = 'SELECT n + 1e18 FROM generate_series(1, 80001) n';
tables(live => "CREATE TABLE item (id bigint PRIMARY KEY); INSERT INTO item $keys");
my $purge = call_of('purge', more => q{chunk_rows => 10000, resource => 'keys'});
sub files { return run('here', 'SELECT count(*) FROM pg_ls_tmpdir()'); }
run('here', 'GRANT SET ON PARAMETER temp_file_limit TO batch');
my $caller = caller_session();
my $pid = run($caller, q{SET work_mem = '1MB'; SELECT pg_backend_pid() FROM zk_lock_acquire('keys')});

run($caller, q{SET temp_file_limit = '300kB'});
like($caller->query($purge), qr/ERROR:  53400/, 'the keys exceed temp_file_limit');
is(files(), 0, 'their file is removed at that limit');

# For the backend, a limit on the size of files acts as a full disk does.
run($caller, q{SET temp_file_limit = '700kB'});
system('prlimit', "--pid=$pid", '--fsize=300000:') == 0 or die 'prlimit has failed';
like($caller->query($purge), qr/ERROR:  53100: could not write the keys/, 'the disk is full');
system('prlimit', "--pid=$pid", '--fsize=unlimited:') == 0 or die 'prlimit has failed';
is(files(), 0, 'their file is removed after a failed write');

like($caller->query($purge), qr/purged 80001 rows/, 'the next batch of that connection reads its keys from the file');
is(run('live', 'SELECT count(*) FROM item') + files(), 0, 'and leaves neither a row nor the file');
$caller->quit;

# The condition imitates an access method that cannot read or search for a ctid.
run('live', 'CREATE ACCESS METHOD other TYPE TABLE HANDLER heap_tableam_handler');
my $table = 'CREATE TABLE item (id int PRIMARY KEY, image oid)';
foreach my $case ([ copy => '1 2 3 / 1 2' ], [ move => '3 / 1 2' ], [ purge => '3 / ' ])
{
	my ($procedure, $expected) = @$case;
	tables(archive => $table, live => "$table USING other; INSERT INTO item VALUES (1), (2), (3)");
	my $answer = batch($procedure, where => q{id < 3 AND current_query() !~ ('ct' || 'id')});
	is($answer =~ /ERROR/ ? $answer : both(), $expected, "a $procedure of a table that is no heap");
}

stop_rig();
done_testing();
