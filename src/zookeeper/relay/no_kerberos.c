/*-------------------------------------------------------------------------
 *
 * no_kerberos.c
 *	  Replaces kerberos.c in a build without MIT Kerberos.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "zookeeper/relay/mechanism.h"

const ZklMechanism zkl_gssapi = {
	.missing =
	"zklock.sasl = gssapi needs MIT Kerberos, and zklock was built without it: install libkrb5-dev, build zklock again and restart the server"
};
