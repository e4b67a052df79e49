# What doc/reference.md and doc/views.md say of functions, views, settings, error codes and wait events is
# what the server's catalog and the source have, and no page names one that is not there.
#
# Either coordinator will do.

use strict;
use warnings;

use File::Basename qw(dirname);
use File::Find qw(find);
use PostgreSQL::Test::Utils;
use Sys::Hostname qw(hostname);
use Test::More;
use ZkTest;

my $root = dirname(__FILE__) . '/../../..';
my @pages = map { s{^\Q$root\E/}{}r } glob("$root/*.md $root/doc/*.md $root/doc/*/*.md $root/doc/examples/*");
my %page = map { $_ => slurp_file("$root/$_") } @pages;
my $reference = $page{'doc/reference.md'};

# The catalog needs no coordinator: nobody answers here.
my $node = PostgreSQL::Test::Cluster->new('a');
$node->init;
$node->append_conf('postgresql.conf', "shared_preload_libraries = 'zklock'\nzklock.hosts = '127.0.0.1:1'");
$node->start;
$node->safe_psql('postgres', 'CREATE EXTENSION zklock; CREATE SCHEMA doc');

# What one side has and the other has not: each line is one to be mended, and a row of a table that is
# missing is printed as it would stand there.
sub same
{
	my ($doc, $code, $what) = @_;
	my ($in_doc, $in_code) = map { my %set = map { $_ => 1 } @$_; \%set } $doc, $code;
	my @missing = grep { !$in_doc->{$_} } sort keys %$in_code;
	my @false = grep { !$in_code->{$_} } sort keys %$in_doc;
	cmp_ok(scalar @$code, '>', 0, "there are $what");
	ok(!@missing && !@false && @$doc == @$code, "$what: the docs have them all, as they are")
	  or diag join "\n", (map { "not in the docs: $_" } @missing), (map { "only in the docs: $_" } @false), @missing || @false ? () : 'one stands there twice';
	return;
}

# The cells of all rows of tables whose first column has this title
sub table_rows
{
	my ($text, $title) = @_;
	return map { [ split /(?<!\\) \| /, s/^\| | \|$//gr ] } map { /^(\| .*)$/mg }
	  $text =~ /^\| \Q$title\E \|.*\n\|[-|]+\n((?:\| .*\n)+)/mg;
}

# Functions and procedures. A signature of the docs is declared, in another schema, so that the server
# itself says what it means.
my $signatures = q{SELECT p.proname || '(' || regexp_replace(pg_get_function_arguments(p.oid), '(^|, )OUT .*', '') || ') ' ||
		CASE WHEN p.prokind = 'p' OR p.proargmodes && '{o}' THEN p.prokind::text ELSE pg_get_function_result(p.oid) END
	FROM pg_proc p WHERE };
my @declared;
my %entry_of;
while ($reference =~ /^### (zk_\w+)\n\n(.*?)\n\n(.*?)(?=^#|\z)/msg)
{
	my ($heading, $lines, $entry) = ($1, $2, $3);
	like($entry, qr/^Errors: \S/m, "$heading: the docs list its errors");
	foreach my $line (split /\n/, $lines)
	{
		my ($call, $name, $arguments, $returns) = $line =~ /^(?:- )?`(CALL )?(zk_\w+)\((.*)\)(?: \xe2\x86\x92 ((?:setof )?\w+(?:\[\])?))?`$/
		  or die "$heading: not a signature: $line";
		die "what does $name return?" unless $call xor $returns;
		my $kind = $call ? 'PROCEDURE' : 'FUNCTION';
		$returns = $call ? '' : $returns eq 'rows' ? 'RETURNS SETOF record' : $returns eq 'row' ? 'RETURNS record' : "RETURNS $returns";
		# of a set the columns are compared below
		$arguments .= ($arguments ? ', ' : '') . 'OUT a int, OUT b int' if $returns =~ /record$/;
		my (undef, undef, $error) = $node->psql('postgres',
			"SET check_function_bodies = off; CREATE $kind doc.$name($arguments) $returns LANGUAGE plpgsql AS ''");
		is($error, '', "$name: the docs have a signature") or next;
		push @declared, $name;
		$entry_of{$name} = $heading;
	}
}
my $of_zklock = q{EXISTS (SELECT FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid AND e.extname = 'zklock'
	WHERE d.objid = p.oid AND d.deptype = 'e' AND d.classid = 'pg_proc'::regclass)
	-- this one only raises an error
	AND p.proname <> 'zk_job_run'
	-- what is behind a view has its name
	AND NOT EXISTS (SELECT FROM pg_class WHERE relname = p.proname)};
my @functions = split /\n/, $node->safe_psql('postgres', "$signatures $of_zklock");
same([ split /\n/, $node->safe_psql('postgres', "$signatures pronamespace = 'doc'::regnamespace") ], \@functions, 'functions and procedures');
is(scalar(@declared), scalar(@functions), 'each has one entry');

# The table of all functions. Its level is the lowest one with which a role can call the function.
my @levels = qw(transaction job fence monitor operate);
$node->safe_psql('postgres', qq{CREATE ROLE "level $_"; SELECT zk_grant('level $_', '$_')}) foreach @levels;
my %lowest = ('' => 'superuser', "@levels" => 'any', 'transaction job' => '`transaction`', 'monitor operate' => '`monitor`');
my @required = map { my ($name, $granted) = split /\|/, $_, 2; "$name: " . ($lowest{$granted} // "`$granted`") }
  split /\n/, $node->safe_psql('postgres', qq{SELECT DISTINCT proname, array_to_string(ARRAY(SELECT level FROM unnest(string_to_array('@levels', ' ')) level
	WHERE has_function_privilege('level ' || level, p.oid, 'EXECUTE')), ' ') FROM pg_proc p WHERE $of_zklock});
my @listed;
foreach my $row (table_rows($reference, 'function'))
{
	while ($row->[0] =~ /\[(.*?)\]\(#(\w+)\)/g)
	{
		my ($names, $anchor) = ($1, $2);
		push @listed, map { ($entry_of{$_} // '') eq $anchor ? "$_: $row->[2]" : "$_ links to $anchor" } $names =~ /`(\w+)`/g;
	}
}
same(\@listed, \@required, 'rows of the table of functions');

# What passes while a lock is lost: the first section, and a few more
my ($first) = $reference =~ /^## Functions\n(.*?)^## /ms;
my ($more) = $reference =~ /\[the lock functions\]\(#functions\), (.*?)\.\sTheir\sarguments/s or die 'what passes while a lock is lost?';
my ($exempt) = slurp_file("$root/src/backend/functions.h") =~ /^#define ZKL_LOCK_FUNCTIONS\(do\) (.*?)\n\n/ms;
same([ $first =~ /^- `(?:CALL )?(zk_\w+)\(/mg, $more =~ /(zk_\w+)/g ], [ map { "zk_$_" } $exempt =~ /do\(zkl_(\w+)\)/g ],
	'functions that pass while a lock is lost');

# Columns of views and of the table, with their comments; and of functions that return rows
my @columns = split /\n/, $node->safe_psql('postgres', q{
	SELECT format('%s: | `%s` | %s | %s |', c.relname, a.attname,
		replace(format_type(a.atttypid, NULL), 'timestamp with time zone', 'timestamptz'), col_description(c.oid, a.attnum))
	FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
	WHERE c.relname ~ '^zk_' AND c.relkind IN ('r', 'v')
	UNION
	SELECT format('%s: | `%s` | %s |', p.proname, a.name,
		replace(format_type(a.type, NULL), 'timestamp with time zone', 'timestamptz'))
	FROM pg_proc p CROSS JOIN LATERAL unnest(p.proargnames, p.proallargtypes, p.proargmodes) a(name, type, mode)
	WHERE p.prokind = 'f' AND a.mode = 'o' AND } . $of_zklock);
my %commented = map { /^(\w+): (?:.*\|){4}/ ? ($1 => 1) : () } @columns;
my @written;
while ($page{'doc/views.md'} =~ /^## (zk_\w+).*?\n(.*?)(?=^## |\z)/msg)
{
	my ($name, $section) = ($1, $2);
	foreach my $row (table_rows($section, 'column'))
	{
		my ($names, $type, $description) = @$row;
		push @written, map { "$name: | $_ | $type |" . ($commented{$name} ? " $description |" : '') } split /, /, $names;
	}
}
same(\@written, \@columns, 'columns');

# Settings: default, and who can change it
my %change = (postmaster => 'restart', sighup => 'reload', superuser => 'superuser', user => 'user');
my %milliseconds = (ms => 1, s => 1000, min => 60_000);
my %default = ('none' => '', 'host name and port' => hostname() . ':' . $node->port);
my @settings = map { my ($name, $context, $boot) = split /\|/, $_, 3; "$name: $change{$context}, $boot" }
  split /\n/, $node->safe_psql('postgres', q{SELECT name, context, boot_val FROM pg_settings WHERE name ~ '^zklock\.'});
my @documented;
while ($reference =~ /^### (zklock\.\w+)\n\n(.*)/mg)
{
	my ($name, $line) = ($1, $2);
	my ($default, $changed_by) = $line =~ /^Default: `?(.*?)`?\. Changed by: (\w+)\.$/ or die "$name has no default";
	$default = $1 * $milliseconds{$2} if $default =~ /^(\d+) (ms|s|min)$/;
	$default = $default{$default} // $default;
	push @documented, "$name: $changed_by, $default";
}
same(\@documented, \@settings, 'settings');

# Error codes, with the names of their conditions, and wait events, as the source has them
my $source = '';
find({ no_chdir => 1, wanted => sub { $source .= slurp_file($_) if /\.[ch]$/ && !/\.pb-c\./ } }, "$root/src");
chomp(my $share = `pg_config --sharedir`);
my %code = map { /^(\w{5})\s+\w\s+ERRCODE_(\w+)\s+(\w+)/ ? ($2 => "$1 $3") : () } split /\n/, slurp_file("$share/errcodes.txt");
my %own;
$own{$1} = "$2 " . lc $1 while $source =~ /^#define ZKL_ERRCODE_(\w+)\s+MAKE_SQLSTATE\(([^)]*)\)/mg;
s/[', ]+(?=.* )//g foreach values %own;
my %raised = map { $_ => 1 } $source =~ /\b((?:ZKL_)?ERRCODE_(?!TO_CATEGORY)[A-Z]\w+)/g;
my @raised = map { (/^ZKL_ERRCODE_(\w+)/ ? $own{$1} : $code{s/^ERRCODE_//r}) // die "no code for $_" } sort keys %raised;
my @codes = ($reference =~ /^### (ZK\d{3} \w+)$/mg, map { "$_->[0] $_->[1]" } table_rows($reference, 'code'));
# The remaining codes are listed without their names.
my %named = map { /^(\w+)/ ? ($1 => $_) : () } @raised;
my ($others) = $reference =~ /^The other codes (.*?)^## /ms or die 'no list of the other codes';
same([ @codes, map { $named{$_} // $_ } $others =~ /\b([0-9X][0-9A-Z]{4})\b/g ], \@raised, 'error codes');
my %events = map { $_ => 1 } $source =~ /"(Zklock[A-Z]\w+)"/g;
same([ $reference =~ /\b(Zklock[A-Z]\w+)/g ], [ keys %events ], 'wait events');

# What any page names
my %known = map { $_ => 1 } 'zk_job_run', map({ /^(\w+)/ } @functions), map({ /^(\w+)/ } @columns), map({ /^([\w.]+)/ } @settings);
$known{$_} = 1 foreach slurp_file("$root/sql/zklock-target.sql") =~ /CREATE (?:TABLE|SEQUENCE|TYPE) \S*\.(zk_\w+)/g;
my %column = map { /^(\w+): \| `(\w+)`/ ? ("$1.$2" => 1) : () } @columns;
my %own_code = map { /^(\w+)/ ? ($1 => 1) : () } values %own;
my %views = map { /^(\w+)/ ? ($1 => 1) : () } @columns;
my %argument;
foreach my $function (@functions)
{
	my ($name, $arguments) = $function =~ /^(\w+)\((.*)\)/;
	$argument{$name} //= {};
	$argument{$name}{$_} = 1 foreach $arguments =~ /(?:^|, )(?:IN |INOUT )?(\w+) /g;
}
foreach my $page (@pages)
{
	my $text = $page{$page};
	my @wrong = grep { !$known{$_} } $text =~ /\b(zk_\w*[a-z])\b(?!\*)/g;
	# files are called zklock, too
	push @wrong, grep { !$known{$_} } $text =~ m{(?<![\w/-])(zklock\.(?!(?:control|credentials|sql|so|conf|crt|key)\b)[a-z]\w++)(?!\*)}g;
	push @wrong, grep { $views{ s/\..*//r } && !$column{$_} } $text =~ /\b(zk_\w+\.[a-z_]+)\b(?!\()/g;
	push @wrong, grep { !$own_code{$_} } $text =~ /\b(ZK\d{3})\b/g;
	while ($text =~ /\b(zk_\w+)\(([^()]*?)(\w+) => /g)
	{
		push @wrong, "$1($3 =>)" unless !$argument{$1} || $argument{$1}{$3};
	}
	is("@wrong", '', "$page: what it names is there");
}
$node->stop;
done_testing();
