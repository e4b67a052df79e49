# instructions - the instructions that the library adds to statements that use no lock
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use POSIX ();
use BenchInstructions qw(count_instructions statement_names STATEMENTS);
use BenchMeasure;
use BenchPage;
use BenchServer;

sub section_instructions
{
	my $heading = 'Statements that use no lock';
	progress('counting');
	my ($without, $with) = map { count_instructions(undef, $_) } 0, 1;
	my @rows;
	foreach my $name (statement_names())
	{
		my $added = $with->{$name} - $without->{$name};
		push @rows, sprintf '| %s | %s | %s | %.1f %% |', $name, number($without->{$name}), number($added), 100 * $added / $without->{$name};
	}
	users_table($heading, '| | instructions without the library | added by the library | share |', @rows);
	my ($postgres) = BenchServer::output('postgres', '--version') =~ /\) (\S+)/;
	my ($compiler) = BenchServer::output('gcc', '-dumpfullversion');
	explain($heading,
		'Counted with `valgrind --tool=callgrind` in single-user mode, with and without zklock in '
		  . '`shared_preload_libraries`. Each figure is the mean of ' . number(STATEMENTS) . ' statements, each in its own transaction, '
		  . "on PostgreSQL $postgres with gcc $compiler on " . (POSIX::uname())[4] . '. The periodic flush of statistics is left out, '
		  . 'and so are `malloc` and `free`, whose work depends on the layout of the heap.');
	return;
}

1;
