# Each job of doc/batches.md and doc/job-commands.md leaves the right rows after each fault at each write and commit.
#
# Either coordinator will do.
# Tier: long.

use strict;
use warnings;

use Test::More;
use ZkBatches qw(set_up tear_down check_recipes);

set_up();
check_recipes();
tear_down();
done_testing();
