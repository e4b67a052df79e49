# ZkBackendModel - what the manual promises to one backend, as a model that predicts each step of a program.
#
#	my $model = ZkBackendModel->new;
#	my @events = $model->run($step) if $model->applies($step);
#
# The model does no I/O. It follows the manual and not the source, so a difference from the server is a
# fault in one of the three. ZkBackendSql describes the steps. An event is one of these texts:
#
#	7: t			the result of step 7; "a#6" stands for a token of the lock a, and grows with it
#	WARNING ZK001	a warning
#	ERROR ZK001		an error; FATAL, if it ends the connection
#
# For each name, the model keeps:
#
#	token	the token of the backend's latest grant
#	holds	the backend-level holds of that grant, as a count for each mode
#	kept	the same for released holds that last until the transaction ends
#	lost	whether that grant is lost, while the transaction still has it
#	old		the backend-level holds of lost grants
#	told	whether the loss, or a lapse, has been reported to the connection; "past", if that report
#			counts for the old holds, but not for the next loss
#	other	the other connection's hold, with mode and token
#	mark	the committed mark
#	outdated	the mark whose own token is stale, because a higher one has failed with 40001
#	read	the holder's first read of the guarded table, with its token and whether it has missed a commit
#
# A transaction has a stack of levels: its own, and one for each savepoint or block. A level has the
# transaction-level holds, the rows and the marks that a rollback of that level undoes. It also has:
#
#	explicit	whether it began with BEGIN
#	failed		whether an error awaits its rollback
#	written		whether it has written
#	worked		whether it has run a statement that does not pass after a loss
#	depends		whether it depends on the backend's locks
#	doomed		the locks whose loss or lapse keeps it from committing
#	lapsed		whether one of those was a lapse
#	uncovered	the names whose old holds its last statement has uncovered
#	fenced		the names for which another writer would wait for it
#	lowest		for each name, the lowest token that it has offered and that was not stale
#	repeatable	whether it is REPEATABLE READ
#	missed		from its snapshot on: the names whose token the other connection has presented, and
#				the locks under which it has done so
#	stale		the holds whose grant has found that the snapshot misses a holder
#
# The server must have zklock.idle_loss = terminate.
#
# Copyright (c) 2026, zklock developers

package ZkBackendModel;

use strict;
use warnings;

use List::Util qw(all any first min sum0 uniq);
use Storable qw(dclone freeze);

use ZkBackendSql qw(LOCKS SEMAPHORE PERMITS OLD_TOKENS is_other parts_of);

my @NAMES = (LOCKS, SEMAPHORE);

sub new
{
	my ($class) = @_;
	my %locks = map { ($_ => { grants => OLD_TOKENS, holds => {}, kept => {}, old => {} }) } @NAMES;
	return bless { locks => \%locks, rows => [], idle_loss => 'terminate' }, $class;
}

sub copy { my ($self) = @_; return dclone($self); }
sub fingerprint { my ($self) = @_; local $Storable::canonical = 1; return freeze($self); }

# ---------------------------------------------------------------------
# Questions about the state

sub levels { my ($self) = @_; return $self->{transaction} ? @{ $self->{transaction}{levels} } : (); }
sub savepoints { my ($self) = @_; return map { $_->{savepoint} // () } $self->levels; }
sub lapsed { my ($self) = @_; return $self->{lapsed}; }
sub rows { my ($self) = @_; return @{ $self->{rows} }; }
sub other_holds { my ($self, $name) = @_; return defined $self->{locks}{$name}{other}; }

# The transaction status, as the protocol has it: idle, in a transaction, or in a failed one.
sub status
{
	my ($self) = @_;
	return !$self->{transaction} ? 'I' : $self->{transaction}{failed} ? 'E' : 'T';
}

sub transaction_modes
{
	my ($self, $name) = @_;
	return map { keys %{ $_->{holds}{$name} // {} } } $self->levels;
}

# The modes that the backend has acquired and not released.
sub held_modes
{
	my ($self, $name) = @_;
	return uniq keys %{ $self->{locks}{$name}{holds} }, $self->transaction_modes($name);
}

# The modes in which the backend keeps others out, unless the lock is lost.
sub granted_modes
{
	my ($self, $name) = @_;
	return uniq $self->held_modes($name), keys %{ $self->{locks}{$name}{kept} };
}

sub has_grant { my ($self, $name) = @_; return !$self->{locks}{$name}{lost} && $self->granted_modes($name); }

# The modes of all holds, including lost ones.
sub known_modes { my ($self, $name) = @_; return uniq $self->granted_modes($name), keys %{ $self->{locks}{$name}{old} }; }

# A lock is lost while the transaction has its lost grant, or while it has an old hold that is not covered.
# Only a new backend-level hold in the same mode covers one.
sub is_lost
{
	my ($self, $name) = @_;
	my $lock = $self->{locks}{$name};
	return $lock->{lost} || any { !$lock->{holds}{$_} } keys %{ $lock->{old} };
}

sub lost_names { my ($self) = @_; return grep { $self->is_lost($_) } @NAMES; }

# A lock that is lost or has lapsed is uncertain.
sub is_uncertain
{
	my ($self, $name) = @_;
	return $self->is_lost($name) || $self->has_met_lapse && $self->has_grant($name);
}

sub uncertain_names { my ($self) = @_; return grep { $self->is_uncertain($_) } @NAMES; }

# For a transaction that depends on its locks, a lapse lasts until the transaction ends.
sub has_met_lapse { my ($self) = @_; return $self->{lapsed} || $self->{transaction} && $self->{transaction}{lapsed}; }

sub free_permits
{
	my ($self) = @_;
	my $lock = $self->{locks}{ +SEMAPHORE };
	my $own = $lock->{lost} ? 0 : sum0 values %{ $lock->{holds} }, values %{ $lock->{kept} };
	return PERMITS - $own - ($lock->{other} ? 1 : 0);
}

# What a third connection can get: "write", "read" or "none", or the number of free permits.
sub available
{
	my ($self, $name) = @_;
	return $self->free_permits if $name eq SEMAPHORE;
	my $other = $self->{locks}{$name}{other};
	my @modes = ($self->has_grant($name) ? $self->granted_modes($name) : (), $other ? $other->{mode} : ());
	return !@modes ? 'write' : (all { $_ eq 'read' } @modes) ? 'read' : 'none';
}

# Would a new request wait?
sub is_taken
{
	my ($self, $name, $mode) = @_;
	my $available = $self->available($name);
	return $available == 0 if $name eq SEMAPHORE;
	return $available eq 'none' || $available eq 'read' && $mode ne 'read';
}

# The backend needs no request for a lock that it has, or to take back a permit that is still kept.
sub needs_request
{
	my ($self, $name) = @_;
	return !$self->has_grant($name) || $name eq SEMAPHORE && !%{ $self->{locks}{$name}{kept} };
}

sub would_wait
{
	my ($self, $step) = @_;
	return any { $self->needs_request($_) && $self->is_taken($_, $step->{mode}) } @{ $step->{names} };
}

# The latest entry for a name in the marks, or in the presented tokens, of the transaction's levels.
sub innermost
{
	my ($self, $field, $name) = @_;
	return first { defined } map { $_->{$field}{$name} } reverse $self->levels;
}

sub mark { my ($self, $name) = @_; return $self->innermost('marks', $name) // $self->{locks}{$name}{mark}; }

sub is_guarded { my ($step) = @_; return ($step->{table} // 'plain') ne 'plain'; }

# Can a program take this step now? It cannot if the step would wait, or makes no sense.
sub applies
{
	my ($self, $step) = @_;
	my ($kind, $name) = @$step{qw(kind name)};
	my $transaction = $self->{transaction};

	return !$self->{lapsed} if $kind eq 'lapse';
	return $self->{lapsed} if $kind eq 'heal';
	return 0 if $self->{lapsed} && (is_other($step) || $kind eq 'acquire');

	return !$self->other_holds($name) && !$self->is_taken($name, $step->{mode}) if $kind eq 'other_acquire';
	return $self->other_holds($name) if $kind eq 'other_release';
	return !$self->other_holds($name) && $self->has_grant($name) if $kind eq 'break';
	if ($kind eq 'other_check')
	{
		my $other = $self->{locks}{$name}{other};
		return 0 if $transaction && $transaction->{fenced}{$name};
		return $step->{token} ne 'own' || $other && $other->{mode} ne 'read';
	}

	# The model does not know what a token's snapshot check makes of REPEATABLE READ.
	return 0 if $transaction && $transaction->{repeatable} && ($kind =~ /^(?:check|mark|block)$/ || is_guarded($step));

	return !$transaction if $kind =~ /^(?:begin|idle_loss)$/;
	return $transaction if $kind =~ /^(?:commit|rollback|savepoint)$/;
	return any { $_ eq $step->{savepoint} } $self->savepoints if $kind =~ /^(?:release_savepoint|rollback_to)$/;
	return !($step->{how} =~ /^(?:wait|procedure)$/ && $self->would_wait($step)) if $kind eq 'acquire';
	return !($self->{lapsed} && any { $_->{kind} =~ /^(?:acquire|check)$/ } parts_of($step));
}

# ---------------------------------------------------------------------
# Events and errors

sub report { my ($self, $event) = @_; push @{ $self->{events} }, $event; return; }
sub fail { my ($code) = @_; die { code => $code }; }

# Run code, and return the SQLSTATE with which it fails, if any.
sub error_of
{
	my ($code) = @_;
	return if eval { $code->(); 1 };
	die $@ unless ref $@;
	return $@->{code};
}

# Fail with ZK001 for one of these names. The manual does not say which, so the model takes the one
# that the server has named, if that is among them. No savepoint saves the transaction.
sub fail_lost
{
	my ($self, @names) = @_;
	my $name = (first { $_ eq $self->{named} } @names) // $names[0];
	$self->{blamed} = $name;
	$self->{locks}{$name}{told} = 1 if $self->is_uncertain($name);
	$self->{transaction}{doomed} //= [$name];
	return fail('ZK001');
}

# ---------------------------------------------------------------------
# Losses

# The uncertain locks on which the transaction depends. It does not depend on old holds that its own
# release has uncovered, until its next query or lock call.
sub broken_dependencies
{
	my ($self) = @_;
	my $transaction = $self->{transaction};
	return unless $transaction && $transaction->{depends};
	return grep { !$transaction->{uncovered}{$_} || $self->{lapsed} && $self->has_grant($_) } $self->uncertain_names;
}

# Once zklock has noticed such a lock, the transaction cannot commit.
sub notice_losses
{
	my ($self) = @_;
	my @names = $self->broken_dependencies or return;
	$self->{transaction}{doomed} //= \@names;
	$self->{transaction}{lapsed} ||= $self->{lapsed};
	return;
}

# zklock's timer can notice a loss at any time. Return the state after that, if it is another one.
sub after_timer
{
	my ($self) = @_;
	return if !$self->broken_dependencies || $self->{transaction}{doomed};
	my $copy = $self->copy;
	$copy->notice_losses;
	return $copy;
}

sub fail_if_doomed
{
	my ($self) = @_;
	my $doomed = $self->{transaction}{doomed};
	$self->fail_lost(@$doomed, $self->uncertain_names) if $doomed;
	return;
}

# The backend uses its locks again, so the report of a lapse that is over no longer counts.
sub forget_past_reports
{
	my ($self) = @_;
	$self->{locks}{$_}{told} = 0 foreach grep { !$self->is_uncertain($_) } @NAMES;
	return;
}

# Any lock call, even a release, notices that a lapse is over. The next loss then needs its own report.
sub notice_end_of_lapse
{
	my ($self) = @_;
	$self->{locks}{$_}{told} &&= 'past' foreach grep { !$self->is_uncertain($_) } @NAMES;
	return;
}

# A statement that does not pass after a loss needs all locks to be certain.
sub start_query
{
	my ($self) = @_;
	@{ $self->{transaction} }{qw(depends worked)} = (1, 1);
	$self->notice_losses;
	$self->fail_if_doomed;
	$self->forget_past_reports;
	return;
}

# Add the counts of one set of holds to another, and empty the first.
sub move_holds
{
	my ($from, $to) = @_;
	$to->{$_} += delete $from->{$_} foreach keys %$from;
	return;
}

sub lose
{
	my ($self, $name) = @_;
	my $lock = $self->{locks}{$name};
	move_holds($lock->{holds}, $lock->{old});
	$lock->{lost} = 1;
	$lock->{told} = 0 if ($lock->{told} // '') eq 'past';
	delete $self->{transaction}{uncovered}{$name} if $self->{transaction};
	$self->forget_ended_grants;
	return;
}

# When nothing is left of a grant, neither is its loss.
sub forget_ended_grants
{
	my ($self) = @_;
	foreach my $name (grep { !$self->granted_modes($_) } @NAMES)
	{
		my $lock = $self->{locks}{$name};
		$lock->{lost} = 0;
		$lock->{told} = 0 unless %{ $lock->{old} };
	}
	return;
}

# With "terminate", a loss or a lapse ends a connection that is idle in a transaction that has written. That also
# happens after the release of the lost lock, if the transaction has noticed the loss and keeps a lock.
sub terminate_if_in_the_way
{
	my ($self) = @_;
	my $transaction = $self->{transaction};
	return unless $self->{idle_loss} eq 'terminate' && $transaction && $transaction->{written};
	return unless $self->broken_dependencies || $transaction->{doomed} && any { $self->has_grant($_) } @NAMES;
	$self->report('FATAL ZK001');
	@$_{qw(holds old)} = ({}, {}) foreach values %{ $self->{locks} };
	$self->end_transaction;
	return;
}

# ---------------------------------------------------------------------
# Lock calls. Each returns its result.

sub token_text { my ($name, $token) = @_; return $token > OLD_TOKENS ? "$name#$token" : $token; }

# After a loss, the only request that passes is a backend-level one for all lost locks, in a transaction
# that does not depend on them. It must keep the mode of each lock whose loss is not reported.
sub check_request_after_loss
{
	my ($self, $step) = @_;
	$self->fail_if_doomed;
	my @lost = $self->lost_names or return;

	my %requested = map { ($_ => 1) } $step->{level} eq 'backend' ? @{ $step->{names} } : ();
	my @left_out = grep { !$requested{$_} } @lost;
	$self->fail_lost(@lost) if @left_out;

	my @unreported = grep { !$self->any_reported($_) } @lost;
	my @changed = grep { join(' ', keys %{ $self->{locks}{$_}{old} }) ne $step->{mode} } @unreported;
	$self->fail_lost(@changed) if @changed;
	return;
}

sub any_reported { my ($self, @names) = @_; return any { $self->{locks}{$_}{told} } @names; }

# A holder can repeat its mode, and a writer can become a reader.
sub check_mode
{
	my ($self, $name, $mode) = @_;
	return unless $self->has_grant($name);
	fail('55000') unless any { $_ eq $mode || $_ eq 'write' && $mode eq 'read' } $self->granted_modes($name);
	return;
}

# A grant compares the transaction's snapshot with the commits of holders that conflict with it.
sub check_snapshot
{
	my ($self, $name, $mode) = @_;
	my $missed = $self->{transaction}{missed} or return;
	$self->{transaction}{stale}{$name}{$mode} =
	  $mode ne 'permit' && any { $_ ne 'read' || $mode ne 'read' } keys %{ $missed->{holds}{$name} // {} };
	return;
}

sub do_acquire
{
	my ($self, $step) = @_;
	my ($names, $mode) = @$step{qw(names mode)};
	my $transaction = $self->{transaction};
	fail('25001') if $step->{how} eq 'procedure' && $transaction->{explicit};
	$self->check_request_after_loss($step);
	$self->forget_past_reports;
	$self->check_mode($_, $mode) foreach @$names;
	if ($self->would_wait($step))
	{
		return '' if $step->{how} eq 'try';

		# A backend that has all permits would wait for itself.
		fail($mode eq 'permit' && !$self->other_holds(SEMAPHORE) ? '55000' : '55P03');
	}

	# The call ends losses that were reported. It only covers others.
	my @lost = $self->lost_names;
	$self->{locks}{$_}{old} = {} foreach $self->any_reported(@lost) ? @lost : ();

	foreach my $name (@$names)
	{
		my $lock = $self->{locks}{$name};
		my $is_new_mode = !any { $_ eq $mode } $self->granted_modes($name);
		$transaction->{depends} = 1 if $self->needs_request($name) || $is_new_mode || $step->{level} eq 'transaction';
		$self->check_snapshot($name, $mode) if $self->needs_request($name) || $is_new_mode;
		$lock->{token} = ++$lock->{grants} if $self->needs_request($name);
		remove_hold($lock->{kept}, $mode) if $lock->{kept}{permit};
		$lock->{told} = 0;
		delete $transaction->{uncovered}{$name};
		my $holds = $step->{level} eq 'backend' ? $lock->{holds} : ($transaction->{levels}[-1]{holds}{$name} //= {});
		$holds->{$mode}++;
	}
	return join ',', map { token_text($_, $self->{locks}{$_}{token}) } @$names;
}

sub remove_hold
{
	my ($holds, $mode) = @_;
	delete $holds->{$mode} unless --$holds->{$mode};
	return;
}

# Release one hold of the latest grant. After a write, the lock stays until the transaction ends.
sub release_hold
{
	my ($self, $name, $mode) = @_;
	my ($lock, $transaction) = ($self->{locks}{$name}, $self->{transaction});
	remove_hold($lock->{holds}, $mode);
	$lock->{kept}{$mode}++ if $transaction->{written} || $self->{writing};
	$transaction->{uncovered}{$name} = 1 if $self->is_lost($name);
	return;
}

# Release one old hold. After a report, a lock loses all of its old holds in that mode.
sub release_old_hold
{
	my ($self, $name, $mode) = @_;
	my $lock = $self->{locks}{$name};
	$lock->{old}{$mode} = 1 if $lock->{told} && $name ne SEMAPHORE;
	remove_hold($lock->{old}, $mode);
	return;
}

# A new hold goes first. A permit does so only if it covers the old ones. Of two lost modes, "write" goes first.
sub do_release
{
	my ($self, $step) = @_;
	my $name = $step->{name};
	my $lock = $self->{locks}{$name};
	my @new = grep { $_ eq ($step->{mode} // $_) } keys %{ $lock->{holds} };
	my @old = grep { $_ eq ($step->{mode} // $_) } reverse sort keys %{ $lock->{old} };
	fail('55000') if @new > 1;

	my $warning;
	if (@old && (!@new || $name eq SEMAPHORE && $self->is_lost($name)))
	{
		$warning = 'ZK001';
		$self->release_old_hold($name, $old[0]);
	}
	elsif (@new)
	{
		$warning = 'ZK001' if $self->has_met_lapse;
		$self->release_hold($name, $new[0]);
	}
	else { $warning = '55000'; }

	$self->forget_ended_grants;
	$self->report("WARNING $warning") if $warning;
	return $warning ? 'f' : 't';
}

# Release all backend-level holds, and return their number.
sub release_everything
{
	my ($self) = @_;
	my $count = 0;
	foreach my $name (@NAMES)
	{
		my $lock = $self->{locks}{$name};
		$count += sum0 values %{ $lock->{holds} }, values %{ $lock->{old} };
		$lock->{old} = {};
		$self->release_hold($name, $_) foreach map { ($_) x $lock->{holds}{$_} } keys %{ $lock->{holds} };
	}
	$self->forget_ended_grants;
	return $count;
}

sub do_release_all
{
	my ($self) = @_;
	$self->report('WARNING ZK001') if $self->has_met_lapse && any { %{ $_->{holds} } } values %{ $self->{locks} };
	return $self->release_everything;
}

# zk_fencing_token reports the loss of any lock, but only the lapse of its own.
sub own_token
{
	my ($self, $name) = @_;
	my $lock = $self->{locks}{$name};
	my @lost = $self->lost_names;
	$self->fail_if_doomed;
	$self->fail_lost(@lost) if @lost;
	$self->forget_past_reports;
	fail('55000') unless $self->held_modes($name);
	$self->fail_lost($self->uncertain_names) if $self->{lapsed};
	return $lock->{token};
}

sub do_token { my ($self, $step) = @_; return token_text($step->{name}, $self->own_token($step->{name})); }

sub do_is_held
{
	my ($self, $step) = @_;
	my $name = $step->{name};
	$self->{locks}{$name}{told} = $self->is_uncertain($name) ? 1 : 0;
	return 'f' if !$self->held_modes($name) || $self->is_uncertain($name);
	$self->forget_past_reports;
	return 't';
}

# ---------------------------------------------------------------------
# Queries, writes and tokens. Each returns its result.

sub do_query { return 1; }
sub do_raise { my ($self) = @_; return fail($self->{in_block} ? 'P0001' : '22012'); }

sub do_mark
{
	my ($self, $step) = @_;
	my $mark = $self->mark($step->{name});
	return defined $mark ? token_text($step->{name}, $mark) : '';
}

sub only_reads { my ($self, $name) = @_; return join(' ', $self->held_modes($name)) eq 'read'; }

# The token of the lock, if reads of its guarded table count.
sub watched_token
{
	my ($self, $name) = @_;
	my @modes = $self->held_modes($name);
	return (any { $_ ne 'read' } @modes ? @modes : $self->granted_modes($name)) ? $self->{locks}{$name}{token} : 0;
}

sub do_read
{
	my ($self, $step) = @_;
	my ($name, $transaction) = ($step->{name}, $self->{transaction});
	foreach my $held (LOCKS)
	{
		next unless any { $transaction->{stale}{$held}{$_} } $self->granted_modes($held);
		$transaction->{written} = 1;
		fail('40001');
	}
	my $token = $self->watched_token($name);
	return 0 if !$token || ($self->innermost('passed', $name) // 0) == $token;
	return 0 if $self->{locks}{$name}{read} && $self->{locks}{$name}{read}{token} == $token;
	$self->{locks}{$name}{read} = { token => $token, missed => $transaction->{missed} && $transaction->{missed}{tokens}{$name} };
	return 0;
}

sub is_stale
{
	my ($self, $name, $token, $mark) = @_;
	return $token < $mark || $token == $mark && $mark == ($self->{locks}{$name}{outdated} // 0);
}

# A token passes if it is at least the mark, and then becomes the mark. A stale one writes nothing.
# The holder's own token fails once if its first read has missed the commit of a lower one.
sub present
{
	my ($self, $name, $token) = @_;
	my ($lock, $transaction) = ($self->{locks}{$name}, $self->{transaction});
	return if ($self->innermost('marks', $name) // 0) == $token;
	my ($mark, $own) = ($self->mark($name) // 0, $self->watched_token($name));
	my $read = $own && delete $lock->{read};
	$transaction->{fenced}{$name} = 1;
	fail('ZK002') if $self->is_stale($name, $token, $mark);
	$transaction->{lowest}{$name} = min($token, $transaction->{lowest}{$name} // $token);
	if ($read && $read->{missed} && $read->{token} == $own && $token == $own && $token > $mark)
	{
		$lock->{outdated} = $mark if $transaction->{lowest}{$name} > $mark;
		fail('40001');
	}
	$transaction->{written} = 1;
	$transaction->{levels}[-1]{marks}{$name} = $token;
	$transaction->{levels}[-1]{passed}{$name} = $own if $own;
	return;
}

sub do_check
{
	my ($self, $step) = @_;
	my ($name, $token) = @$step{qw(name token)};
	if ($token eq 'own')
	{
		$token = $self->own_token($name);
		fail('22023') if $self->only_reads($name);
	}
	$self->present($name, $token);
	($self->levels)[-1]{presented}{$name} = $token;
	return '';
}

# A guard takes the token of the backend's lock, or else the one that the transaction has presented.
sub pass_guard
{
	my ($self, $name) = @_;
	fail('ZK004') if $self->only_reads($name);
	my $token = $self->held_modes($name) ? $self->{locks}{$name}{token} : $self->innermost('presented', $name);
	$self->present($name, $token // fail('ZK004'));
	return;
}

# The guard runs first, and then VALUES, the write and RETURNING. A child's guard runs last if it has no token yet.
sub do_write
{
	my ($self, $step) = @_;
	my ($name, $place) = ($step->{name}, $step->{call} ? $step->{place} : '');
	my $is_postponed =
	  ($step->{table} // '') eq 'child' && !$self->held_modes($name) && !defined $self->innermost('presented', $name);
	my $result = '';
	local $self->{writing} = 1;
	$self->pass_guard($name) if is_guarded($step) && !$is_postponed;
	$result = $self->result_of($step->{call}) if $place eq 'values';
	$self->{transaction}{written} = 1;
	push @{ ($self->levels)[-1]{rows} }, $step->{number};
	$result = $self->result_of($step->{call}) if $place eq 'returning';
	$self->pass_guard($name) if $is_postponed;
	return $result;
}

# A block catches every error but ZK001.
sub do_block
{
	my ($self, $step) = @_;
	local $self->{in_block} = 1;
	$self->push_level;
	$self->report("$step->{number}: entered");
	my $error = error_of(sub { $self->perform($_) foreach @{ $step->{body} } });
	$error ? $self->drop_level : $self->merge_level;
	fail($error) if $error && $error eq 'ZK001';
	return $error ? "caught $error" : 'left';
}

# ---------------------------------------------------------------------
# Transactions

sub push_level
{
	my ($self, $savepoint) = @_;
	my $level = { savepoint => $savepoint, holds => {}, rows => [], marks => {}, presented => {}, passed => {} };
	push @{ $self->{transaction}{levels} }, $level;
	return;
}

sub drop_level
{
	my ($self) = @_;
	pop @{ $self->{transaction}{levels} };
	$self->forget_ended_grants;
	return;
}

sub merge_level
{
	my ($self) = @_;
	my $inner = pop @{ $self->{transaction}{levels} };
	my $outer = $self->{transaction}{levels}[-1];
	move_holds($inner->{holds}{$_}, $outer->{holds}{$_} //= {}) foreach keys %{ $inner->{holds} };
	push @{ $outer->{rows} }, @{ $inner->{rows} };
	$outer->{$_} = { %{ $outer->{$_} }, %{ $inner->{$_} } } foreach qw(marks presented passed);
	return;
}

sub start_transaction
{
	my ($self, %fields) = @_;
	$self->{transaction} = { levels => [], %fields };
	$self->push_level;
	return;
}

sub end_transaction
{
	my ($self) = @_;
	delete $self->{transaction};
	$_->{kept} = {} foreach values %{ $self->{locks} };
	$self->forget_ended_grants;
	return;
}

sub commit
{
	my ($self) = @_;
	$self->notice_losses if $self->{transaction}{worked};
	$self->fail_if_doomed;
	$self->merge_level while $self->levels > 1;
	my ($level) = $self->levels;
	push @{ $self->{rows} }, @{ $level->{rows} };
	$self->{locks}{$_}{mark} = $level->{marks}{$_} foreach keys %{ $level->{marks} };
	$self->end_transaction;
	return;
}

# An error undoes the innermost savepoint at once. Without one, it undoes the transaction.
sub abort
{
	my ($self) = @_;
	my $explicit = $self->{transaction}{explicit};
	if (my $savepoint = ($self->savepoints)[-1])
	{
		$self->drop_level;
		$self->push_level($savepoint);
		$self->{transaction}{failed} = 1;
		return;
	}
	$self->end_transaction;
	$self->start_transaction(explicit => 1, failed => 1) if $explicit;
	return;
}

sub do_begin { my ($self, $step) = @_; @{ $self->{transaction} }{qw(explicit repeatable)} = (1, $step->{repeatable}); return ''; }
sub do_rollback { my ($self) = @_; $self->end_transaction; return ''; }
sub do_savepoint { my ($self, $step) = @_; $self->push_level($step->{savepoint}); return ''; }
sub do_idle_loss { my ($self, $step) = @_; $self->{idle_loss} = $step->{value}; return ''; }

# COMMIT ends the transaction, also if it fails.
sub do_commit
{
	my ($self) = @_;
	return $self->do_rollback if $self->{transaction}{failed};
	$self->merge_level while $self->levels > 1;
	$self->{transaction}{explicit} = 0;
	$self->commit;
	return '';
}

sub do_release_savepoint
{
	my ($self, $step) = @_;
	$self->merge_level until ($self->savepoints)[-1] eq $step->{savepoint};
	$self->merge_level;
	return '';
}

sub do_rollback_to
{
	my ($self, $step) = @_;
	$self->drop_level until ($self->savepoints)[-1] eq $step->{savepoint};
	$self->drop_level;
	$self->push_level($step->{savepoint});
	$self->{transaction}{failed} = 0;
	return '';
}

sub do_discard
{
	my ($self) = @_;
	fail('25001') if $self->{transaction}{explicit};
	$self->release_everything;
	$self->{idle_loss} = 'terminate';
	return '';
}

# ---------------------------------------------------------------------
# The other connection, and outages

sub do_other_acquire
{
	my ($self, $step) = @_;
	my $lock = $self->{locks}{ $step->{name} };
	$lock->{other} = { mode => $step->{mode}, token => ++$lock->{grants} };
	return token_text($step->{name}, $lock->{grants});
}

sub do_other_release { my ($self, $step) = @_; delete $self->{locks}{ $step->{name} }{other}; return 't'; }

sub do_other_check
{
	my ($self, $step) = @_;
	my $lock = $self->{locks}{ $step->{name} };
	my $token = $step->{token} eq 'own' ? $lock->{other}{token} : $step->{token};
	fail('ZK002') if $self->is_stale($step->{name}, $token, $lock->{mark} // 0);
	$lock->{mark} = $token;
	$lock->{read}{missed} = 1 if $lock->{read};
	if (my $missed = $self->{transaction} && $self->{transaction}{missed})
	{
		$missed->{tokens}{ $step->{name} } = 1;
		$missed->{holds}{$_}{ $self->{locks}{$_}{other}{mode} } = 1 foreach grep { $self->other_holds($_) } LOCKS;
	}
	return '';
}

sub do_break { my ($self, $step) = @_; $self->lose($step->{name}); return 'released'; }

# A lapse dooms a transaction that depends on a lock, even if it heals before the next statement.
sub start_lapse
{
	my ($self) = @_;
	$self->{lapsed} = 1;
	$self->notice_losses;
	return;
}

# ---------------------------------------------------------------------
# Steps

my %is_query = map { ($_ => 1) } qw(query check mark read write block);
my %is_lock_call = map { ($_ => 1) } qw(acquire release release_all token is_held);

sub result_of
{
	my ($self, $step) = @_;
	my $method = "do_$step->{kind}";
	return $self->$method($step);
}

# Run a statement of the client or of a block, and report its result. In a block, a lock call is a query too.
sub perform
{
	my ($self, $step) = @_;
	$self->{transaction}{missed} //= {} if $self->{transaction}{repeatable} && $step->{kind} !~ /savepoint|rollback|commit/;
	if ($is_query{ $step->{kind} } || $is_lock_call{ $step->{kind} })
	{
		delete $self->{transaction}{uncovered};
		$self->notice_losses;
		$self->notice_end_of_lapse;
	}
	$self->start_query if $is_query{ $step->{kind} } || $self->{in_block};
	my $result = $self->result_of($step);
	$self->report("$step->{number}: $result");
	return;
}

# Run a client's statement. Outside a transaction block, it has a transaction of its own.
sub run_statement
{
	my ($self, $step) = @_;
	if ($self->status eq 'E' && $step->{kind} !~ /^(?:commit|rollback|rollback_to)$/)
	{
		return $self->report('ERROR 25P02');
	}
	$self->start_transaction unless $self->{transaction};
	my $error = error_of(
		sub {
			$self->perform($step);
			$self->commit if $self->{transaction} && !$self->{transaction}{explicit};
		}) // return;
	$self->report("ERROR $error" . ($error eq 'ZK001' ? " $self->{blamed}" : ''));
	$self->abort;
	return;
}

# run($step, $named): take a step that applies, and return its events. $named is the lock in the
# server's ZK001, if it has raised one.
sub run
{
	my ($self, $step, $named) = @_;
	local $self->{events} = [];
	local $self->{named} = $named // '';
	if ($step->{kind} eq 'lapse') { $self->start_lapse; }
	elsif ($step->{kind} eq 'heal') { $self->{lapsed} = 0; }
	elsif (is_other($step))
	{
		my $error = error_of(sub { $self->report("$step->{number}: " . $self->result_of($step)) });
		$self->report("ERROR $error") if $error;
	}
	else { $self->run_statement($step); }
	$self->terminate_if_in_the_way;
	return @{ $self->{events} };
}

1;
