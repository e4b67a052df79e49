/*-------------------------------------------------------------------------
 *
 * test_run_refusal.c
 *	  zklock-run tells a refused login from an outage.
 *
 * These are libpq's messages with the programs of Debian 12 and Debian testing, less their lines LOCATION.
 * The client has the default sslmode, unless the name says otherwise. "hostssl" means that the HBA file
 * admits only TLS. Situations that have the same message as an earlier one are left out. A message whose
 * name ends with "(source)" comes from reading the pooler's source, and was not observed.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>

#include "run/refusal.h"

#include "check.h"

#define HOST	"connection to server at \"127.0.0.1\", port 6432 failed: "

/* The start of a message whose first host is down. Its port is a prefix of the other's. */
#define OTHER_HOST_DOWN \
	"connection to server at \"127.0.0.1\", port 643 failed: Connection refused\n" \
	"\tIs the server running on that host and accepting TCP/IP connections?\n"

typedef struct Case
{
	const char *name;
	const char *message;
} Case;

static const Case refusals[] = {
	{
		"PostgreSQL 15 and 18, hostssl: wrong password",
		HOST "FATAL:  28P01: password authentication failed for user \"backup\"\n"
		HOST "FATAL:  28000: no pg_hba.conf entry for host \"127.0.0.1\", user \"backup\", database \"jobs\", "
		"no encryption\n"
	},
	{
		"PostgreSQL 15 and 18, hostssl: unknown database",
		HOST "FATAL:  3D000: database \"x\" does not exist\n"
	},
	{
		"PostgreSQL 15 and 18, hostssl: client without TLS",
		HOST "FATAL:  28000: no pg_hba.conf entry for host \"127.0.0.1\", user \"backup\", database \"jobs\", "
		"no encryption\n"
	},
	{
		"PgBouncer 1.18, hostssl: wrong password",
		HOST "FATAL:  08P01: SASL authentication failed\n"
		HOST "FATAL:  08P01: login rejected\n"
	},
	{
		"PgBouncer 1.18 and 1.26, TLS required: wrong password",
		HOST "FATAL:  08P01: SASL authentication failed\n"
		HOST "FATAL:  08P01: SSL required\n"
	},
	{
		"PgBouncer 1.18 and 1.26, TLS optional: wrong password",
		HOST "FATAL:  08P01: SASL authentication failed\n"
		HOST "FATAL:  08P01: SASL authentication failed\n"
	},
	{
		"PgBouncer 1.18 and 1.26, no TLS: wrong password",
		HOST "FATAL:  08P01: SASL authentication failed\n"
	},
	{
		"PgBouncer 1.18, hostssl: unknown database",
		HOST "FATAL:  08P01: no such database: x\n"
		HOST "FATAL:  08P01: login rejected\n"
	},
	{
		"PgBouncer 1.18 and 1.26, TLS required: unknown database",
		HOST "FATAL:  08P01: no such database: x\n"
		HOST "FATAL:  08P01: SSL required\n"
	},
	{
		"PgBouncer 1.18 and 1.26, TLS optional: unknown database",
		HOST "FATAL:  08P01: no such database: x\n"
		HOST "FATAL:  08P01: no such database: x\n"
	},
	{
		"PgBouncer 1.18 and 1.26, no TLS: unknown database",
		HOST "FATAL:  08P01: no such database: x\n"
	},
	{
		"PgBouncer 1.18 and 1.26, hostssl: no password",
		HOST "fe_sendauth: no password supplied\n"
	},
	{
		"PgBouncer 1.18 and 1.26, hostssl: client without TLS",
		HOST "FATAL:  08P01: login rejected\n"
	},
	{
		"PgBouncer 1.18 and 1.26, TLS required: client without TLS",
		HOST "FATAL:  08P01: SSL required\n"
	},
	{
		"PgBouncer 1.18, hostssl: sslmode allow, wrong password",
		HOST "FATAL:  08P01: login rejected\n"
		HOST "FATAL:  08P01: SASL authentication failed\n"
	},
	{
		"PgBouncer 1.18 and 1.26, TLS required: sslmode allow, wrong password",
		HOST "FATAL:  08P01: SSL required\n"
		HOST "FATAL:  08P01: SASL authentication failed\n"
	},
	{
		"PgBouncer 1.18 and 1.26, hostssl: no HBA rule",
		HOST "FATAL:  08P01: login rejected\n"
		HOST "FATAL:  08P01: login rejected\n"
	},
	{
		"PgBouncer 1.18 and 1.26, TLS required: no HBA rule",
		HOST "FATAL:  08P01: login rejected\n"
		HOST "FATAL:  08P01: SSL required\n"
	},
	{
		"PgBouncer 1.18, hostssl: the server refuses the pooler",
		HOST "FATAL:  08P01: password authentication failed for user \"backup\"\n"
		HOST "FATAL:  08P01: login rejected\n"
	},
	{
		"PgBouncer 1.18, no TLS: the server refuses the pooler",
		HOST "FATAL:  08P01: password authentication failed for user \"backup\"\n"
	},
	{
		"PgBouncer 1.26, hostssl: wrong password",
		HOST "FATAL:  08P01: SASL authentication failed\n"
		HOST "FATAL:  08P01: no authentication method is found\n"
	},
	{
		"PgBouncer 1.26, hostssl: unknown database",
		HOST "FATAL:  08P01: no such database: x\n"
		HOST "FATAL:  08P01: no authentication method is found\n"
	},
	{
		"PgBouncer 1.26, hostssl: client without TLS",
		HOST "FATAL:  08P01: no authentication method is found\n"
	},
	{
		"PgBouncer 1.26, hostssl: sslmode allow, wrong password",
		HOST "FATAL:  08P01: no authentication method is found\n"
		HOST "FATAL:  08P01: SASL authentication failed\n"
	},
	{
		"PgBouncer 1.26, hostssl: no HBA rule",
		HOST "FATAL:  08P01: no authentication method is found\n"
		HOST "FATAL:  08P01: no authentication method is found\n"
	},
	{
		"PgBouncer 1.26, TLS required: no HBA rule",
		HOST "FATAL:  08P01: no authentication method is found\n"
		HOST "FATAL:  08P01: SSL required\n"
	},
	{
		"PgBouncer 1.26, hostssl: the server lacks the database",
		HOST "FATAL:  3D000: database \"gone\" does not exist\n"
		HOST "FATAL:  08P01: no authentication method is found\n"
	},
	{
		"PgBouncer 1.26, no TLS: the server lacks the database",
		HOST "FATAL:  3D000: database \"gone\" does not exist\n"
	},
	{
		"PgBouncer 1.26, hostssl: the server refuses the pooler",
		HOST "FATAL:  28P01: password authentication failed for user \"backup\"\n"
		HOST "FATAL:  08P01: no authentication method is found\n"
	},
	{
		"PgBouncer 1.26, no TLS: the server refuses the pooler",
		HOST "FATAL:  28P01: password authentication failed for user \"backup\"\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, hostssl: wrong password",
		HOST "ERROR:  XX000: authentication failed\n"
		"DETAIL:  username \"backup\" or password does not exist in backend\n"
		HOST "FATAL:  XX000: client authentication failed\n"
		"DETAIL:  no pool_hba.conf entry for host \"127.0.0.1\", user \"backup\", database \"jobs\", SSL off\n"
		"HINT:  see pgpool log for details\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, hostssl: unknown user",
		HOST "FATAL:  XX000: SCRAM authentication failed\n"
		"DETAIL:  pool_passwd file does not contain an entry for \"nobody\"\n"
		HOST "FATAL:  XX000: client authentication failed\n"
		"DETAIL:  no pool_hba.conf entry for host \"127.0.0.1\", user \"nobody\", database \"jobs\", SSL off\n"
		"HINT:  see pgpool log for details\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, hostssl: unknown database",
		HOST "FATAL:  3D000: database \"x\" does not exist\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, hostssl: no password",
		HOST "fe_sendauth: no password supplied\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, hostssl: client without TLS",
		HOST "FATAL:  XX000: client authentication failed\n"
		"DETAIL:  no pool_hba.conf entry for host \"127.0.0.1\", user \"backup\", database \"jobs\", SSL off\n"
		"HINT:  see pgpool log for details\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, hostssl: the server refuses the pooler",
		HOST "ERROR:  XX000: backend authentication failed\n"
		"DETAIL:  backend response with kind 'E' when expecting 'R'\n"
		HOST "FATAL:  XX000: client authentication failed\n"
		"DETAIL:  no pool_hba.conf entry for host \"127.0.0.1\", user \"backup\", database \"jobs\", SSL off\n"
		"HINT:  see pgpool log for details\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, hostssl: no HBA rule",
		HOST "FATAL:  XX000: client authentication failed\n"
		"DETAIL:  no pool_hba.conf entry for host \"127.0.0.1\", user \"backup\", database \"jobs\", SSL on\n"
		"HINT:  see pgpool log for details\n"
		HOST "FATAL:  XX000: client authentication failed\n"
		"DETAIL:  no pool_hba.conf entry for host \"127.0.0.1\", user \"backup\", database \"jobs\", SSL off\n"
		"HINT:  see pgpool log for details\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, no TLS: wrong password",
		HOST "ERROR:  XX000: authentication failed\n"
		"DETAIL:  username \"backup\" or password does not exist in backend\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, no TLS: unknown user",
		HOST "FATAL:  XX000: SCRAM authentication failed\n"
		"DETAIL:  pool_passwd file does not contain an entry for \"nobody\"\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, no TLS: the server refuses the pooler",
		HOST "ERROR:  XX000: backend authentication failed\n"
		"DETAIL:  backend response with kind 'E' when expecting 'R'\n"
	},
	{
		"Odyssey 1.5, no TLS: wrong password (source)",
		HOST "FATAL:  28000: password authentication failed for user \"backup\"\n"
	},
	{
		"Odyssey 1.5, hostssl: wrong password (source)",
		HOST "FATAL:  28000: password authentication failed for user \"backup\"\n"
		HOST "ERROR:  28P01: host based authentication rejected\n"
	},
	{
		"Odyssey 1.5, TLS required: wrong password (source)",
		HOST "FATAL:  28000: password authentication failed for user \"backup\"\n"
		HOST "ERROR:  08P01: SSL is required\n"
	},
	{
		"Odyssey 1.5, hostssl: client without TLS (source)",
		HOST "ERROR:  28P01: host based authentication rejected\n"
	},
	{
		"Odyssey 1.5, no TLS: unknown database (source)",
		HOST "ERROR:  3D000: route for 'x.backup' is not found\n"
	},
	{
		"PgCat 1.3, no TLS: wrong password (source)",
		HOST "FATAL:  28P01: password authentication failed for user \"backup\"\n"
	},
	{
		"PgCat 1.3, no TLS: unknown database (source)",
		HOST "FATAL:  58000: No pool configured for database: \"x\", user: \"backup\"\n"
	},
	{
		"PgDog, no TLS: wrong password (source)",
		HOST "FATAL:  28000: password for user \"backup\" and database \"jobs\" is wrong, "
		"or the database does not exist\n"
	},
	{
		"PgDog, TLS required: wrong password (source)",
		HOST "FATAL:  28000: password for user \"backup\" and database \"jobs\" is wrong, "
		"or the database does not exist\n"
		HOST "FATAL:  08004: only TLS connections are allowed\n"
	},
};

static const Case outages[] = {
	{
		"PostgreSQL 15 and 18, hostssl: no free connection",
		HOST "FATAL:  53300: too many connections for role \"backup\"\n"
	},
	{
		"PostgreSQL 15 and 18, hostssl: it starts",
		HOST "FATAL:  57P03: the database system is not accepting connections\n"
		"DETAIL:  Hot standby mode is disabled.\n"
	},
	{
		"PostgreSQL 15 and 18, hostssl: it is down",
		HOST "Connection refused\n"
		"\tIs the server running on that host and accepting TCP/IP connections?\n"
	},
	{
		"PgBouncer 1.18, hostssl: database disabled",
		HOST "FATAL:  08P01: database \"jobs\" is disabled\n"
		HOST "FATAL:  08P01: login rejected\n"
	},
	{
		"PgBouncer 1.18 and 1.26, TLS required: database disabled",
		HOST "FATAL:  08P01: database \"jobs\" is disabled\n"
		HOST "FATAL:  08P01: SSL required\n"
	},
	{
		"PgBouncer 1.18 and 1.26, TLS optional: database disabled",
		HOST "FATAL:  08P01: database \"jobs\" is disabled\n"
		HOST "FATAL:  08P01: database \"jobs\" is disabled\n"
	},
	{
		"PgBouncer 1.18 and 1.26, no TLS: database disabled",
		HOST "FATAL:  08P01: database \"jobs\" is disabled\n"
	},
	{
		"PgBouncer 1.18, hostssl: the server lacks the database",
		HOST "FATAL:  08P01: database \"gone\" does not exist\n"
		HOST "FATAL:  08P01: login rejected\n"
	},
	{
		"PgBouncer 1.18, no TLS: the server lacks the database",
		HOST "FATAL:  08P01: database \"gone\" does not exist\n"
	},
	{
		"PgBouncer 1.18, hostssl: the server is full",
		HOST "FATAL:  08P01: too many connections for role \"backup\"\n"
		HOST "FATAL:  08P01: login rejected\n"
	},
	{
		"PgBouncer 1.18, no TLS: the server is full",
		HOST "FATAL:  08P01: too many connections for role \"backup\"\n"
	},
	{
		"PgBouncer 1.18, hostssl: the server starts",
		HOST "FATAL:  08P01: the database system is not accepting connections\n"
		HOST "FATAL:  08P01: login rejected\n"
	},
	{
		"PgBouncer 1.18, TLS required: the server starts",
		HOST "FATAL:  08P01: the database system is not accepting connections\n"
		HOST "FATAL:  08P01: SSL required\n"
	},
	{
		"PgBouncer 1.18, no TLS: the server starts",
		HOST "FATAL:  08P01: the database system is not accepting connections\n"
	},
	{
		"PgBouncer 1.18, hostssl: sslmode allow, the server starts",
		HOST "FATAL:  08P01: login rejected\n"
		HOST "FATAL:  08P01: the database system is not accepting connections\n"
	},
	{
		"PgBouncer 1.18, hostssl: the server starts, with auth_query",
		HOST "FATAL:  08P01: server login has been failing, try again later (server_login_retry)\n"
		HOST "FATAL:  08P01: server login has been failing, try again later (server_login_retry)\n"
	},
	{
		"PgBouncer 1.18 and 1.26, hostssl: the server is down",
		HOST "timeout expired\n"
	},
	{
		"PgBouncer 1.18 and 1.26, hostssl: no free connection",
		HOST "FATAL:  08P01: no more connections allowed (max_client_conn)\n"
		HOST "FATAL:  08P01: no more connections allowed (max_client_conn)\n"
	},
	{
		"PgBouncer 1.18 and 1.26, no TLS: no free connection",
		HOST "FATAL:  08P01: no more connections allowed (max_client_conn)\n"
	},
	{
		"PgBouncer 1.18, hostssl: the server stays down",
		HOST "FATAL:  08P01: query_wait_timeout\n"
		HOST "FATAL:  08P01: login rejected\n"
	},
	{
		"PgBouncer 1.18 and 1.26, TLS required: the server stays down",
		HOST "FATAL:  08P01: query_wait_timeout\n"
		HOST "FATAL:  08P01: SSL required\n"
	},
	{
		"PgBouncer 1.26, hostssl: no free connection for the database",
		HOST "FATAL:  08P01: client connections exceeded (max_db_client_connections)\n"
		HOST "FATAL:  08P01: client connections exceeded (max_db_client_connections)\n"
	},
	{
		"PgBouncer 1.26, hostssl: database disabled",
		HOST "FATAL:  08P01: database \"jobs\" is disabled\n"
		HOST "FATAL:  08P01: no authentication method is found\n"
	},
	{
		"PgBouncer 1.26, hostssl: the server is full",
		HOST "FATAL:  53300: too many connections for role \"backup\"\n"
		HOST "FATAL:  08P01: no authentication method is found\n"
	},
	{
		"PgBouncer 1.26, no TLS: the server is full",
		HOST "FATAL:  53300: too many connections for role \"backup\"\n"
	},
	{
		"PgBouncer 1.26, hostssl: sslmode allow, the server starts",
		HOST "FATAL:  08P01: no authentication method is found\n"
		HOST "timeout expired\n"
	},
	{
		"PgBouncer 1.26, hostssl: the server starts, with auth_query",
		HOST "FATAL:  08P01: server login has been failing, cached error: the database system is not "
		"accepting connections (server_login_retry)\n"
		HOST "FATAL:  08P01: server login has been failing, cached error: the database system is not "
		"accepting connections (server_login_retry)\n"
	},
	{
		"PgBouncer 1.26, hostssl: the server stays down",
		HOST "FATAL:  08P01: query_wait_timeout\n"
		HOST "FATAL:  08P01: no authentication method is found\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, hostssl: no free connection",
		HOST "server sent an error response during SSL exchange\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, hostssl: the server is full",
		HOST "FATAL:  53300: too many connections for role \"backup\"\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, hostssl: the server starts",
		HOST "\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, hostssl: the server is down",
		HOST "FATAL:  XX000: failed to create a backend 0 connection\n"
		"DETAIL:  not executing failover because failover_on_backend_error is off\n"
		HOST "FATAL:  XX000: client authentication failed\n"
		"DETAIL:  no pool_hba.conf entry for host \"127.0.0.1\", user \"backup\", database \"jobs\", SSL off\n"
		"HINT:  see pgpool log for details\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, hostssl: the server is down, with failover",
		HOST "FATAL:  XX000: failed to create a backend connection\n"
		"DETAIL:  executing failover on backend\n"
		HOST "ERROR:  08S01: pgpool is not accepting any new connections\n"
		"DETAIL:  all backend nodes are down, pgpool requires at least one valid node\n"
		"HINT:  repair the backend nodes and restart pgpool\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, hostssl: the server is detached",
		HOST "server closed the connection unexpectedly\n"
		"\tThis probably means the server terminated abnormally\n"
		"\tbefore or while processing the request.\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, no TLS: the server is down",
		HOST "FATAL:  XX000: failed to create a backend 0 connection\n"
		"DETAIL:  not executing failover because failover_on_backend_error is off\n"
	},
	{
		"Pgpool-II 4.3 and 4.7, no TLS: the server is down, with failover",
		HOST "FATAL:  XX000: failed to create a backend connection\n"
		"DETAIL:  executing failover on backend\n"
	},
	{
		"Odyssey 1.5, no TLS: the server starts, with auth_query",
		HOST "ERROR:  28000: frontend auth: failed to make auth query\n"
	},
	{
		"Odyssey 1.5, hostssl: the server starts, with auth_query (source)",
		HOST "ERROR:  28000: frontend auth: failed to make auth query\n"
		HOST "ERROR:  28P01: host based authentication rejected\n"
	},
	{
		"Odyssey 1.5, hostssl: the server is down (source)",
		HOST "FATAL:  08006: failed to get remote server connection\n"
		HOST "ERROR:  28P01: host based authentication rejected\n"
	},
	{
		"Odyssey 1.5, client certificates: the server is down (source)",
		HOST "FATAL:  08006: failed to get remote server connection\n"
		HOST "ERROR:  28000: TLS connection required\n"
	},
	{
		"PgCat 1.3, no TLS: the server is down (source)",
		HOST "FATAL:  58000: Pool down for database: \"jobs\", user: \"backup\"\n"
	},
	{
		"PgDog, no TLS: the server is down (source)",
		HOST "ERROR:  58000: connection pool for user \"backup\" and database \"jobs\" is down\n"
	},
	{
		"PgDog, TLS required: the server is down (source)",
		HOST "ERROR:  58000: connection pool for user \"backup\" and database \"jobs\" is down\n"
		HOST "FATAL:  08004: only TLS connections are allowed\n"
	},
};

static void
check_case(const Case *test, bool expected)
{
	char		second[2048];

	snprintf(second, sizeof(second), OTHER_HOST_DOWN "%s", test->message);
	CHECK(is_refusal(test->message) == expected && is_refusal(second) == expected,
		  "%s is %s, also as the second host", test->name, expected ? "a refusal" : "no refusal");
}

int
main(void)
{
	for (size_t i = 0; i < sizeof(refusals) / sizeof(refusals[0]); i++)
		check_case(&refusals[i], true);
	for (size_t i = 0; i < sizeof(outages) / sizeof(outages[0]); i++)
		check_case(&outages[i], false);
	CHECK(!is_refusal(""), "an empty message is no refusal");
	return check_done();
}
