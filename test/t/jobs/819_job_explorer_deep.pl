# The explorer of test/unit searches one step deeper than in the gate.
#
# EXPLORER_DEPTH (default 4) is the depth. Each further step takes twenty times the time and the memory.
#
# Either coordinator will do.
# Tier: long.

use strict;
use warnings;

use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

my $explorer = PostgreSQL::Test::Utils::tempdir() . '/explorer';
system_or_bail($ENV{CC} // 'cc', qw(-std=gnu23 -D_GNU_SOURCE -O2 -Isrc -o), $explorer, glob('src/backend/job/rules/*.c'),
	qw(src/common/nodedata.c src/common/ticks.c test/unit/sim_job.c test/unit/sim_ledger.c test/unit/test_job_explorer.c));

my $depth = $ENV{EXPLORER_DEPTH} // 4;
IPC::Run::run([ $explorer, $depth ], '>', \my $output);
like($output, qr/^# depth $depth: \d+ states.*^1\.\.\d+$/ms, "the search reaches depth $depth");
unlike($output, qr/^not ok/m, 'and no sequence breaks a rule');
note $output =~ /^# (depth $depth.*)$/m;

done_testing();
