/*-------------------------------------------------------------------------
 *
 * fuzz_login.c
 *	  libFuzzer target: what a ZooKeeper server sends to the relay before the library's requests.
 *
 * The first byte chooses what the rest is. TLS is OpenSSL's to parse, and the tokens of Kerberos are
 * that library's. The relay does not look at a server's later bytes.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdlib.h>
#include <unistd.h>

#include "login_rig.h"

#define MUST(condition) \
	do { \
		if (!(condition)) \
		{ \
			fprintf(stderr, "%s:%d: %s\n", __FILE__, __LINE__, #condition); \
			abort(); \
		} \
	} while (0)

#define PASSWORD	"\xc3\xa4-never-shown"

int			LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* A file without a name, with the longest credentials. Each character of the user name needs an escape. */
static const char *
credentials_file(void)
{
	static char path[64];
	char		name[] = "/tmp/zklock-fuzz-XXXXXX";
	char		line[255];
	int			fd;

	if (path[0] != '\0')
		return path;
	fd = mkstemp(name);
	memset(line, '"', sizeof(line));
	memcpy(line + sizeof(line) - sizeof(PASSWORD), ":" PASSWORD, sizeof(PASSWORD));
	MUST(fd >= 0 && unlink(name) == 0 && write(fd, line, sizeof(line)) == sizeof(line));
	snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
	return path;
}

static char *
put_uint32(char *to, size_t value)
{
	for (int shift = 24; shift >= 0; shift -= 8)
		*to++ = (char) (value >> shift);
	return to;
}

/* Write a valid SASL reply with this token. Returns its end. */
static char *
put_reply(char *to, const uint8_t *token, size_t len)
{
	to = put_uint32(to, 20 + len);
	memset(to, 0, 16);
	return mempcpy(put_uint32(to + 16, len), token, len);
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const char handshake[41] = {0, 0, 0, 37, 0, 0, 0, 0, 0, 0, 1, 0};
	char	   *bytes;
	char	   *end;
	size_t		half = size / 2;
	Rig			rig;

	if (size == 0)
		return 0;
	bytes = malloc(size + 128);
	MUST(bytes != NULL);

	/* All bytes, those after a valid handshake, or only the two tokens */
	end = data[0] % 3 == 0 ? bytes : mempcpy(bytes, handshake, sizeof(handshake));
	if (data[0] % 3 == 2)
		end = put_reply(put_reply(end, data + 1, half), data + 1 + half, size - 1 - half);
	else
		end = mempcpy(end, data + 1, size - 1);

	/* The fuzzer does not know the password. */
	MUST(!rig_login(&rig, &zkl_digest_md5, credentials_file(), bytes, end - bytes));
	MUST(rig.failure.cause != ZKL_TROUBLE_CREDENTIALS_FILE && strstr(rig.failure.text, PASSWORD) == NULL);
	MUST(rig.nsent[ZKL_SIDE_LIBRARY] <= 128 && rig.nsent[ZKL_SIDE_SERVER] <= 2048);
	free(bytes);
	return 0;
}
