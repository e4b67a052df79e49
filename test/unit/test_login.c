/*-------------------------------------------------------------------------
 *
 * test_login.c
 *	  The relay's login, against replies that no ZooKeeper server sends.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdlib.h>
#include <unistd.h>

#include <openssl/evp.h>

#include "check.h"
#include "login_rig.h"

#define HANDSHAKE_REPLY_SIZE	41
#define CHALLENGE				"realm=\"zk-sasl-md5\",nonce=\"abc\",charset=utf-8,algorithm=md5-sess"

static char credentials_file[] = "/tmp/zklock-login-XXXXXX";

/* What the server sends */
static char script[2 * ZKL_TOKEN_MAX];
static size_t script_len;
static Rig	rig;

static void
add_uint32(size_t value)
{
	for (int shift = 24; shift >= 0; shift -= 8)
		script[script_len++] = (char) (value >> shift);
}

static void
begin_script(size_t timeout)
{
	memset(script, 0, sizeof(script));
	script_len = 0;
	add_uint32(HANDSHAKE_REPLY_SIZE - 4);
	add_uint32(0);
	add_uint32(timeout);
	script_len = HANDSHAKE_REPLY_SIZE;
}

static void
add_header(size_t len, size_t xid, size_t error, size_t token_len)
{
	add_uint32(len);
	add_uint32(xid);
	script_len += 8;
	add_uint32(error);
	add_uint32(token_len);
}

static void
add_token(const char *text)
{
	add_header(20 + strlen(text), 0, 0, strlen(text));
	script_len += snprintf(script + script_len, sizeof(script) - script_len, "%s", text);
}

static void
check_fails(const char *text, const char *what)
{
	bool		accepted = rig_login(&rig, &zkl_digest_md5, credentials_file, script, script_len);

	CHECK(!accepted && strstr(rig.failure.text, text) != NULL, "%s: %s", what, rig.failure.text);
}

static void
test_handshake(void)
{
	begin_script(4000);
	CHECK(rig_login(&rig, NULL, "", script, script_len), "without SASL, the handshake is all");
	check_fails("closed", "no SASL reply");
	CHECK_INT(rig.nsent[ZKL_SIDE_LIBRARY], HANDSHAKE_REPLY_SIZE,
			  "the library has the handshake's reply before SASL ends");

	begin_script(0);
	CHECK(!rig_login(&rig, &zkl_digest_md5, credentials_file, script, script_len) && rig.failure.text[0] == '\0',
		  "an expired session is no failure");
	CHECK(rig.nsent[ZKL_SIDE_LIBRARY] == HANDSHAKE_REPLY_SIZE && rig.nsent[ZKL_SIDE_SERVER] == RIG_HANDSHAKE_SIZE,
		  "the library learns of it, and SASL does not begin");

	script_len = sprintf(script, "HTTP/1.1 400 Bad Request");
	check_fails("is not a ZooKeeper server", "HTTP");
	CHECK_INT(rig.nsent[ZKL_SIDE_LIBRARY], 0, "the library gets nothing of it");
	script_len = sprintf(script, "\x15\x03\x03%c\x02\x02\x50", 0);
	check_fails("expects TLS", "a TLS alert");
	script_len = 0;
	add_uint32(0);
	check_fails("is not a ZooKeeper server", "an empty packet");
}

static void
test_replies(void)
{
	static const struct
	{
		size_t		len;
		size_t		xid;
		size_t		token_len;
		const char *what;
	}			malformed[] = {
		{16, 0, 0, "no room for a token"},
		{21, 0, 0, "bytes after the token"},
		{20, 0, 1, "a token beyond the packet"},
		{20, 1, 0, "the reply to another request"},
		{20 + ZKL_TOKEN_MAX + 1, 0, ZKL_TOKEN_MAX + 1, "a token that is too large"},
		{18, 0, UINT32_MAX - 1, "a length that wraps around"}
	};

	for (size_t i = 0; i < sizeof(malformed) / sizeof(malformed[0]); i++)
	{
		begin_script(4000);
		add_header(malformed[i].len, malformed[i].xid, 0, malformed[i].token_len);
		check_fails("malformed SASL reply", malformed[i].what);
	}

	begin_script(4000);
	add_token(CHALLENGE);
	script_len--;
	check_fails("closed", "the connection ends inside a token");
	script_len = HANDSHAKE_REPLY_SIZE + 22;
	check_fails("closed", "the connection ends inside a token's length");

	begin_script(4000);
	add_header(20 + ZKL_TOKEN_MAX, 0, 0, ZKL_TOKEN_MAX);
	memset(script + script_len, 'x', ZKL_TOKEN_MAX);
	script_len += ZKL_TOKEN_MAX;
	check_fails("does not offer SASL with DIGEST-MD5", "the largest token");
}

static void
test_digest(void)
{
	char		long_nonce[200];
	const char *challenges[] = {"nonce=\"", "nonce=\"\"", "nonce=\"abc", "nonce=\"a\\\"b\"", long_nonce};

	snprintf(long_nonce, sizeof(long_nonce), "nonce=\"%0129d\"", 0);
	for (size_t i = 0; i < sizeof(challenges) / sizeof(challenges[0]); i++)
	{
		begin_script(4000);
		add_token(challenges[i]);
		check_fails("does not offer SASL with DIGEST-MD5", "an unusable nonce");
	}

	begin_script(4000);
	add_token(CHALLENGE);
	add_token("rspauth=00000000000000000000000000000000");
	check_fails("did not prove", "a server that does not know the password");

	/* zookeeper.allowSaslFailedClients */
	begin_script(4000);
	add_token(CHALLENGE);
	add_header(20, 0, 0, UINT32_MAX);
	check_fails("refused the SASL user name or password", "a server that keeps a refused client");
}

/* In FIPS mode, OpenSSL offers no MD5. The earlier tests have started its random generator. */
static void
test_without_md5(void)
{
#if OPENSSL_VERSION_NUMBER >= 0x30000000L
	EVP_default_properties_enable_fips(NULL, 1);
	begin_script(4000);
	add_token(CHALLENGE);
	check_fails("needs MD5", "FIPS mode");
	EVP_default_properties_enable_fips(NULL, 0);
#endif
}

static void
test_quoted_user(void)
{
	static ZklToken token;
	ZklFailure	failure = {0};
	FILE	   *file = fopen(credentials_file, "w");
	void	   *state;

	if (file == NULL)
		abort();
	fputs("a\"b\\c:secret\n", file);
	fclose(file);
	state = zkl_digest_md5.start(credentials_file, "zk1", &token, &failure);
	token.len = sprintf(token.bytes, CHALLENGE);
	CHECK(zkl_digest_md5.step(state, 0, &token, &failure) == ZKL_SASL_CONTINUE &&
		  strstr(token.bytes, "username=\"a\\\"b\\\\c\",") != NULL,
		  "a quote and a backslash in the user's name are escaped");
	zkl_digest_md5.end(state);
}

int
main(void)
{
	int			fd = mkstemp(credentials_file);

	if (fd < 0 || dprintf(fd, "zklock:secret\n") < 0 || close(fd) != 0)
		return 1;
	test_handshake();
	test_replies();
	test_digest();
	test_without_md5();
	test_quoted_user();
	unlink(credentials_file);
	return check_done();
}
