/*-------------------------------------------------------------------------
 *
 * test_resolve.c
 *	  The addresses of a list of hosts. The test plays the name servers.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "common/resolve.h"

#include <arpa/inet.h>
#include <netdb.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdlib.h>

#include "check.h"

/* An element of an answer. */
typedef struct Answer
{
	struct addrinfo info;
	struct sockaddr_in address;
} Answer;

/* What the name servers say about the name "old": 0, or the code of an error. */
static atomic_int fate_of_old;

static ZklSavedAddresses saved;

/* Puts an address in front of a list. */
static void
prepend(struct addrinfo **list, in_addr_t address)
{
	Answer	   *answer = calloc(1, sizeof(Answer));

	if (answer == NULL)
		abort();
	answer->address.sin_family = answer->info.ai_family = AF_INET;
	answer->address.sin_addr.s_addr = address;
	answer->info.ai_addr = (struct sockaddr *) &answer->address;
	answer->info.ai_addrlen = sizeof(answer->address);
	answer->info.ai_next = *list;
	*list = &answer->info;
}

/* Replaces the function of the C library, so that no question leaves the process. */
int
getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **list)
{
	struct in_addr address;

	(void) service;
	(void) hints;
	*list = NULL;
	if (inet_pton(AF_INET, name, &address) == 1)
		prepend(list, address.s_addr);
	else if (strcmp(name, "old") == 0 && fate_of_old != 0)
		return fate_of_old;
	else if (strcmp(name, "old") == 0)
		prepend(list, inet_addr("127.0.0.2"));
	else if (strcmp(name, "many") == 0)
		for (uint32_t i = 1; i <= 100; i++)
			prepend(list, htonl(INADDR_LOOPBACK + i));
	else
		prepend(list, inet_addr("127.0.0.1"));
	return 0;
}

void
freeaddrinfo(struct addrinfo *list)
{
	while (list != NULL)
	{
		struct addrinfo *next = list->ai_next;

		free(list);
		list = next;
	}
}

/* Looks the hosts up, and waits for all answers. */
static const ZklResolved *
resolve(const char *hosts)
{
	static ZklResolved result;

	zkl_resolve_start(hosts, &saved, 0);
	do
	{
		sched_yield();
		zkl_resolve_result(hosts, &saved, 0, &result);
	} while (result.running);
	return &result;
}

static void
test_spellings(void)
{
	static const char *const cases[][2] = {
		{"a:7", "127.0.0.1:7=a"},
		{"a:02181,b:010", "127.0.0.1:10=b,127.0.0.1:2181=a"},
		{"a", "127.0.0.1:2181=a"},
		{"a/chroot:1,b", "127.0.0.1:2181=a"},
		{"a,b:65535/chroot", "127.0.0.1:2181=a,127.0.0.1:65535=b"},
		{"[::1]", "127.0.0.1:2181=::1"},
		{"[::1]:7", "127.0.0.1:7=::1"},
		{"::1:7", "127.0.0.1:7=::1"}
	};

	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
		CHECK_STR(resolve(cases[i][0])->named, cases[i][1], cases[i][0]);
}

static void
test_many_addresses(void)
{
	const ZklResolved *result = resolve("many:1");
	int			count = 1;

	for (const char *c = result->addresses; *c != '\0'; c++)
		count += *c == ',';
	CHECK_INT(count, ZKL_ADDRESSES_MAX, "a name with 100 addresses gives as many as fit");
	CHECK(result->error == NULL, "that is no error");
}

static void
test_removed_name(void)
{
	static const char both[] = "127.0.0.1:1=a,127.0.0.2:1=old";
	const ZklResolved *result;

	CHECK_STR(resolve("a:1,old:1")->named, both, "two names resolve");
	fate_of_old = EAI_AGAIN;
	CHECK_STR(resolve("a:1,old:1")->named, both, "a temporary failure keeps the last address");
	fate_of_old = EAI_NONAME;
	result = resolve("a:1,old:1");
	CHECK_STR(result->addresses, "127.0.0.1:1", "a name that no longer exists is left out");
	CHECK(result->error != NULL && strstr(result->error, "\"old\"") != NULL, "the error names it");
	CHECK_STR(resolve("old:1")->addresses, "127.0.0.2:1", "its address stays if no other name resolves");
}

int
main(void)
{
	test_spellings();
	test_many_addresses();
	test_removed_name();
	return check_done();
}
