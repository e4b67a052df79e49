# After a fault at each step, each family is whole in at least one database, and a retry finishes the move.
#
# Either coordinator will do.
# Tier: long.

use strict;
use warnings;

use Test::More;
use ZkFamilyFaults qw(check_faults);

check_faults();
done_testing();
