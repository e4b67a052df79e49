# "Maintaining a guarded table" in doc/fencing-rules.md, for an ordinary owner of a partitioned table, with the
# extension and in a managed target.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkManual qw(named_blocks);
use ZkTarget qw(start_plain_server create_database install_target run_as);
use ZkTest;

# The test framework sets it, and a restore needs the programs' own names.
delete local $ENV{PGAPPNAME};

my %block = named_blocks('doc/fencing-keys.md', 'doc/fencing-rules.md');
$block{tr/_/-/r} = slurp_file("doc/examples/$_.sql") foreach qw(keys_in_chunks truncate_guards);
my $zk = coordinator(tick => 2000)->start;
my $node = zk_server('a', $zk, conf => "zklock.session_timeout = 40s\nzklock.new_directories_per_second = 0");
sql($node, q{CREATE ROLE owner LOGIN; SELECT zk_grant('owner', 'job'), zk_grant('owner', 'fence')});
sql($node, 'GRANT CREATE ON SCHEMA public TO owner');
my $managed = start_plain_server('managed', q{search_path = 'public, zk'});
my $in_schema = 'SET search_path = zk';
install_target($managed, create_database($managed, $_), "CREATE SCHEMA zk; $in_schema") foreach qw(old new);
my %place = (extension => [ $node, 'postgres' ], managed => [ $managed, 'old' ], new => [ $managed, 'new' ]);

sub as_owner { my ($where, $text) = @_; return run_as(@{ $place{$where} }, 'owner', $text); }
sub connect_to { my ($at) = @_; return ZkTest::Session->new($place{$at}[0], database => $place{$at}[1], user => 'owner'); }
sub with_change { my ($name, $change) = @_; return $block{$name} =~ s/item = lower\(item\)/$change/r; }

my $tables = $block{orders} =~ s/ NOT NULL, item text\)/, item text, n int, shop int) PARTITION BY HASH (tenant)/r . <<'END';
CREATE TABLE shop (id int PRIMARY KEY);
ALTER TABLE orders ADD FOREIGN KEY (shop) REFERENCES shop INITIALLY DEFERRED;
CREATE INDEX ON orders (tenant);
CREATE TABLE even PARTITION OF orders FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE odd PARTITION OF orders FOR VALUES WITH (MODULUS 2, REMAINDER 1) PARTITION BY LIST (shop);
CREATE TABLE "Other shops" PARTITION OF odd DEFAULT;
END
is(as_owner($_, $tables), '', "$_: the tables") foreach sort keys %place;

foreach my $where (qw(extension managed))
{
	my $rows = q{INSERT INTO shop VALUES (1); INSERT INTO orders SELECT nullif(generate_series(0, 19999), 0), '', 0, 1};
	is(as_owner($where, $block{'all-keys'} =~ s/^UPDATE[^;]*/$rows/mr), '', "$where: a change with deferred checks");
	my $repair = 'tenant = 20000 WHERE tenant IS NULL';
	like(as_owner($where, "UPDATE orders SET $repair"), qr/22004: .*\nHINT: .*LOCK TABLE/, "$where: a null key");
	is(as_owner($where, with_change('all-keys', $repair)), '', "$where: its repair");
	like(as_owner($where, 'DELETE FROM "Other shops"'), qr/ZK004/, "$where: the guard is enabled again");

	# A holder writes back the row that it has read before the migration began.
	foreach my $has_lock (1, 0)
	{
		my ($holder, $migration) = map { connect_to($where) } 1, 2;
		my $text = with_change('all-keys', 'n = n + 10 WHERE tenant = 1');
		my $read = 'SELECT n FROM orders WHERE tenant = 1';
		$holder->query(q{BEGIN; SELECT zk_fence_check('tenant/1', 1)});
		my $before = $holder->query($read);
		$migration->send($has_lock ? $text : $text =~ s/LOCK TABLE.*//r);
		poll_until(sub { $migration->answered || waits_behind_others($holder, $migration) }) // die 'no migration';
		$holder->query("UPDATE orders SET n = $before + 1 WHERE tenant = 1; COMMIT");
		is($migration->wait . $holder->query($read), $before + 1 + 10 * $has_lock,
			"$where: " . ($has_lock ? 'LOCK TABLE keeps both changes' : 'without it, the migration is overwritten'));
		$_->quit foreach $holder, $migration;
	}
}

# Both forms beside four writers, each of which reads a row and writes it back. Half of their work is on few keys.
is(as_owner('extension', <<'END'), '', 'the writers');
CREATE TABLE written (pid int);
CREATE TABLE running ();
CREATE PROCEDURE write() LANGUAGE plpgsql AS $$
DECLARE
	key int;
	seen int;
BEGIN
	WHILE EXISTS (TABLE running) LOOP
		key := CASE WHEN random() < 0.5 THEN 1 + random() * 19999 ELSE 1 + 2500 * floor(random() * 8) END;
		PERFORM zk_xact_lock_acquire('tenant/' || key);
		PERFORM zk_fence_check('tenant/' || key, zk_fencing_token('tenant/' || key));
		seen := (SELECT n FROM orders WHERE tenant = key);
		PERFORM pg_sleep(0.02);
		UPDATE orders SET n = seen + 1 WHERE tenant = key;
		INSERT INTO written VALUES (pg_backend_pid());
		COMMIT;
	END LOOP;
END $$;
END
foreach my $form (qw(all-keys keys-in-chunks))
{
	my ($reader, @writers) = map { connect_to('extension') } 0 .. 4;
	my $before = $reader->query('TRUNCATE written; INSERT INTO running SELECT; SELECT sum(n) FROM orders');
	$reader->query('BEGIN; SELECT count(*) FROM orders') if $form eq 'keys-in-chunks';
	$_->send('CALL write()') foreach @writers;
	answer_becomes($node, 'SELECT count(DISTINCT pid) FROM written', 4, "$form: four writers work");
	is(as_owner('extension', with_change($form, 'n = n + 1000')), '', "$form: the migration succeeds");
	sql($node, 'DELETE FROM running');
	is(join('', map { $_->wait } @writers), '', "$form: no writer fails");
	my $writes = sql($node, 'SELECT count(*) FROM written');
	is(sql($node, 'SELECT sum(n) FROM orders'), $before + 20_000 * 1000 + $writes, "$form: no update is lost");
	$_->quit foreach $reader, @writers;
}

foreach my $type ('serial', 'int GENERATED ALWAYS AS IDENTITY')
{
	sql($node, $block{accounts} =~ s/serial/$type/r . $block{'new-key'});
	sql($node, 'GRANT INSERT ON account TO owner; GRANT USAGE ON account_id_seq TO owner');
	like(as_owner('extension', 'INSERT INTO account (balance) VALUES (0)'), qr/ZK004/, "$type: a default key fails");
	is(as_owner('extension', 'SELECT open_account()'), 4, "$type: a key from nextval passes");
	sql($node, 'DROP TABLE account; DROP FUNCTION transfer, open_account');
}

# Runs shell commands as the managed target's owner, and returns their errors.
sub shell_errors
{
	my ($script) = @_;
	my $directory = PostgreSQL::Test::Utils::tempdir();
	local @ENV{qw(PGHOST PGPORT PGUSER)} = ($managed->host, $managed->port, 'owner');
	local $ENV{PATH} = join ':', (map { "$_/bin" } $ENV{ZKLOCK_TARGET_PREFIX} || ()), $ENV{PATH};
	return (PostgreSQL::Test::Utils::run_command([ 'sh', '-ec', "cd '$directory'; $script" ]))[1];
}
like(shell_errors('pg_dump --data-only --disable-triggers old | psql -1 -v ON_ERROR_STOP=1 -f - new'),
	qr/is a system trigger/, 'the owner cannot use --disable-triggers');
my $contents = 'SELECT count(*), sum(n) FROM orders; SELECT resource, token FROM zk_fence';
foreach my $option ('', '--exclude-schema=zk')
{
	is(shell_errors($block{'data-only'} =~ s/pg_dump/pg_dump $option/r), '', "the data-only restore runs $option");
	is(as_owner('new', $contents), as_owner('managed', $contents), 'the rows and the marks are there');
	like(as_owner('new', 'DELETE FROM even'), qr/ZK004/, 'and the guard is enabled');
	sql($managed, 'SET session_replication_role = replica; TRUNCATE orders, shop', 'new');
}

my ($scrape) = slurp_file('doc/examples/postgres_exporter_target.yml') =~ /query: \|\n(.*?)\n  metrics/s;
my $unguarded = slurp_file('doc/examples/unguarded.sql');
foreach my $where (qw(extension managed))
{
	as_owner($where, join '', map { "CREATE TABLE shop_$_ PARTITION OF odd FOR VALUES IN ($_);" } 2 .. 64);
	isnt(as_owner($where, $unguarded), '', "$where: 66 partitions lack a guard for TRUNCATE");
	is(as_owner($where, $block{'truncate-guards'} x 2 . $unguarded), '', "$where: the block adds all, and can repeat");
	like(as_owner($where, 'TRUNCATE "Other shops"'), qr/ZK004: .*"all-tenants"/, "$where: they refuse it");

	my $admin = sub { return run_as(@{ $place{$where} }, $where eq 'managed' ? 'owner' : undef, @_) };
	$admin->('TRUNCATE zk_fence;' . q{SELECT zk_fence_check('order/' || gen_random_uuid(), 1);} x 2000);
	my $bytes = $admin->(q{SELECT sum(pg_total_relation_size(oid)) / 2000 FROM pg_class
		WHERE relname IN ('zk_fence', 'zk_fence_writer')});
	cmp_ok($bytes, '<=', $where eq 'managed' ? 1000 : 500, "$where: the bytes of a mark");
	is($admin->($block{'tick-index'}), '', "$where: the index of the ticks");
	$admin->(q{SELECT zk_fence_once('order/job', now(), 1), zk_fence_check('other', 1); ANALYZE zk_fence});
	like($admin->("EXPLAIN $scrape; $scrape"), qr{Index Scan.*^order/job\|}ms, "$where: the exporter uses it");

	$admin->(q{UPDATE zk_fence SET advanced_at = now() - interval '8 days'; SELECT zk_fence_check('order/new', 1)});
	is($admin->($block{'purge-marks'} . 'SELECT resource FROM zk_fence ORDER BY 1'),
		"order/job\norder/new\nother", "$where: the purge keeps ticks, recent marks and other names");
}
is(as_owner('managed', $block{'purge-writers'} . 'SELECT count(*) FROM zk_fence_writer'), 3, 'the second table');
unlike(install_target($managed, 'old', $in_schema), qr/WARNING/, 'the file accepts the index');

$_->stop foreach $node, $managed;
done_testing();
