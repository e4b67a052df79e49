/*-------------------------------------------------------------------------
 *
 * digest.c
 *	  The SASL mechanism DIGEST-MD5 (RFC 2831), as far as ZooKeeper uses it.
 *
 * The client sends an empty token, and the server a challenge with a nonce. The client answers
 * with a nonce of its own and a proof that it knows the password. The server then sends its proof.
 *
 * Cyrus SASL is not used, because its development branch has dropped this mechanism.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdlib.h>
#include <string.h>

#include <openssl/evp.h>
#include <openssl/rand.h>

#include "common/readfile.h"
#include "zookeeper/relay/mechanism.h"

/* These are constants in ZooKeeper's server. */
#define REALM		"zk-sasl-md5"
#define URI			"zookeeper/" REALM

#define MD5_SIZE	16
#define HEX_SIZE	(2 * MD5_SIZE + 1)

/* Java's nonce has 40 characters. */
#define NONCE_MAX	128

typedef struct Digest
{
	char		credentials[ZKL_CREDENTIALS_SIZE];	/* user:password */
	char		nonce[NONCE_MAX + 1];
	char		own_nonce[HEX_SIZE];
	char		server_proof[HEX_SIZE]; /* that is expected */
} Digest;

static void
write_hex(const unsigned char bytes[MD5_SIZE], char hex[HEX_SIZE])
{
	for (int i = 0; i < MD5_SIZE; i++)
		snprintf(hex + 2 * i, 3, "%02x", bytes[i]);
}

static bool
md5_hex(const char *text, size_t len, char hex[HEX_SIZE])
{
	unsigned char sum[MD5_SIZE];

	if (EVP_Digest(text, len, sum, NULL, EVP_md5(), NULL) != 1)
		return false;
	write_hex(sum, hex);
	return true;
}

/*
 * Copy a user name or password in the form in which it is hashed: as ISO 8859-1 if that has all its
 * characters, and otherwise as UTF-8. Returns the end of the copy, which is never longer.
 */
static char *
copy_for_hash(char *to, const char *text, size_t len)
{
	const unsigned char *from = (const unsigned char *) text;
	char	   *end = to;

	for (size_t i = 0; i < len; i++)
	{
		if (from[i] < 0x80)
			*end++ = text[i];
		else if ((from[i] & 0xFE) == 0xC2 && i + 1 < len && (from[i + 1] & 0xC0) == 0x80)
		{
			*end++ = (char) (from[i] << 6 | (from[i + 1] & 0x3F));
			i++;
		}
		else
			return mempcpy(to, text, len);
	}
	return end;
}

/* "method" is "AUTHENTICATE" for the client's proof, and "" for the server's. */
static bool
compute_proof(const Digest *digest, const char *method, char proof[HEX_SIZE])
{
	const char *password = strchr(digest->credentials, ':') + 1;
	char		text[ZKL_CREDENTIALS_SIZE + NONCE_MAX];
	unsigned char secret[MD5_SIZE] = {0};
	char		a1[HEX_SIZE];
	char		a2[HEX_SIZE];
	char	   *end;
	bool		computed;

	end = stpcpy(copy_for_hash(text, digest->credentials, password - digest->credentials), REALM ":");
	end = copy_for_hash(end, password, strlen(password));
	computed = EVP_Digest(text, end - text, secret, NULL, EVP_md5(), NULL) == 1;
	end = mempcpy(text, secret, MD5_SIZE);
	computed = computed &&
		md5_hex(text, MD5_SIZE + sprintf(end, ":%s:%s", digest->nonce, digest->own_nonce), a1) &&
		md5_hex(text, sprintf(text, "%s:" URI, method), a2) &&
		md5_hex(text, sprintf(text, "%s:%s:00000001:%s:auth:%s", a1, digest->nonce, digest->own_nonce, a2), proof);
	explicit_bzero(text, sizeof(text));
	explicit_bzero(secret, sizeof(secret));
	explicit_bzero(a1, sizeof(a1));
	return computed;
}

/* Take the nonce from a challenge. Returns false if there is none, or it would need escapes. */
static bool
read_nonce(Digest *digest, const char *challenge)
{
	const char *nonce = strstr(challenge, "nonce=\"");
	size_t		len;

	if (nonce == NULL)
		return false;
	nonce += strlen("nonce=\"");
	len = strcspn(nonce, "\"\\");
	if (len == 0 || len > NONCE_MAX || nonce[len] != '"')
		return false;
	memcpy(digest->nonce, nonce, len);
	digest->nonce[len] = '\0';
	return true;
}

static bool
answer_challenge(Digest *digest, ZklToken *token, ZklFailure *failure)
{
	unsigned char random[MD5_SIZE];
	char		proof[HEX_SIZE];
	char	   *end;

	if (!read_nonce(digest, token->bytes))
		return zkl_fail(failure, ZKL_TROUBLE_LOGIN,
						"the server does not offer SASL with DIGEST-MD5; check zklock.sasl");
	if (RAND_bytes(random, sizeof(random)) != 1)
		return zkl_fail(failure, ZKL_TROUBLE_LOGIN, "OpenSSL could not generate a nonce");
	write_hex(random, digest->own_nonce);
	if (!compute_proof(digest, "AUTHENTICATE", proof) || !compute_proof(digest, "", digest->server_proof))
		return zkl_fail(failure, ZKL_TROUBLE_LOGIN,
						"DIGEST-MD5 needs MD5, which OpenSSL does not provide in FIPS mode");

	end = stpcpy(token->bytes, "charset=utf-8,username=\"");
	for (const char *p = digest->credentials; *p != ':'; p++)
	{
		if (*p == '"' || *p == '\\')
			*end++ = '\\';
		*end++ = *p;
	}
	end += sprintf(end,
				   "\",realm=\"" REALM "\",nonce=\"%s\",nc=00000001,cnonce=\"%s\","
				   "digest-uri=\"" URI "\",response=%s,qop=auth",
				   digest->nonce, digest->own_nonce, proof);
	token->len = end - token->bytes;
	return true;
}

static ZklSaslStep
digest_step(void *state, int round, ZklToken *token, ZklFailure *failure)
{
	Digest	   *digest = state;

	if (round == 0)
		return answer_challenge(digest, token, failure) ? ZKL_SASL_CONTINUE : ZKL_SASL_FAILED;
	if (token->len == 0)
		zkl_fail(failure, ZKL_TROUBLE_LOGIN,
				 "the server refused the SASL user name or password in zklock.credentials_file");
	else if (strncmp(token->bytes, "rspauth=", 8) != 0 || strcmp(token->bytes + 8, digest->server_proof) != 0)
		zkl_fail(failure, ZKL_TROUBLE_LOGIN, "the server did not prove that it knows the SASL password");
	else
		return ZKL_SASL_DONE;
	return ZKL_SASL_FAILED;
}

static void
digest_end(void *state)
{
	explicit_bzero(state, sizeof(Digest));
	free(state);
}

static void *
digest_start(const char *credentials_file, const char *host, ZklToken *token, ZklFailure *failure)
{
	Digest	   *digest = calloc(1, sizeof(Digest));
	const char *wrong;

	(void) host;
	if (digest == NULL)
	{
		zkl_fail(failure, ZKL_TROUBLE_CONNECTION, "out of memory");
		return NULL;
	}
	wrong = zkl_credentials_read(credentials_file, digest->credentials);
	if (wrong != NULL)
	{
		zkl_fail(failure, ZKL_TROUBLE_CREDENTIALS_FILE, "zklock.credentials_file %s", wrong);
		digest_end(digest);
		return NULL;
	}
	token->len = 0;
	return digest;
}

const ZklMechanism zkl_digest_md5 = {.start = digest_start, .step = digest_step, .end = digest_end};
