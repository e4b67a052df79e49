# tls - ZooKeeper with TLS, compared with Curator with TLS and with zklock without it
#
# Copyright (c) 2026, zklock developers

use strict;
use warnings;

use BenchMeasure;
use BenchPage;
use BenchRace;
use BenchRuns;
use BenchServer;

sub section_tls
{
	return unless grep { $_ eq 'zookeeper' } @coordinators;
	my $zk = ensemble('zookeepers', 1);
	my $secure = BenchServer->new('tls', coordinator => $zk, conf => $zk->settings);
	my $plain = BenchServer->new('plain', coordinator => $zk, conf => sprintf "zklock.hosts = '127.0.0.1:%d'", $zk->port(1, 'client'));

	foreach my $row (
		[ 'Latency: acquire and release a free lock', 1, 'median', 'Curator with TLS', sub { return curator($zk, 'own', 1, @_) } ],
		[ 'Throughput: 64 connections, separate locks', 64, 'rate', 'zklock without TLS', sub { return zklock($plain, 'own', 64, @_) } ])
	{
		my ($what, $clients, $field, $peer, $measure_peer) = @$row;
		stage('tls', "clients: $clients");
		my $r = take_turns($runs, zklock => sub { return zklock($secure, 'own', $clients, @_) }, peer => $measure_peer);
		my @ratios = ratios($r, 'zklock', 'peer', $field);
		my ($ours, $theirs) = map { figure_of($field, $r->{$_}) } qw(zklock peer);
		figure("$what, with TLS: compared with $peer", "$ours, $peer $theirs", \@ratios);
		cost("$what, ZooKeeper with TLS", $r->{zklock});
	}
	note('TLS: one node serves the ports with and without TLS. The TLS clients present a certificate.');
	$_->stop foreach $secure, $plain;
	stop_ensembles($zk);
	return;
}

1;
