# ZkReader - follow a page of the manual from its first block to its last, as a reader does.
#
# A block of SQL can begin with a comment that says where it runs, such as "-- Session B". A block without one
# continues where the previous one ran. ZkManual has the rules for the comparison of outputs.
#
# Copyright (c) 2026, zklock developers

package ZkReader;

use strict;
use warnings;

use Carp;
use Exporter 'import';
use Test::More ();
use ZkManual qw(blocks_of check_output reader_session);
use ZkTest;

our @EXPORT_OK = qw(read_page connect_reader disconnect_reader during_sleep);

my %session;    # by the place that a comment names; '' is the session that the page began with
my ($place, $waiting, $meanwhile);

# Opens the session in which a page begins.
sub connect_reader
{
	my ($node, $database) = @_;
	$session{''} = [ reader_session($node, $database) ];
	return;
}

# Ends all sessions. The next block opens its own again.
sub disconnect_reader
{
	$_->quit foreach map { @$_ } values %session;
	%session = ();
	return;
}

# Sets what the reader does in another terminal while the next block calls pg_sleep on this server.
sub during_sleep
{
	my ($node, $action) = @_;
	my $sleeps = q{SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'};
	$meanwhile = sub { $node->poll_query_until('postgres', $sleeps) or croak 'no sleep'; $action->() };
	return;
}

# Returns a session for each server that a place stands for.
sub open_place
{
	my ($setting) = @_;
	my @servers = @{ $setting->{servers} };
	my $database = $place =~ /the database (\w+)$/ ? $1 : $setting->{database} // 'postgres';
	return [ map { reader_session($_, $database) } $place =~ /^On each/ ? @servers : $servers[0] ];
}

sub run_sql
{
	my ($setting, $session, $text) = @_;
	if ($waiting && $waiting == $session)
	{
		Test::More::like($session->wait, qr/^ +\d+\n\(1 row\)$/m, "$place has got the lock that it waited for");
		undef $waiting;
	}
	if ($meanwhile)
	{
		$session->send($text);
		$meanwhile->();
		undef $meanwhile;
		return $session->wait // croak "no answer to: $text";
	}
	my ($lock) = $text =~ /\('(.*)'\);  -- waits$/m or return $session->query($text);
	($waiting = $session)->send($text);
	$setting->{servers}[0]->poll_query_until('postgres', "SELECT count(*) = 2 FROM zk_lock_queue('$lock')")
	  or croak 'the request does not wait';
	return '';
}

# Runs each block of a page, and compares its output, as one test for each server. $setting has:
#
#   servers   the nodes; a block runs on the first, unless its comment begins with "On each"
#   shell     a function that runs a block of shell commands, and returns what they print
#   adapt     a function that returns a block of SQL with the test's addresses
#   database  the database of a place that names none; postgres by default
#   before    what the text asks for between the blocks, by the next block's name
#   omit      the names of blocks that do not run
sub read_page
{
	my ($page, $setting) = @_;
	my %before = %{ $setting->{before} // {} };
	my %omitted = map { ($_ => 1) } @{ $setting->{omit} // [] };
	$place = '';
	foreach my $block (grep { !delete $omitted{ $_->{name} } } blocks_of($page))
	{
		my ($name, $text) = @$block{qw(name text)};
		(delete $before{$name} // sub { })->();
		$block->{output} =~ s/\bZooKeeper\b/etcd/g if on_etcd() && defined $block->{output};
		if ($block->{language} eq 'sh')
		{
			check_output($block, $setting->{shell}->($text), "$page: $name");
			next;
		}
		$place = $1 if $text =~ /\A-- ((?:Session|In|On) .*)\n/;
		check_output($block, run_sql($setting, $_, $setting->{adapt}->($text)), "$page: $name")
		  foreach @{ $session{$place} //= open_place($setting) };
	}
	Test::More::is_deeply([ keys %before, keys %omitted ], [], "$page has the blocks that this test names");
	disconnect_reader();
	return;
}

1;
