# EtcdCli - what lies in etcd, seen and changed by the tests over the JSON gateway.
#
# A base class of EtcdCluster, which has the methods up(), the members that can be expected to
# answer, and url($n), where they do. The methods of ZkCli are here under their names, so that tests
# need not know which coordinator they look at: a "directory" is a prefix that ends before a slash.
# The directory of a lock, which ZkTest::lock_directory() names, ends in a slash itself, since its
# keys are /zklock/NAME//CONTENDER.
#
# Copyright (c) 2026, zklock developers

package EtcdCli;

use strict;
use warnings;

use Carp;
use HTTP::Tiny;
use JSON::PP ();
use MIME::Base64;
use Time::HiRes qw(time);

# Numbers of 64 bits are strings on their way through JSON.
my $json = JSON::PP->new->utf8->canonical;

=pod

=over

=item $etcd->v3($path, \%body, node => $n, timeout => $seconds, anonymous => 1)

POST to /v3/$path of member $n, or of the first that answers, and return what it says. An error of
etcd comes back as { code => gRPC's code, error => text }; no answer at all as code 14. anonymous: not
even when the cluster wants to know who asks.

=cut

sub v3
{
	my ($self, $path, $body, %opt) = @_;
	my @nodes = $opt{node} // $self->up;
	my $until = time + ($opt{timeout} // 10);
	my $answer = { code => 14, error => 'no member answers' };

	while (@nodes)
	{
		my $node = shift @nodes;
		# A member that is cut off must leave time for the others.
		my $left = $until - time;
		last if $left <= 0;
		$left = 2 if @nodes && $left > 2;
		$answer = $self->_post($node, $path, $body, $left, $opt{anonymous});
		# unavailable, no leader, timed out: another one may do better
		last unless ($answer->{code} // 0) == 14 || ($answer->{error} // '') =~ /no leader|timed out/;
	}
	return $answer;
}

sub _post
{
	my ($self, $node, $path, $body, $timeout, $anonymous) = @_;
	my %headers = ('content-type' => 'application/json');
	foreach my $attempt (1, 2)
	{
		delete $headers{authorization};
		$headers{authorization} = $self->{token} if defined $self->{token} && !$anonymous;
		my $response = HTTP::Tiny->new(timeout => $timeout, keep_alive => 0)
		  ->post($self->url($node) . "/v3/$path", { headers => \%headers, content => $json->encode($body) });
		my $answer = eval { $json->decode($response->{content}) };
		# 599 is HTTP::Tiny's own: nothing came, or not all of it.
		return { code => 14, error => $response->{content} } if $response->{status} == 599 || !defined $answer;
		# a stream sends results in an envelope, and errors too
		return $answer->{result} if ref $answer->{result};
		$answer = $answer->{error} if ref $answer->{error};
		# up to 3.4 the text is in "error" as well
		$answer->{error} //= $answer->{message} if defined $answer->{code};
		return $answer unless defined $answer->{error};
		# a token does not outlive its member, nor a change of the users
		return $answer
		  unless $attempt == 1 && $self->{root_password} && !$anonymous && $path ne 'auth/authenticate'
		  && $answer->{error} =~ /auth|user name/;
		$self->authenticate(node => $node, timeout => $timeout);
	}
	return;
}

# The same, when nothing but success is expected.
sub v3_ok
{
	my ($self, $path, $body, %opt) = @_;
	my $answer = $self->v3($path, $body, %opt);
	croak "etcd: $path: $answer->{error}" if defined $answer->{error};
	return $answer;
}

# A look: members that change their leader, or have none just then, refuse it, and it can be repeated.
sub _look
{
	my ($self, $request, %opt) = @_;
	my $until = time + 15;
	my $answer;
	do { $answer = $self->v3('kv/range', $request, %opt) }
	  while (defined $answer->{error} && $answer->{error} =~ /leader changed|no leader/ && time < $until);
	croak "etcd: kv/range: $answer->{error}" if defined $answer->{error};
	return $answer;
}

sub b64 { return encode_base64($_[0], ''); }

# A key as a test sees it.
sub _entry
{
	my ($kv) = @_;
	return {
		key => decode_base64($kv->{key}),
		value => decode_base64($kv->{value} // ''),
		create_revision => $kv->{create_revision},
		mod_revision => $kv->{mod_revision},
		version => $kv->{version},
		lease => $kv->{lease} // 0,
	};
}

=item $etcd->range($prefix, %more)

All keys with that prefix, in the order of their creation, as hashes of key, value,
create_revision, mod_revision, version and lease. %more are fields of the request, and timeout.

=item $etcd->entry($key)

One of them, or undef.

=cut

sub range
{
	my ($self, $prefix, %more) = @_;
	my %opt = (timeout => delete $more{timeout} // 10);
	my $end = $prefix;
	# the first key behind all that begin so: no prefix here ends in 0xff
	substr($end, -1) = chr(1 + ord substr $end, -1);
	my $answer = $self->_look(
		{ key => b64($prefix), range_end => b64($end), sort_target => 'CREATE', sort_order => 'ASCEND', %more }, %opt);
	return map { _entry($_) } @{ $answer->{kvs} // [] };
}

sub entry
{
	my ($self, $key) = @_;
	my $answer = $self->_look({ key => b64($key) });
	return map { _entry($_) } @{ $answer->{kvs} // [] };
}

=item $etcd->txn(\@compare, \@success, \@failure)

A transaction, whose parts the functions below make. Returns the answer: succeeded, responses,
header.

=item EtcdCli::created($key, $revision), EtcdCli::modified(...), EtcdCli::on_lease($key, $id)

For the first list. Revision 0: it is not there.

=item EtcdCli::put_op($key, $value, $lease), EtcdCli::delete_op($key), EtcdCli::get_op($key)

=item EtcdCli::touch_op($key)

A put that changes neither the value nor the lease.

=cut

sub txn
{
	my ($self, $compare, $success, $failure) = @_;
	return $self->v3_ok('kv/txn',
		{ compare => $compare, success => $success // [], failure => $failure // [] });
}

sub _compare
{
	my ($target, $field, $key, $value) = @_;
	return { target => $target, result => 'EQUAL', key => b64($key), $field => "$value" };
}

sub created { return _compare('CREATE', 'create_revision', @_); }
sub modified { return _compare('MOD', 'mod_revision', @_); }
sub on_lease { return _compare('LEASE', 'lease', @_); }
sub put_op { my ($key, $value, $lease) = @_; return { request_put => { key => b64($key), value => b64($value), lease => $lease // '0' } }; }
sub touch_op { my ($key) = @_; return { request_put => { key => b64($key), ignore_value => \1, ignore_lease => \1 } }; }
sub delete_op { my ($key) = @_; return { request_delete_range => { key => b64($key) } }; }
sub get_op { my ($key) = @_; return { request_range => { key => b64($key) } }; }

=item $etcd->put($key, $value, $lease), $etcd->revision

put returns the revision that it made; revision is the newest.

=item $etcd->grant($ttl), $etcd->revoke($lease), $etcd->keep_alive($lease), $etcd->time_to_live($lease), $etcd->leases

Leases are decimal numbers here. revoke and keep_alive are true when there was such a lease;
time_to_live is -1 when there is none.

=cut

sub put
{
	my ($self, $key, $value, $lease) = @_;
	return $self->v3_ok('kv/put', { key => b64($key), value => b64($value), lease => $lease // '0' })->{header}{revision};
}

sub revision
{
	my ($self) = @_;
	return $self->v3_ok('kv/range', { key => b64("\0"), limit => '1' })->{header}{revision};
}

sub grant { my ($self, $ttl) = @_; return $self->v3_ok('lease/grant', { TTL => "$ttl", ID => '0' })->{ID}; }

sub revoke
{
	my ($self, $lease) = @_;
	my $answer = $self->v3('lease/revoke', { ID => "$lease" });
	return 1 unless defined $answer->{error};
	croak "etcd: revoke: $answer->{error}" unless $answer->{error} =~ /lease not found/;
	return 0;
}

sub keep_alive { my ($self, $lease) = @_; return ($self->v3_ok('lease/keepalive', { ID => "$lease" })->{TTL} // 0) > 0; }
sub time_to_live { my ($self, $lease) = @_; return $self->v3_ok('lease/timetolive', { ID => "$lease" })->{TTL} // 0; }
sub leases { my ($self) = @_; return map { $_->{ID} } @{ $self->v3_ok('lease/leases', {})->{leases} // [] }; }

# ---------------------------------------------------------------------
# As in ZkCli

=item $etcd->ls($directory), $etcd->lsr($directory, timeout => $seconds)

Names directly below, in the order in which their first key was made; all keys below.

=item $etcd->get($key), $etcd->stat($key)

stat has ZooKeeper's names for what is alike: czxid (the create revision), mzxid, version and
ephemeralOwner (the lease, hex).

=item $etcd->create($key, $value), $etcd->set($key, $value), $etcd->delete($key)

set leaves the lease as it is.

=item $etcd->hold($key, $value)

Put a key with a lease of its own, as a foreign client would. In $key, LEASE stands for the
lease in hex. Returns an object with the fields path, czxid, session (hex) and password, which is
nothing, and the method release.

=item $etcd->close_session($lease_in_hex)

=cut

sub ls
{
	my ($self, $directory) = @_;
	my %seen;
	return grep { !$seen{$_}++ } map { m{^\Q$directory\E/([^/]+)} ? $1 : () } $self->lsr($directory);
}

sub lsr { my ($self, $directory, %opt) = @_; return map { $_->{key} } $self->range("$directory/", keys_only => JSON::PP::true, %opt); }

sub get { my ($self, $key) = @_; my ($entry) = $self->entry($key); return $entry ? $entry->{value} : undef; }

sub stat
{
	my ($self, $key) = @_;
	my ($entry) = $self->entry($key) or return;
	return {
		czxid => $entry->{create_revision},
		mzxid => $entry->{mod_revision},
		version => $entry->{version},
		ephemeralOwner => sprintf('%x', $entry->{lease}),
	};
}

sub create
{
	my ($self, $key, $value) = @_;
	$self->txn([ created($key, 0) ], [ put_op($key, $value // '') ])->{succeeded} or croak "etcd: create $key: it is there";
	return $key;
}

sub set
{
	my ($self, $key, $value) = @_;
	my $answer = $self->v3('kv/put', { key => b64($key), value => b64($value), ignore_lease => JSON::PP::true });
	croak "etcd: set $key: $answer->{error}" if defined $answer->{error};
	return;
}

sub delete { my ($self, $key) = @_; return ($self->v3_ok('kv/deleterange', { key => b64($key) })->{deleted} // 0) > 0; }

sub hold { my ($self, $key, $value) = @_; return EtcdCli::Hold->new($self, $key, $value // ''); }

sub close_session
{
	my ($self, $lease) = @_;
	no warnings 'portable';
	return $self->revoke(hex $lease);
}

=back

=cut

# A foreign client with a key in its hands. Nobody renews its lease, which is longer than a test.
package EtcdCli::Hold;

use strict;
use warnings;

sub new
{
	my ($class, $etcd, $key, $value) = @_;
	my $lease = $etcd->grant(3600);
	my $hex = sprintf '%x', $lease;
	$key =~ s/LEASE/$hex/;
	my $revision = $etcd->put($key, $value, $lease);
	return bless { etcd => $etcd, lease => $lease, path => $key, czxid => $revision, session => $hex, password => '' }, $class;
}

# Let go; true when the key had been held to the end.
sub release
{
	my ($self) = @_;
	my $lease = delete $self->{lease} or return;
	my ($entry) = $self->{etcd}->entry($self->{path});
	return $self->{etcd}->revoke($lease) && $entry && $entry->{lease} eq $lease;
}

sub DESTROY
{
	my ($self) = @_;
	local ($?, $!, $@);
	# the cluster may be gone
	eval { $self->release };
	return;
}

1;
