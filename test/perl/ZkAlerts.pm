# ZkAlerts - run the exporter's queries and the alert rules of doc/examples.
#
# Copyright (c) 2026, zklock developers

package ZkAlerts;

use strict;
use warnings;

use Cwd qw(abs_path);
use Exporter 'import';
use IPC::Run ();
use JSON::PP qw(decode_json);
use List::Util qw(first);

use PostgreSQL::Test::Utils qw(slurp_file append_to_file);
use ZkTest;

our @EXPORT_OK = qw(program promtool wait_for_first_heartbeat firing_alerts);

my %path;

# program($name, @packages): the path of a program, or '' if there is none. If it is not installed, it comes from
# the Debian package of its name, or else from one of the others. Those packages would start services, so they
# are only unpacked.
sub program
{
	my ($name, @packages) = @_;
	$path{$name} //= first { -x } map { "$_/$name" } split /:/, $ENV{PATH};
	return $path{$name} if defined $path{$name};
	foreach my $package ($name, @packages)
	{
		my $directory = abs_path(PostgreSQL::Test::Utils::tempdir());
		system("cd '$directory' && apt-get -q download $package && dpkg-deb -x ${package}_*.deb .");
		return $path{$name} = "$directory/usr/bin/$name" if -x "$directory/usr/bin/$name";
	}
	return $path{$name} = '';
}

# promtool has its own package in Debian 13, and is part of Prometheus's in Debian 12.
sub promtool { return program('promtool', 'prometheus'); }

# Returns the series that a file of queries yields for a member of pg_monitor, as lines of a rule test.
sub series_of
{
	my ($node, $example) = @_;
	my @queries = slurp_file("doc/examples/$example.yml")
	  =~ /^(\w+):\n  query: \|\n((?:    .*\n)+)  metrics:\n((?:    - .*\n)+)/mg;
	my @series;
	while (my ($prefix, $query, $metrics) = splice @queries, 0, 3)
	{
		my %usage = $metrics =~ /^    - (\w+): \{usage: (\w+)/mg;
		my @labels = grep { $usage{$_} eq 'LABEL' } sort keys %usage;
		foreach my $row (map { decode_json($_) } split /\n/, sql($node, "SET ROLE pg_monitor; SELECT row_to_json(q) FROM ($query) q"))
		{
			my $labels = join ',', map { qq{$_="$row->{$_}"} } @labels;
			push @series, map { "      - {series: '${prefix}_$_\{$labels}', values: '$row->{$_}x40'}\n" }
			  grep { $usage{$_} ne 'LABEL' && defined $row->{$_} } sort keys %usage;
		}
	}
	return @series;
}

# The exporter leaves out the jobs until the session's first heartbeat.
sub wait_for_first_heartbeat
{
	my ($node) = @_;
	$node->poll_query_until('postgres', 'SELECT last_heartbeat IS NOT NULL FROM zk_session') or die 'no heartbeat';
	return;
}

# Returns the alerts that fire if the metrics of a server stay as they are for more than six hours. The
# result maps the name of a job, or '' for the server, to its alerts. Further arguments name the files of queries.
sub firing_alerts
{
	my ($node, @examples) = @_;

	wait_for_first_heartbeat($node);
	my @series = map { series_of($node, $_) } @examples ? @examples : 'postgres_exporter';
	my $file = PostgreSQL::Test::Utils::tempdir() . '/rules_test.yml';
	append_to_file($file, join '', 'rule_files: [' . abs_path('doc/examples/prometheus-rules.yml') . "]\n",
		"evaluation_interval: 10m\ntests:\n  - interval: 10m\n    input_series:\n", @series,
		"    promql_expr_test:\n      - {expr: 'ALERTS{alertstate=\"firing\"}', eval_time: 390m, exp_samples: []}\n");

	# The test expects no alert, so promtool lists those that it has found.
	IPC::Run::run([ promtool(), qw(test rules), $file ], '>&', \my $output);
	die "promtool has failed: $output\n" unless $output =~ /SUCCESS|\bgot:/;
	my %alerts;
	foreach my $labels (sort $output =~ s/\\"/"/gr =~ /\{([^{}]*alertname=[^{}]*)\}/g)
	{
		my %label = $labels =~ /(\w+)="([^"]*)"/g;
		$alerts{ $label{name} // '' } = join ' ', $alerts{ $label{name} // '' } // (), $label{alertname};
	}
	return \%alerts;
}

1;
