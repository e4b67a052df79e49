# tenants - many rows under each form of the guard for each tenant, beside a table without a guard
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use Time::HiRes qw(time);
use BenchMeasure;
use BenchPage;
use BenchRuns;
use BenchServer;

use constant TENANT_ROWS => 10_000;

my @examples = qw(tenant_guard tenant_guard_bulk);

# The label, the guarded table, and the table that it is compared with
my @guards = (
	[ 'a guard by a key', 'by_key', 'unguarded' ],
	[ 'a guard by a key, four partitions', 'by_key_parts', 'unguarded_parts' ],
	map { [ "$_.sql", $_, 'unguarded' ] } @examples);
my @tables = ((map { $_->[1] } @guards), qw(unguarded unguarded_parts));

# Installs one kind of target in a schema of that name. Each example guards a table that is named after it.
sub install_tenants
{
	my ($server, $form) = @_;
	my $install = $form eq 'file' ? BenchServer::slurp('sql/zklock-target.sql') : 'CREATE EXTENSION zklock;';
	$server->query("CREATE SCHEMA $form; SET search_path = $form; $install");
	$server->query('CREATE TABLE unguarded (tenant int, item text)');
	$server->query('CREATE TABLE by_key (LIKE unguarded)');
	foreach my $table (qw(unguarded_parts by_key_parts))
	{
		$server->query("CREATE TABLE $table (LIKE unguarded) PARTITION BY HASH (tenant)");
		$server->query("CREATE TABLE $table$_ PARTITION OF $table FOR VALUES WITH (MODULUS 4, REMAINDER $_)")
		  foreach 0 .. 3;
	}
	$server->query(<<"END") foreach qw(by_key by_key_parts);
CREATE TRIGGER guard AFTER INSERT OR UPDATE OR DELETE ON $_
	FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('tenant/', 'tenant', 'key')
END
	foreach my $example (@examples)
	{
		my $guard = BenchServer::slurp("doc/examples/$example.sql") =~ s/\bpublic[.]/$form./gr;
		$server->query("CREATE TABLE orders (LIKE unguarded); $guard ALTER TABLE orders RENAME TO $example");
	}
	return;
}

# Inserts the rows of ten tenants in one statement, and updates them in another. Repeats that for a quarter
# of the seconds. Returns the median microseconds of each statement for one row.
sub write_tenants
{
	my ($server, $form, $table, $for) = @_;
	my %statement = (
		INSERT => "INSERT INTO $form.$table SELECT i % 10, 'tea' FROM generate_series(1, " . TENANT_ROWS . ') i',
		UPDATE => "UPDATE $form.$table SET item = 'coffee'");
	my ($until, @all) = (time + $for / 4);
	while (!@all || time < $until)
	{
		my %us;
		$server->query("VACUUM $form.$table; BEGIN");
		$server->query("SELECT count($form.zk_fence_check('tenant/' || i, 1)) FROM generate_series(0, 9) i");
		foreach my $verb (qw(INSERT UPDATE))
		{
			my $start = time;
			$server->query($statement{$verb});
			$us{$verb} = 1e6 * (time - $start) / TENANT_ROWS;
		}
		$server->query('ROLLBACK');
		push @all, \%us;
	}
	return medians(@all);
}

sub section_tenants
{
	my $heading = 'Many rows under the guard for each tenant';
	my %column = (extension => 'the extension', file => 'a managed target');
	my $server = BenchServer->new('tenants', conf => "client_min_messages = error\njit = off\nautovacuum = off");
	install_tenants($server, $_) foreach qw(file extension);
	foreach my $form (qw(extension file))
	{
		stage('tenants', $form);
		my $writer = sub {
			my ($table) = @_;
			return sub { return write_tenants($server, $form, $table, @_) };
		};
		my $r = take_turns($runs, map { $_ => $writer->($_) } @tables);
		foreach my $guard (@guards)
		{
			my ($label, $table, $unguarded) = @$guard;
			tell_in_grid($heading, "`$_`, $label", $column{$form}, us($r->{$table}{$_}),
				[ ratios($r, $table, $unguarded, $_) ])
			  foreach qw(INSERT UPDATE);
		}
	}
	$server->stop;
	explain($heading, 'The time for each row of a statement that writes ' . number(TENANT_ROWS)
		  . ' rows of ten tenants, compared with no guard. The table has no index.');
	return;
}

1;
