# After a sample of faults, each family is whole in at least one database, and a retry finishes the move.
# 979_family_all_steps has a fault at each step.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use ZkFamilyFaults qw(check_faults);

check_faults(3);
done_testing();
