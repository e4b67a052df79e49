# The controls of the benchmarks notice a noisy machine.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;

use lib 'bench/perl';
use BenchControls qw(note_echo note_work noise);

note_echo(2000, 2080);
note_work($_) foreach 0.020, 0.024;
is_deeply([ noise() ], [], 'small differences are no noise');
note_echo(2000, 3990);
is_deeply([ noise() ], ['a relay of 2 ms has echoed in 3.99 ms'], 'a slow echo is');
note_work(0.040);
like((noise())[1], qr/between 20.0 and 40.0 ms/, 'and so is work that takes twice as long');

done_testing();
