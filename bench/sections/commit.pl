# commit - what a lock adds to COMMIT
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use Time::HiRes qw(time);
use BenchMeasure;
use BenchPage;
use BenchRuns;
use BenchServer;

# COMMIT as psql's client sees it, of transactions that differ in one thing: whether the lock that
# they took is held still. A write of the coordinator's makes the next one of PostgreSQL's to the same
# disk faster, so all end with the same: another lock taken and given back, and a rest in which its
# deletion is done. They take turns one by one.
#
# The release wakes the worker. Where both are on one processor, the kernel lets the worker go first,
# and the answer to COMMIT waits for it. So it is measured with the worker on a processor of its own
# too, as it has one on a machine with some to spare.
sub section_commit
{
	my $server = BenchServer->new('a', coordinator => ensemble($coordinators[0], 1));
	my %first = (
		without => cycle(q{'a/lock'}),
		kept => q{SELECT zk_lock_acquire('a/lock');},
		with => q{SELECT zk_xact_lock_acquire('a/lock');});
	my $then = cycle(q{'a/other'}) . 'SELECT pg_sleep(0.005)';
	my $processors = () = BenchServer::slurp('/proc/cpuinfo') =~ /^processor\b/mg;
	my ($all, $rest) = ('0-' . ($processors - 1), '1-' . ($processors - 1));
	my %what = (read => 'a transaction that only reads', write => 'a transaction that writes');
	$server->query('CREATE TABLE written (id int)');

	foreach my $sort ($full ? qw(read write) : 'write')
	{
		my $commits = sub {
			my ($apart, $for) = @_;
			my $session = $server->session;
			my $backend = $session->query('SELECT pg_backend_pid()');
			BenchServer::command('taskset', '-a', '-p', '-c', @$_) foreach [ $apart ? 0 : $all, $backend ], [ $apart ? $rest : $all, $server->worker ];
			my @kinds = keys %first;
			my %took;
			for (my $until = time + $for; time < $until; push @kinds, shift @kinds)
			{
				foreach my $kind (@kinds)
				{
					my $write = $sort eq 'write' ? 'INSERT INTO written VALUES (1);' : '';
					my $after = $kind eq 'kept' ? q{SELECT zk_lock_release('a/lock')} : 'SELECT 1';
					my $answer = $session->query("BEGIN;\n$first{$kind}\n$then;\n$write\n\\timing on\nCOMMIT;\n\\timing off\n$after");
					my ($ms) = $answer =~ /^Time: ([\d.,]+) ms/m or die "no time in: $answer";
					push @{ $took{$kind} }, 1000 * $ms;
				}
			}
			$session->close;
			return { map { $_ => median(@{ $took{$_} }) } keys %took };
		};
		my $turns = take_turns($runs, map { my $apart = $_; ($apart => sub { return $commits->($apart, @_) }) } 0, $full && $processors > 1 ? 1 : ());
		foreach my $apart (reverse sort keys %$turns)
		{
			my $r = $turns->{$apart};
			figure("what a transaction-level lock adds to COMMIT, $what{$sort}, " . ($apart ? 'the worker on another processor' : 'wherever the kernel puts the worker'),
				us($r->{with}) . ', without ' . us($r->{without}), [ map { $_->{with} - $_->{without} } @{ $r->{all} } ], 'µs');
			figure('the same with a backend-level lock that is kept: the checks, and no release',
				us($r->{kept}) . ', without ' . us($r->{without}), [ map { $_->{kept} - $_->{without} } @{ $r->{all} } ], 'µs')
			  if $apart || $processors == 1;
		}
		my $r = $turns->{0};
		tell_users('Overhead and scaling', 'COMMIT of a transaction that writes and holds a lock', us($r->{with}), 'no lock',
			[ map { $_->{with} / $_->{without} } @{ $r->{all} } ])
		  if $sort eq 'write';
	}
	$server->stop;
	note('COMMIT does not wait for the coordinator. The row for a kept lock shows the cost of the checks alone. The rest is the '
			. 'release: a write to shared memory and a '
			. 'signal to the worker. The signal either wakes a processor, which is expensive in a virtual machine, or the kernel runs '
			. 'the worker on the backend\'s processor and delays the response. "Without" released its lock earlier. Measured on ' . $server->coordinator->product . '.');
	return;
}

1;
