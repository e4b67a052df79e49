/*-------------------------------------------------------------------------
 *
 * client_internal.h
 *	  What client.c, sockets.c and watchdog.c share. Together they implement client.h.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_CLIENT_INTERNAL_H
#define ZKL_CLIENT_INTERNAL_H

#include <pthread.h>

#include "zookeeper/client.h"

/* A server's address as it was given to the library. */
typedef struct Address
{
	int			family;
	unsigned char bytes[16];
	uint16_t	port;			/* network order */
} Address;

struct ZklClient
{
	struct _zhandle *zh;		/* the library's zhandle_t */
	ZklRelay   *relay;			/* NULL = the library connects to the servers */
	Address    *addresses;
	int			naddresses;

	/* protects everything below */
	pthread_mutex_t mutex;
	ZklOp		waiting;		/* ring head: sent, no reply yet */
	ZklOp		arrived;		/* ring head: for zkl_client_next() */
};

/* client.c */
extern void zk_mute_log(bool muted);
extern void zk_free_client(ZklClient *client);
extern void zk_close_handle(ZklClient *client);
extern void zk_fail_waiting(ZklClient *client);

/* sockets.c */
extern bool zk_note_sockets_of_others(void);
extern void zk_disown_sockets(void);
extern bool zk_read_addresses(ZklClient *client, const char *hosts);
extern bool zk_is_of_client(ZklClient *client, int fd, uint64_t *inode);
extern int	zk_highest_descriptor(void);
extern bool zk_comes_from_this_process(int fd);

/* watchdog.c */
extern void zk_watch_client(ZklClient *client);

#endif							/* ZKL_CLIENT_INTERNAL_H */
