# Three members that are configured by doc/examples/etcd.env form one cluster, which keeps a lock when a member
# fails. The test replaces only the addresses and the parent of the data directory.

use strict;
use warnings;

use PostgreSQL::Test::Utils qw(slurp_file);
use Test::More;
use ZkManual qw(named_blocks);
use ZkTest;

etcd_only('the example configuration of three members');

package ExampleCluster    ## no critic (RequireFilenameMatchesPackage)
{
	use parent -norequire, 'EtcdCluster';

	# Returns the text with the ports of this cluster in place of those of the hosts etcd1 to etcd3.
	sub with_real_addresses
	{
		my ($self, $text) = @_;
		my %kind = (2379 => 'client', 2380 => 'peer');
		return $text =~ s/\betcd([123]):(\d+)/'127.0.0.1:' . $self->{port}{$1}{ $kind{$2} }/ger;
	}

	sub _command
	{
		my ($self, $member) = @_;
		my @settings = grep { !/^(?:#|$)/ } split /\n/, PostgreSQL::Test::Utils::slurp_file('doc/examples/etcd.env');
		s/etcd1/etcd$member/ foreach @settings[ 0 .. 2 ];
		foreach my $setting (@settings)
		{
			# systemd reads this file, and so does a shell.
			$setting =~ m{^ETCD_[A-Z_]+=[\w:/.,=]+$} or die "not a plain assignment: $setting";
			$setting = $self->with_real_addresses($setting =~ s/0\.0\.0\.0/etcd$member/r);
			$setting =~ s{=/var/lib/etcd/}{=$self->{dir}/$member/};
		}
		return ('env', map({ "-u$_" } grep { /^ETCD/ } keys %ENV), @settings, 'etcd', '--logger=zap', '--log-outputs=stderr');
	}

	sub whole_log { my ($self, $member) = @_; return PostgreSQL::Test::Utils::slurp_file($self->_log_file($member)); }
}

my $etcd = ExampleCluster->new(nodes => 3)->start;
is(join(' ', sort map { $_->{name} } $etcd->member_list), 'etcd1 etcd2 etcd3', 'the members form one cluster');
foreach my $member ($etcd->all)
{
	unlike($etcd->whole_log($member), qr/unrecognized environment variable/, "etcd$member knows every setting");
	like($etcd->whole_log($member), qr/"auto-compaction-mode":"periodic","auto-compaction-retention":"1h0m0s"/, "etcd$member compacts its history");
}

my %page = named_blocks('doc/etcd.md');
my $node = zk_server('a', $etcd, conf => $etcd->with_real_addresses($page{'etcd-settings'}) . "zklock.session_timeout = 60s\n");
my $holder = ZkTest::Session->new($node);
my $token = $holder->query(q{SELECT zk_lock_acquire('kept')});
like($token, qr/^\d+$/, 'a server with the settings of doc/etcd.md acquires a lock');
ok(defined poll_until(sub { sql($node, 'SELECT trouble IS NULL FROM zk_session') eq 't' }), 'and reports no trouble');

$etcd->kill_node($etcd->leader);
like(sql($node, q{SELECT zk_lock_acquire('other', timeout => '3 min')}), qr/^\d+$/, 'two members still grant locks');
is($holder->query(q{SELECT zk_fencing_token('kept')}), $token, 'and the first lock is kept');

$holder->quit;
$node->stop;
done_testing();
