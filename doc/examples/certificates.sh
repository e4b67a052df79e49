#!/bin/sh
#
# certificates.sh - create a CA, and a certificate for each machine, in the current directory.
#
#	sh certificates.sh etcd1 etcd2 etcd3
#
# The arguments are the host names of the coordinator's nodes, and of the PostgreSQL servers if those need
# client certificates. The certificates expire after five years, and the CA after ten. A later run keeps
# the CA, and renews the certificates.

set -eu

[ $# -gt 0 ] || set -- zk1.example zk2.example zk3.example pg1.example pg2.example

[ -e zklock-ca.key ] ||
	openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=zklock-ca -keyout zklock-ca.key -out zklock-ca.crt
for machine in "$@"; do
	openssl req -newkey rsa:2048 -nodes -subj "/CN=$machine" -keyout "$machine.key" -out "$machine.csr"
	printf 'subjectAltName=DNS:%s\n' "$machine" >"$machine.ext"
	openssl x509 -req -days 1825 -in "$machine.csr" -CA zklock-ca.crt -CAkey zklock-ca.key -CAcreateserial \
		-extfile "$machine.ext" -out "$machine.crt"
	(umask 077; cat "$machine.key" "$machine.crt" >"$machine.pem")
done
