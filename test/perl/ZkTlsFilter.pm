# ZkTlsFilter - one end of a TLS connection, without a socket, for zkproxy.pl.
#
# It verifies nothing. The ends that are under test verify it.
#
# Copyright (c) 2026, zklock developers

package ZkTlsFilter;

use strict;
use warnings;

use Net::SSLeay ();

my %contexts;

# ZkTlsFilter->new($pem, $is_server): $pem is a file with a key and its certificate.
sub new
{
	my ($class, $pem, $is_server) = @_;
	my $context = $contexts{$pem} //= do {
		my $new = Net::SSLeay::CTX_new();
		Net::SSLeay::set_cert_and_key($new, $pem, $pem) or die "$pem is not usable\n";
		$new;
	};
	my $self = bless { ssl => Net::SSLeay::new($context), unsent => '' }, $class;
	@$self{qw(in out)} = map { Net::SSLeay::BIO_new(Net::SSLeay::BIO_s_mem()) } 1, 2;
	Net::SSLeay::set_bio($self->{ssl}, $self->{in}, $self->{out});
	$is_server ? Net::SSLeay::set_accept_state($self->{ssl}) : Net::SSLeay::set_connect_state($self->{ssl});
	return $self;
}

# decrypt($bytes): take what the peer sent, and return the data in it.
sub decrypt
{
	my ($self, $bytes) = @_;
	my $data = '';
	Net::SSLeay::BIO_write($self->{in}, $bytes);
	while (length(my $piece = Net::SSLeay::read($self->{ssl}) // ''))
	{
		$data .= $piece;
	}
	return $data;
}

# encrypt($data): return all bytes that are due to the peer. Data waits for the end of the handshake.
sub encrypt
{
	my ($self, $data) = @_;
	my $bytes = '';
	$self->{unsent} .= $data;
	$self->{unsent} = ''
	  if Net::SSLeay::do_handshake($self->{ssl}) == 1 && length $self->{unsent} && Net::SSLeay::write($self->{ssl}, $self->{unsent}) > 0;
	$bytes .= Net::SSLeay::BIO_read($self->{out}) while Net::SSLeay::BIO_pending($self->{out});
	return $bytes;
}

sub DESTROY { my ($self) = @_; Net::SSLeay::free($self->{ssl}); return; }

1;
