#!/bin/sh
#
# certificates.sh - create a CA, and a certificate for each machine, in the current directory.
#
# Put the names of your ZooKeeper nodes and PostgreSQL servers into the list. The certificates expire
# after five years, and the CA after ten. A later run keeps the CA, and renews the certificates.

set -eu

[ -e zklock-ca.key ] ||
	openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=zklock-ca -keyout zklock-ca.key -out zklock-ca.crt
for machine in zk1.example zk2.example zk3.example pg1.example pg2.example; do
	openssl req -newkey rsa:2048 -nodes -subj "/CN=$machine" -keyout "$machine.key" -out "$machine.csr"
	printf 'subjectAltName=DNS:%s\n' "$machine" >"$machine.ext"
	openssl x509 -req -days 1825 -in "$machine.csr" -CA zklock-ca.crt -CAkey zklock-ca.key -CAcreateserial \
		-extfile "$machine.ext" -out "$machine.crt"
	(umask 077; cat "$machine.key" "$machine.crt" >"$machine.pem")
done
