# test/demo --plain-target bills the night once, in a ledger without the extension.
#
# Tier: long.
#
# Either coordinator will do.

use strict;
use warnings;

use IPC::Run ();
use Test::More;

# The demo builds and starts everything itself, from the installed PostgreSQL.
local $ENV{PG_CONFIG} = $ENV{PGCONFIG};
delete local @ENV{qw(ZKLOCK_INSIDE ZKLOCK_WORK ZKLOCK_ELAPSED)};
my @demo = ('test/demo', '--plain-target', '--coordinator', $ENV{ZKLOCK_COORDINATOR} || 'zookeeper');
ok(IPC::Run::run(\@demo, '<', \undef, '>&', \my $output), 'the demo succeeds');
like($output, qr/^owner\@ledger=> \\i sql\/zklock-target\.sql$/m, 'an ordinary role runs the file');
unlike($output, qr/\@ledger=> CREATE EXTENSION/, 'instead of creating the extension');
like($output, qr/^ A is cut off .*\n A is aborted .*\n B has the lock /m, 'a holder that is cut off is aborted before the lock moves');
like($output, qr/all \d+ checks passed/, 'and the job behaves as described');
done_testing();
