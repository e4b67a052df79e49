# ZkBackendRun - one program on a server, compared with ZkBackendModel after each step.
#
#	my $run = ZkBackendRun->new(node => $node, other => $wire, probe => $wire, suffix => '', steps => \@steps);
#	$run->advance;
#	$run->finish;
#	print $run->failure;
#
# The program gets a new connection. After each step, the run compares the results, warnings, errors and
# transaction status. A third connection, the probe, tries to get the locks that the step can have changed.
# At the end, the run compares the rows and marks, and checks ZkBackendInvariant.
#
# Copyright (c) 2026, zklock developers

package ZkBackendRun;

use strict;
use warnings;

use Carp;
use List::Util qw(all any pairs uniq);

use ZkBackendInvariant;
use ZkBackendModel;
use ZkBackendSql qw(LOCKS SEMAPHORE PERMITS is_other is_outage parts_of sql_of);
use ZkTest qw(poll_until);
use ZkWire;

# The probe takes what it can get of a lock or a semaphore, and gives it back.
use constant PROBES => <<'END';
CREATE FUNCTION probe_lock(name text) RETURNS text RETURN
	CASE WHEN zk_xact_lock_try_acquire(name, 'write') IS NOT NULL THEN 'write'
		WHEN zk_xact_lock_try_acquire(name, 'read') IS NOT NULL THEN 'read'
		ELSE 'none' END;
CREATE FUNCTION probe_semaphore(name text, permits int) RETURNS int LANGUAGE plpgsql AS $$
BEGIN
	FOR i IN 1 .. permits LOOP
		EXIT WHEN zk_semaphore_try_acquire(name, permits) IS NULL;
	END LOOP;
	RETURN zk_lock_release_all();
END $$
END

sub connect_to
{
	my ($node) = @_;
	return ZkWire->new($node, timeout => $PostgreSQL::Test::Utils::timeout_default);
}

# The option patience limits the seconds to wait for a release, or for the end of the connection.
sub new
{
	my ($class, %options) = @_;
	my $self = bless {
		patience => $PostgreSQL::Test::Utils::timeout_default,
		%options,
		backend => connect_to($options{node}),
		status => 'I',
		models => [ ZkBackendModel->new ],
		invariant => ZkBackendInvariant->new,
		steps => [ @{ $options{steps} } ],
		taken => [],
		failures => [],
	}, $class;
	$self->{own_names} = join ', ', map { "'$_$self->{suffix}'" } LOCKS;
	$self->ask("DELETE FROM plain WHERE name IN ($self->{own_names})");
	$self->ask("DELETE FROM zk_fence WHERE resource IN ($self->{own_names})");
	return $self;
}

# The steps that were taken, and how the last of them differs from the model, or ''.
sub taken { my ($self) = @_; return @{ $self->{taken} }; }
sub failure { my ($self) = @_; return join '', map { "$_\n" } @{ $self->{failures} }; }

# The number of the step after which the run first differed from the model, if it did.
sub failed_step { my ($self) = @_; return $self->{failed_step}; }

# Has a row committed against the invariant?
sub harmful { my ($self) = @_; return $self->{harmful}; }

sub model { my ($self) = @_; return $self->{models}[0]; }

# Return a copy without the connections, for another process.
sub summary { my ($self) = @_; return bless { %$self{qw(taken failures failed_step harmful)} }, ref $self; }

# Did a request end because the coordinator answered too slowly? The run then proves nothing.
sub disturbed { my ($self) = @_; return $self->{disturbed}; }

sub differs
{
	my ($self, $what, $expected, $found) = @_;
	my $step = $self->{taken}[-1];
	$self->{failed_step} //= $step->{number};
	my $place = is_outage($step) ? "the step $step->{kind}" : sql_of($step, '') =~ s/\n.*/ .../sr;
	push @{ $self->{failures} }, "after $place, $what: the model has [$expected], the server has [$found]";
	return;
}

# Run a query of the probe's connection, and return its rows. Only a slow coordinator may fail it.
sub ask
{
	my ($self, $query) = @_;
	my $answer = $self->{probe}->query($query);
	croak "the probe's connection has ended: $query" if $answer->{ended};
	return @{ $answer->{lines} } unless $answer->{error};
	croak "$query: $answer->{message}" if $answer->{error} !~ /^ZK00[13]$/;
	$self->{disturbed} = 1;
	$self->{probe}->query('SELECT zk_lock_release_all()');
	return;
}

# Return the server's answer to a step as events of ZkBackendModel.
sub events_of
{
	my ($self, $step, $answer) = @_;
	my @codes = @{ $answer->{notices} };
	my @events;
	foreach my $notice (pairs(($answer->{reports}{N} // '') =~ /^(NOTICE|WARNING):  (.*)/mg))
	{
		my ($severity, $text, $code) = (@$notice, shift @codes);
		push @events, $severity eq 'WARNING' ? "WARNING $code" : $text =~ /^\d+: / ? $text : ();
	}
	push @events, map { "$step->{number}: $_" } @{ $answer->{lines} };
	if ($answer->{error})
	{
		my ($name) = $answer->{message} =~ /"(\w)$self->{suffix}(?:\/leases)?"/;
		my $named = $answer->{error} eq 'ZK001' && !$answer->{ended} ? ' ' . ($name eq 's' ? SEMAPHORE : $name) : '';
		push @events, ($answer->{ended} ? 'FATAL' : 'ERROR') . " $answer->{error}$named";
	}
	elsif ($answer->{ended}) { push @events, 'FATAL without a message'; }
	elsif (!@{ $answer->{lines} } && $step->{kind} ne 'block') { push @events, "$step->{number}: "; }

	$self->{disturbed} = 1 if any { /ZK003/ } @events;
	return map { s/<NULL>|[{}]//gr =~ s/: true$/: t/r =~ s/: false$/: f/r } @events;
}

# Is this the token for which the model has a rank? The tokens of a lock must grow with their ranks.
# A permit's number is no token.
sub is_token
{
	my ($self, $name, $rank, $token) = @_;
	my $tokens = $self->{tokens}{$name} //= {};
	return 0 if $token !~ /^\d+$/;
	return 1 if $name eq SEMAPHORE;
	$tokens->{$rank} //= $token;
	return all { ($_ <=> $rank) == ($tokens->{$_} <=> $token) } keys %$tokens;
}

# Are these the events that the model expects?
sub matches
{
	my ($self, $expected, $found) = @_;
	my @expected = split /[ ,]/, join(' | ', @$expected), -1;
	my @found = split /[ ,]/, join(' | ', @$found), -1;
	return @expected == @found && all {
		my @token = $expected[$_] =~ /^(.*)#(\d+)$/;
		@token ? $self->is_token(@token, $found[$_]) : $expected[$_] eq $found[$_];
	} 0 .. $#expected;
}

sub compare
{
	my ($self, $what, $expected, $found) = @_;
	$self->differs($what, join(' | ', @$expected), join ' | ', @$found) unless $self->matches($expected, $found);
	return;
}

# Order what a probe can get.
sub freedom { my ($available) = @_; return { none => 0, read => 1, write => 2 }->{$available} // $available; }

# Compare what the probe gets of a name with the model. A release takes a moment, so the name may be less
# free at first. It must never be more free.
sub probe
{
	my ($self, $name) = @_;
	my $own_name = "'" . ($name =~ s{/leases}{}r) . "$self->{suffix}'";
	my $query = $name eq SEMAPHORE ? "SELECT probe_semaphore($own_name, " . PERMITS . ')' : "SELECT probe_lock($own_name)";
	my $expected = $self->model->available($name);
	my $found;
	poll_until(
		sub {
			($found) = $self->ask($query);
			return $self->{disturbed} || freedom($found) >= freedom($expected);
		},
		$self->{patience});
	return if $self->{disturbed};
	$self->differs("what others can get of $name", $expected, $found) if $found ne $expected;
	$self->{available}{$name} = $found;
	return;
}

# Return the names that a step can have taken or freed: those of its own calls, and after the end of a
# transaction or savepoint all that were in use. A probe costs more than most steps.
sub names_to_probe
{
	my ($self, $step, @events) = @_;
	my @parts = parts_of($step);
	my @names = map { @{ $_->{names} // [ $_->{name} ] } } grep { $_->{kind} =~ /(?:acquire|release|break)$/ } @parts;
	my $can_free_all = any { $_->{kind} =~ /^(?:commit|rollback|release_all|release_savepoint|discard|block|heal)/ } @parts;
	if ($can_free_all || any { /^(?:ERROR|FATAL)/ } @events)
	{
		push @names, grep { $self->{available}{$_} ne ($_ eq SEMAPHORE ? PERMITS : 'write') } keys %{ $self->{available} };
	}
	return uniq sort @names;
}

# Tell the invariant what the probe has found. What the other connection has is available too.
sub count_probe
{
	my ($self) = @_;
	my %other = %{ $self->{other_modes} // {} };
	my %available = map { ($_ => ($other{$_} // 'read') ne 'read' ? 'write' : $self->{available}{$_} // 'write') } LOCKS;
	my $permits = ($self->{available}{ +SEMAPHORE } // PERMITS) + ($other{ +SEMAPHORE } ? 1 : 0);
	$self->{invariant}->count_probe(%available, SEMAPHORE, $permits >= PERMITS ? 'all' : 'some');
	return;
}

# Send a step to its connection, and return the events.
sub send_step
{
	my ($self, $step) = @_;
	return if is_outage($step);
	my $answer = $self->{ is_other($step) ? 'other' : 'backend' }->query(sql_of($step, $self->{suffix}));
	$self->{status} = $answer->{status} // 'I' unless is_other($step);
	$self->{other_modes}{ $step->{name} } = $step->{mode} if $step->{kind} =~ /^other_(?:acquire|release)$/;
	return $self->events_of($step, $answer);
}

# Return the error with which the server ends the idle connection, and connect again.
sub await_termination
{
	my ($self, $step) = @_;
	return unless $self->{backend}->has_input($self->{patience});
	my @events = $self->events_of($step, $self->{backend}->answer('Z'));
	@$self{qw(backend status)} = (connect_to($self->{node}), 'I');
	return @events;
}

# Take a step, if it applies. zklock's timer may or may not have run before it, so the run keeps each state
# of the model that explains all answers so far.
sub take
{
	my ($self, $step) = @_;
	return if $self->failure || $self->{disturbed} || !all { $_->applies($step) } @{ $self->{models} };
	push @{ $self->{taken} }, $step;

	my @found = $self->send_step($step);
	my ($named) = map { /^ERROR ZK001 (.*)/ } @found;
	my @models = map { ($_, $_->after_timer) } @{ $self->{models} };
	my @expected = map { [ $_->run($step, $named) ] } @models;
	push @found, $self->await_termination($step) if any { /^FATAL/ } @{ $expected[0] };
	$self->{invariant}->count_step($step, $self->{status}, @found);

	my @matching = grep { $self->matches($expected[$_], \@found) } 0 .. $#models;
	return $self->compare('the result', $expected[0], \@found) unless @matching;
	my %seen;
	$self->{models} = [ grep { @matching == 1 || !$seen{ $_->fingerprint }++ } @models[@matching] ];
	$self->compare('the transaction status', [ $self->model->status ], [ $self->{status} ]);
	return if $self->model->lapsed;
	$self->probe($_) foreach $self->names_to_probe($step, @found);
	$self->count_probe;
	return;
}

# Take the steps before the next one of this kind, or all that are left. The caller causes a lapse and
# ends it, so it stops the run before those steps.
sub advance
{
	my ($self, $kind) = @_;
	my $steps = $self->{steps};
	$self->take(shift @$steps) while @$steps && $steps->[0]{kind} ne ($kind // '');
	return;
}

# End the program, compare what it has committed, and leave no lock behind.
sub finish
{
	my ($self, $disturbed) = @_;
	my ($commit, $release_all) = map { { kind => $_, number => 0 } } qw(commit release_all);
	$self->{disturbed} ||= $disturbed;
	$self->take($_) foreach $commit, $release_all;

	# After a difference, the invariant can still show that it does harm.
	if ($self->{status} ne 'I')
	{
		push @{ $self->{taken} }, $commit;
		$self->send_step($commit);
	}

	my @rows = $self->ask("SELECT number FROM plain WHERE name IN ($self->{own_names}) ORDER BY 1");
	if (!$self->failure)
	{
		$self->compare('the rows', [ sort { $a <=> $b } $self->model->rows ], \@rows);
		foreach my $step (map { { kind => 'mark', name => $_ } } LOCKS)
		{
			my @mark = $self->ask(sql_of($step, $self->{suffix}));
			$self->compare("the mark of $step->{name}", [ $self->model->do_mark($step) ], \@mark);
		}
	}
	$self->{harmful} = my @violations = $self->{invariant}->violations(@rows);
	push @{ $self->{failures} }, @violations;

	$self->{backend}->close;
	$self->{other}->query('SELECT zk_lock_release_all()');
	poll_until(sub { !$self->ask("SELECT 1 FROM zk_locks WHERE name ~ '^.$self->{suffix}(/|\$)'") })
	  // croak 'a lock of the program is left';
	return;
}

1;
