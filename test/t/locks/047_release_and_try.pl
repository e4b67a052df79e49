# A lock that one backend gives back is free for the next try of another one of the same server, though its node may still
# be there, its deletion under way or just answered. Some hundred times, with several who try in the same instant:
# one gets it, never two, and never nobody.

use strict;
use warnings;

use Test::More;
use ZkTest;

use constant { ROUNDS => 150, CROWD => 5 };

my $zk = coordinator(tick => 500)->start;
my $node = zk_server('a', $zk);
my @crowd = map { ZkTest::Session->new($node) } 1 .. CROWD;

# Who has the lock now, by what all were told; $call of the one who had it, and a try of all others.
sub turn
{
	my ($lock, $mode, $holder, $call) = @_;
	$crowd[$_]->send(defined $holder && $_ == $holder ? $call : "SELECT zk_lock_try_acquire('$lock', '$mode')") foreach 0 .. $#crowd;
	my @answers = map { $_->wait // 'no answer' } @crowd;
	# "t|" is what the holder hears of his release
	my @strange = grep { !/^(?:t\|)?\d*$/ } @answers;
	die "round of $lock: @strange" if @strange;
	return grep { $answers[$_] =~ /\d$/ } 0 .. $#crowd;
}

foreach my $mode (qw(exclusive write))
{
	foreach my $when ('before', 'while')
	{
		my $lock = "handed/$when/$mode";
		my %rounds = (0 => 0, 1 => 0, more => 0);
		my $changes = 0;
		my ($holder) = turn($lock, $mode);
		foreach my $round (1 .. ROUNDS)
		{
			my @holders;
			if ($when eq 'before')
			{
				$crowd[$holder]->query("SELECT zk_lock_release('$lock')") eq 't' or die 'it was not held';
				@holders = turn($lock, $mode);
			}
			else
			{
				@holders = turn($lock, $mode, $holder, "SELECT zk_lock_release('$lock'), zk_lock_try_acquire('$lock', '$mode')");
			}
			$rounds{ @holders > 1 ? 'more' : scalar @holders }++;
			$changes++ if @holders && $holders[0] != $holder;
			last if @holders != 1;
			$holder = $holders[0];
		}
		is_deeply(\%rounds, { 0 => 0, 1 => ROUNDS, more => 0 }, "$mode, given back $when others try: one has it, each time")
		  or diag explain \%rounds;
		note "$changes times another one than before";
		$_->query('SELECT zk_lock_release_all()') foreach @crowd;
	}
}
ok(defined poll_until(sub { nodes_left($zk) == 0 }), 'no node is left');
$_->quit foreach @crowd;
$node->stop;
done_testing();
