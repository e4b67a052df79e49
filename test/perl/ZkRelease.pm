# ZkRelease - private copies of PostgreSQL, for tests that replace zklock's installed files.
#
#	my $installation = ZkRelease->new->install_current;
#	my $node = $installation->node('a');
#	$installation->create_extension($node, 'postgres', 'fef9331');
#
# Copyright (c) 2026, zklock developers

package ZkRelease;

use strict;
use warnings;

use Carp;
use File::Copy qw(copy);

use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use ZkVersions qw(catalog_version compare_versions);

# The released commits, oldest first, with their versions.
my @lines = map { [split] } split /\n/, slurp_file('test/released/commits');
our @RELEASES = map { $_->[0] } @lines;
my %version = map { ($_->[0] => $_->[1]) } @lines;

# The version that a release's library reports.
sub library_version_of { my ($release) = @_; return $version{$release}; }

# The version of its SQL objects. A patch release keeps that of its predecessor.
sub version_of { my ($release) = @_; return $version{$release} =~ s/^\d+\.\d+\K.*//r; }

# True if the release has the SQL objects of this checkout, so that there is nothing to update.
sub has_current_catalog { my ($release) = @_; return version_of($release) eq catalog_version(); }

# True if a released commit has this version or a later one.
sub is_at_least
{
	my ($release, $version) = @_;
	return compare_versions(version_of($release), $version) >= 0;
}

# The release's own install script. After 1.0, only test/long/releases provides it; the result is otherwise undef.
sub script_of
{
	my ($release) = @_;
	my $sources = ($ENV{ZKLOCK_WORK} // '') . "/other/$release";
	return { fef9331 => 'test/released/fef9331.sql', fc3ff86 => 'sql/zklock--1.0.sql' }->{$release}
	  // (-d $sources ? "$sources/sql/zklock.sql" : undef);
}

# Run a bash script with arguments. Returns its output, and dies if it fails.
sub shell
{
	my ($script, @arguments) = @_;
	open my $pipe, '-|', 'bash', '-euo', 'pipefail', '-c', "exec 2>&1\n$script", 'bash', @arguments or croak "bash: $!";
	my $output = do { local $/ = undef; <$pipe> };
	close $pipe or croak "$script failed: $output";
	chomp $output;
	return $output;
}

# A copy of the PostgreSQL that is under test, without zklock.
sub new
{
	my ($class) = @_;
	my $pg_config = shell(<<'END', PostgreSQL::Test::Utils::tempdir_short());
ZKL_ROOT=$PWD
. test/harness/lib.sh
PGCONFIG=${PGCONFIG:-$(command -v pg_config)}
zkl_stage_postgres "$1/pg"
echo "$STAGED"
END
	return bless { pg_config => $pg_config, extensions => shell('"$1" --sharedir', $pg_config) . '/extension' }, $class;
}

# Install the zklock that is under test. As a package manager does, it first removes the old files.
sub install_current
{
	my ($self) = @_;
	shell(<<'END', $self->{pg_config}, $self->{extensions});
rm -f "$("$1" --pkglibdir)"/zklock*.so "$2"/zklock*
cp "$(pg_config --pkglibdir)"/zklock*.so "$("$1" --pkglibdir)"
cp "$(pg_config --sharedir)"/extension/zklock* "$2"
END
	return $self;
}

# Build the sources in a directory, and install the result. Tests that share the directory take turns.
# Releases before 1.15 name no standard, and do not compile as C23 with PostgreSQL 15.
sub install_from
{
	my ($self, $sources) = @_;
	shell(<<'END', $self->{pg_config}, $sources);
exec 9<"$2"
flock 9
make -s -j2 -C "$2" with_llvm=no COPT=-std=gnu17 PG_CONFIG="${PGCONFIG:-pg_config}"
make -s -C "$2" with_llvm=no COPT=-std=gnu17 PG_CONFIG="$1" install
END
	return $self;
}

# The directory of this installation's programs.
sub bindir { my ($self) = @_; return $self->{pg_config} =~ s{/pg_config$}{}r; }

# A server of this installation, initialized but not started.
sub node
{
	my ($self, $name) = @_;
	my $node = PostgreSQL::Test::Cluster->new($name, install_path => $self->{pg_config} =~ s{/bin/pg_config$}{}r);
	$node->init;
	return $node;
}

# Create the catalog of a released commit, with whichever library is installed. Without the release's own
# script, PostgreSQL runs the update scripts.
sub create_extension
{
	my ($self, $node, $database, $release, $schema) = @_;
	my $version = version_of($release);
	my ($script, $installed) = (script_of($release), "$self->{extensions}/zklock--$version.sql");
	my $is_shipped = -e $installed;
	copy($installed, "$installed.shipped") or croak "cannot save the script of $version: $!" if $is_shipped;
	copy($script, $installed) or croak "cannot install $release: $!" if $script;
	$node->safe_psql($database, "CREATE EXTENSION zklock VERSION '$version' SCHEMA " . ($schema // 'public'));
	unlink $installed;
	rename "$installed.shipped", $installed or croak "cannot restore the script of $version: $!" if $is_shipped;
	# The control files up to 1.2 named the library like this.
	$node->safe_psql($database, q{UPDATE pg_proc SET probin = '$libdir/zklock' WHERE probin = 'zklock'}) if !is_at_least($release, '1.3');
	return;
}

1;
