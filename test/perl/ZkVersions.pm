# ZkVersions - compare versions of zklock.
#
# Copyright (c) 2026, zklock developers

package ZkVersions;

use strict;
use warnings;

use Exporter 'import';

our @EXPORT_OK = qw(compare_versions);

# Like <=>, for versions. As numbers and as texts, 1.10 would come before 1.9.
sub compare_versions
{
	my (@versions) = @_;
	my ($first, $second) = map { pack 'N*', split /\./ } @versions;
	return $first cmp $second;
}

1;
