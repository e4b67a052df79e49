# Nothing that was released disappears or moves: functions, arguments, columns and their positions,
# settings and error codes. test/released has what was released. Each place that names this release
# has the version of the Makefile.
#
# Either coordinator will do.

use strict;
use warnings;

use Digest::SHA qw(sha256_hex);
use JSON::PP qw(decode_json);
use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;
use ZkRelease;
use ZkTarget qw(released_target);
use ZkTest;
use ZkVersions qw(catalog_version release_version);

plan skip_all => 'an instrumented server is a wrapper' if instrumented();

my $installation = ZkRelease->new->install_current;
my $zk = coordinator(tick => 500)->start;
my $node = $installation->node('a');
$node->append_conf('postgresql.conf', "shared_preload_libraries = 'zklock'\nzklock.hosts = '@{[ $zk->hosts ]}'");
$node->start;
my @versions = uniq map { ZkRelease::version_of($_) } @ZkRelease::RELEASES;
sql($node, qq{CREATE DATABASE "$_"}) foreach @versions, @ZkRelease::RELEASES;
sql($node, 'CREATE EXTENSION zklock');
is(sql($node, qq{CREATE EXTENSION zklock VERSION '$_'; SELECT extversion FROM pg_extension WHERE extname = 'zklock'}, $_),
	$_, "a script that names the version $_ can create it") foreach @versions;

# The interface as a list of facts, each of which must stay true. Arguments with defaults can be appended.
sub interface_of
{
	my ($database) = @_;
	return split /\n/, sql($node, <<'END', $database);
WITH routine AS (SELECT * FROM pg_proc WHERE pronamespace = 'public'::regnamespace),
parameter AS (
	SELECT specific_name, proname, parameter_mode = 'OUT' AS is_column, parameter_name, parameter_mode, udt_name, parameter_default,
		row_number() OVER (PARTITION BY specific_name, parameter_mode = 'OUT' ORDER BY ordinal_position) AS place
	FROM information_schema.parameters JOIN routine r ON specific_name = proname || '_' || r.oid),
result AS (
	SELECT proname || '()' AS source, parameter_name::text AS name, udt_name::text AS type, place FROM parameter WHERE is_column
	UNION ALL
	SELECT table_name, column_name, udt_name, ordinal_position FROM information_schema.columns WHERE table_schema = 'public')
SELECT format('routine %s: kind %s, returns %s, set %s, strict %s, volatility %s, parallel %s, required arguments %s, overloads %s',
	proname, prokind, prorettype::regtype, proretset, proisstrict, provolatile, proparallel, pronargs - pronargdefaults,
	count(*) OVER (PARTITION BY proname))
FROM routine
UNION ALL
SELECT format('argument %s of %s: %s %s %s, default %s', place, proname, parameter_mode, parameter_name, udt_name, parameter_default)
FROM parameter WHERE NOT is_column
UNION ALL
SELECT format('column %s.%s: %s', source, name, type) FROM result
UNION ALL
SELECT format('position of %s.%s: %s', source, name, place) FROM result
UNION ALL
SELECT format('pg_monitor can execute %s', proname) FROM routine WHERE has_function_privilege('pg_monitor', oid, 'EXECUTE')
UNION ALL
SELECT format('pg_monitor can read %s', table_name) FROM information_schema.table_privileges
WHERE grantee = 'pg_monitor' AND table_schema = 'public'
END
}

my %current = map { $_ => 1 } interface_of('postgres');

# These have got a second form, which no call of the first can match. The changelog has the step for GRANT.
$current{s/overloads 2$/overloads 1/r} = 1 foreach grep { /^routine zk_job_(?:runs|reopen):/ } keys %current;
foreach my $release (@ZkRelease::RELEASES)
{
	$installation->create_extension($node, $release, $release);
	my @released = interface_of($release);
	# The two releases disagree on the order of columns, and that of the later one applies.
	@released = grep { !/^position/ } @released if $release eq 'fef9331';
	cmp_ok(scalar @released, '>', 100, "$release has a catalog");
	is(join("\n", grep { !$current{$_} } @released), '', "the SQL interface of $release is unchanged");
}

sub released
{
	my ($list) = @_;
	return grep { !/^#/ } split /\n/, slurp_file("test/released/$list");
}

my %checksum = map { reverse split } released('checksums');
my @scripts = ('sql/zklock--1.0.sql', 'test/released/fef9331.sql', map { "sql/zklock--$versions[$_ - 1]--$versions[$_].sql" } 1 .. $#versions);
is(sha256_hex(slurp_file($_)), $checksum{$_}, "$_ is as it was released") foreach @scripts;
foreach my $version (map { /--([\d.]+)\.\w+$/ } glob 'test/released/zklock-target--*')
{
	is(sha256_hex(released_target($version)), $checksum{"zklock-target--$version.sql"}, "the target file of $version is as it was released");
}

# An update before the restart fails at the first symbol that the loaded library lacks. From 1.5 on, that has a hint.
my %is_known;
foreach my $version (@versions)
{
	my ($script) = $version eq '1.0' ? 'sql/zklock--1.0.sql' : glob "sql/zklock--*--$version.sql";
	my $text = slurp_file($script);
	my ($first) = grep { !$is_known{$_}++ } $text =~ /'MODULE_PATHNAME', '(\w+)'/g;
	next if !defined $first || $version =~ /^1\.[0-4]$/;
	ok($text =~ /'\Q$first\E'[^;]*;\s*EXCEPTION WHEN undefined_function/, "$script says to restart if $first is missing");
}

# A patch release has no update script, so it must not change an SQL object.
my $catalog = catalog_version();
foreach my $name (grep({ $_ eq $catalog } @versions) ? qw(zklock zklock-target) : ())
{
	is(sha256_hex(slurp_file("sql/$name.sql")), $checksum{"$name--$catalog.sql"}, "sql/$name.sql is that of the released version $catalog");
}

foreach my $line (released('settings'))
{
	my ($name) = split /\|/, $line;
	# New values of an enum can follow the released ones.
	my ($values) = $line =~ /(\{.*\})$/;
	$values //= '{}';
	is(sql($node, <<"END"), $line, "setting $name");
SELECT name, context, CASE name WHEN 'zklock.server_name' THEN '*' ELSE boot_val END, unit, min_val, max_val,
	enumvals[1:cardinality('$values'::text[])]
FROM pg_settings WHERE name = '$name'
END
}

my $source = join '', map { slurp_file($_) } files_below('src', qr/\.c$/);
my $own_codes = slurp_file('src/common/errors.h') =~ tr/', //dr;
foreach my $line (released('errors'))
{
	my ($code, $macro) = split /\|/, $line;
	ok($source =~ /\b$macro\b/ && ($macro !~ /^ZKL_/ || $own_codes =~ /$macro\s*MAKE_SQLSTATE\($code\)/), "error code $code is in use");
}

# The places that name this release
wait_for_lease($node);
my $version = release_version();
like($version, qr/^\Q$catalog\E\.\d+$/, 'the version of the release begins with that of the SQL objects');
my $meta = decode_json(slurp_file('META.json'));
my %named = (
	'META.json' => [ $meta->{version}, $meta->{provides}{zklock}{version} ],
	'debian/changelog' => [ slurp_file('debian/changelog') =~ /\Azklock \((.*?)\)/ ],
	'rpm/zklock.spec' => [ slurp_file('rpm/zklock.spec') =~ /^Version: +(\S+)\n.*^%changelog\n[^\n]* - (\S+)-1$/ms ],
	'CHANGELOG.md' => [ slurp_file('CHANGELOG.md') =~ /^## (\S+)/m ],
	'doc/platforms.md' => [ slurp_file('doc/platforms.md') =~ /zklock-extension:(\S+)/g ],
	'doc/upgrading.md' => [ slurp_file('doc/upgrading.md') =~ /_([\d.]+)_\*\.deb/g ],
	'zklock-run --version' => [ (run_command([qw(zklock-run --version)]))[0] =~ /^zklock-run (.*)/ ],
	'zk_cluster_servers()' => [ sql($node, 'SELECT version FROM zk_cluster_servers()') ]);
$named{'pg_get_loaded_modules()'} = [ sql($node, q{SELECT version FROM pg_get_loaded_modules() WHERE module_name = 'zklock'}) ]
  if sql($node, 'SHOW server_version_num') >= 180000;
is(join(' ', uniq @{ $named{$_} }), $version, "$_ has the version of the Makefile") foreach sort keys %named;

my $finding = q{SELECT status, detail FROM zk_check() WHERE subject = 'catalog'};
my $library = "in this database, and the library has version $version.";
is(sql($node, $finding), "ok|The extension has version $catalog $library No update is needed.", 'zk_check() names both versions');
my ($older) = reverse grep { $_ ne $catalog } @versions;
is(sql($node, $finding, $older), "warning|The extension has version $older $library", 'it warns of an older catalog');

# The errors that programs handle most often have the code that they had.
# The small tokens that are presented below must have been issued.
sql($node, q{SELECT zk_lock_acquire('count/' || i) FROM generate_series(1, 10) i});
sql($node, <<'END');
CREATE TABLE ledger (entry text);
CREATE TRIGGER guard BEFORE INSERT ON ledger FOR EACH STATEMENT EXECUTE FUNCTION zk_fence_guard('ledger');
SELECT zk_fence_check('r', 2);
END
my ($holder, $session) = map { ZkTest::Session->new($node) } 1, 2;
$holder->query(q{SELECT zk_lock_acquire('taken')});
foreach my $case (
	[ '22004', q{SELECT zk_lock_acquire(NULL)} ],
	[ '22023', q{SELECT zk_lock_acquire('a//b')} ],
	[ '22023', q{SELECT zk_lock_acquire('a', 'share')} ],
	[ '55000', q{SELECT zk_fencing_token('taken')} ],
	[ '55P03', q{SELECT zk_lock_acquire('taken', timeout => '3 s')} ],
	[ 'ZK002', q{SELECT zk_fence_check('r', 1)} ],
	[ 'ZK004', q{INSERT INTO ledger VALUES ('')} ])
{
	my ($code, $statement) = @$case;
	like($session->query($statement), qr/ERROR:  $code:/, "$code: $statement");
}
lose($zk, 'taken', $node);
like($holder->query('SELECT count(*) FROM ledger'), qr/ERROR:  ZK001:/, 'ZK001: a statement under a lost lock');

# The aliases of the columns that the second release renamed.
$session->query(q{SELECT zk_lock_acquire('alias')});
is(sql($node, 'SELECT zookeeper_server = coordinator_server FROM zk_session'), 't', 'zookeeper_server is an alias');
is(sql($node, q{SELECT czxid = token, zookeeper_session = session FROM zk_lock_queue('alias')}), 't|t', 'czxid and zookeeper_session are aliases');

$_->quit foreach $holder, $session;
$node->stop;
done_testing();
