/*
 * invariant.inc
 *	  An assertion with a name, so that test/model/check can tell which one has failed.
 *
 * A model declares each name as a hidden variable, which stays 0. spin prints the failed expression,
 * and the name is its first word.
 *
 * Copyright (c) 2026, zklock developers
 */
#define invariant(name, condition)	assert(name || (condition))
