/*-------------------------------------------------------------------------
 *
 * sasl.h
 *	  The values of zklock.sasl.
 *
 * Pure.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_SASL_H
#define ZKL_SASL_H

typedef enum ZklSasl
{
	ZKL_SASL_OFF = 0,
	ZKL_SASL_DIGEST_MD5,
	ZKL_SASL_GSSAPI
} ZklSasl;

#endif							/* ZKL_SASL_H */
