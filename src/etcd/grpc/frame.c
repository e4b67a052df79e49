/*-------------------------------------------------------------------------
 *
 * frame.c
 *	  gRPC's framing: a flag, four bytes of length, and the message.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/grpc/frame.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

void
zkl_etcd_frame_head(uint8_t head[ZKL_ETCD_FRAME_HEAD], size_t len)
{
	assert(len <= ZKL_ETCD_FRAME_MAX);
	head[0] = 0;
	for (int i = 1; i < ZKL_ETCD_FRAME_HEAD; i++)
		head[i] = (uint8_t) (len >> (8 * (ZKL_ETCD_FRAME_HEAD - 1 - i)));
}

/* The head is whole: what does it announce? False if that is nothing for us. */
static bool
read_head(ZklEtcdFrame *frame)
{
	frame->len = 0;
	for (int i = 1; i < ZKL_ETCD_FRAME_HEAD; i++)
		frame->len = frame->len << 8 | frame->head[i];
	frame->have = 0;
	return frame->head[0] == 0 && frame->len <= ZKL_ETCD_FRAME_MAX;
}

/* Room for so many more bytes, at least one. */
static bool
make_room(ZklEtcdFrame *frame, size_t more)
{
	size_t		room = frame->have + more;
	uint8_t    *message;

	if (room == 0)
		room = 1;
	if (frame->message != NULL && room <= frame->room)
		return true;
	if (room < 2 * frame->room)
		room = 2 * frame->room <= frame->len ? 2 * frame->room : frame->len;
	message = realloc(frame->message, room);
	if (message == NULL)
		return false;
	frame->message = message;
	frame->room = room;
	return true;
}

ZklEtcdFrameResult
zkl_etcd_frame_take(ZklEtcdFrame *frame, const uint8_t **bytes, size_t *len)
{
	size_t		n;

	while (frame->nhead < ZKL_ETCD_FRAME_HEAD)
	{
		if (*len == 0)
			return ZKL_ETCD_FRAME_MORE;
		frame->head[frame->nhead++] = **bytes;
		(*bytes)++;
		(*len)--;
		if (frame->nhead == ZKL_ETCD_FRAME_HEAD && !read_head(frame))
		{
			/* whatever comes next is as bad */
			frame->nhead = ZKL_ETCD_FRAME_HEAD - 1;
			frame->head[0] = 0xff;
			return ZKL_ETCD_FRAME_BAD;
		}
	}

	n = frame->len - frame->have;
	if (n > *len)
		n = *len;
	if (!make_room(frame, n))
		return ZKL_ETCD_FRAME_BAD;
	memcpy(frame->message + frame->have, *bytes, n);
	frame->have += n;
	*bytes += n;
	*len -= n;
	return frame->have == frame->len ? ZKL_ETCD_FRAME_WHOLE : ZKL_ETCD_FRAME_MORE;
}

uint8_t *
zkl_etcd_frame_detach(ZklEtcdFrame *frame)
{
	uint8_t    *message = frame->message;

	assert(frame->nhead == ZKL_ETCD_FRAME_HEAD && frame->have == frame->len && message != NULL);
	memset(frame, 0, sizeof(*frame));
	return message;
}

void
zkl_etcd_frame_free(ZklEtcdFrame *frame)
{
	free(frame->message);
	memset(frame, 0, sizeof(*frame));
}

static int
hex_digit(char c)
{
	return c >= '0' && c <= '9' ? c - '0' :
		c >= 'a' && c <= 'f' ? c - 'a' + 10 :
		c >= 'A' && c <= 'F' ? c - 'A' + 10 : -1;
}

void
zkl_etcd_percent_decode(char *text)
{
	char	   *to = text;

	for (const char *from = text; *from != '\0'; from++)
	{
		unsigned char c = (unsigned char) *from;

		if (c == '%' && hex_digit(from[1]) >= 0 && hex_digit(from[2]) >= 0)
		{
			c = (unsigned char) (hex_digit(from[1]) << 4 | hex_digit(from[2]));
			from += 2;
		}
		*to++ = c < ' ' || c >= 0x7f ? '?' : (char) c;
	}
	/* protobuf-c's empty string cannot be written to */
	if (*to != '\0')
		*to = '\0';
}
