# An etcd that is installed but cannot start fails the tests. Only a missing one skips them.
#
# Either coordinator will do.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(append_to_file run_command);
use Test::More;
use ZkProcess ();

my ($broken, $empty) = map { PostgreSQL::Test::Utils::tempdir($_) } qw(broken empty);
append_to_file("$broken/etcd", "#!/bin/sh\necho 'a library is missing' >&2\nexit 127\n");
chmod 0755, "$broken/etcd";

# The checks of the TAP files and of test/run. Each prints "passed" unless it fails.
my %checks = (
	Perl => [ $^X, '-MEtcdCluster', '-e', 'EtcdCluster::missing(); print "passed"' ],
	shell => [ '/bin/bash', '-ec', '. test/harness/lib.sh; . test/harness/tools.sh; zkl_check_etcd; echo passed' ]);
foreach my $language (sort keys %checks)
{
	foreach my $case (
		[ 'a broken etcd on the PATH', { PATH => $broken }, qr/etcd does not start: a library is missing/ ],
		[ 'a broken etcd in ZKLOCK_ETCD_BIN', { ZKLOCK_ETCD_BIN => $broken }, qr/etcd does not start/ ],
		[ 'no etcd in ZKLOCK_ETCD_BIN', { ZKLOCK_ETCD_BIN => $empty }, qr/etcd does not start/ ],
		[ 'no etcd at all', { PATH => $empty }, qr/\Apassed\z/ ])
	{
		my ($what, $environment, $result) = @$case;
		local %ENV = (%ENV, ZKLOCK_ETCD_BIN => '', %$environment);
		like(join('', run_command($checks{$language})), $result, "$language: $what");
	}
}

ok(ZkProcess::are_installed('dpkg'), 'an installed package is recognized') if -e '/var/lib/dpkg/status';
ok(!ZkProcess::are_installed(qw(dpkg zklock-nonexistent)), 'a missing package is noticed beside it');

done_testing();
