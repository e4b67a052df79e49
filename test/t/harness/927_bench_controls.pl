# The controls of the benchmarks notice a noisy machine.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;

use lib 'bench/perl';
use BenchControls qw(note_echo note_work noise variation);

note_echo(2000, 2080);
note_work('first', 0.207, 0.211);
is_deeply([ variation() ], [], 'one measurement shows no variation');
note_work('any', $_, 1.02 * $_) foreach 0.485, 0.3;
is_deeply([ noise() ], [], 'the varying speed of a processor is no noise');
like((variation())[0], qr/factor of 2\.3/, 'but the page reports it');
note_work('tls', 0.2, 0.3);
is_deeply([ noise() ], [], 'nor is other work before one section of four');
like((variation())[1], qr/: tls$/, 'the page names that section');
note_work('batch', 0.2, 0.3);
is_deeply([ noise() ], ['other work has taken the processors in 2 of 5 checks'], 'more of it is noise');
note_echo(2000, 3990);
is((noise())[0], 'a relay of 2 ms has echoed in 3.99 ms', 'and so is a slow echo');

done_testing();
