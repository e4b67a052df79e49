# ZkLostWrites - make an ensemble lose its latest acknowledged writes, as an election can on a faulty
# version of ZooKeeper.
#
#	keep_state($zk);
#	... writes ...
#	lose_writes($zk);
#
# The ensemble needs three nodes. Its sessions survive, and its new epoch keeps the transaction numbers
# rising.
#
# Copyright (c) 2026, zklock developers

package ZkLostWrites;

use strict;
use warnings;

use Exporter 'import';

our @EXPORT_OK = qw(keep_state lose_writes);

# Remembers what the running nodes have stored now.
sub keep_state
{
	my ($zk) = @_;
	$zk->freeze_all;
	$zk->save_node($_) foreach $zk->all;
	$zk->thaw_all;
	return;
}

# Kills the nodes, and starts them with the state that was kept. $meanwhile runs while they are down.
sub lose_writes
{
	my ($zk, $meanwhile) = @_;
	$zk->kill_all;
	$meanwhile->() if $meanwhile;
	$zk->restore_node($_) foreach $zk->all;
	$zk->start_all;
	return;
}

1;
