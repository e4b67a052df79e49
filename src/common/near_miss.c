/*-------------------------------------------------------------------------
 *
 * near_miss.c
 *	  Recognize names of settings whose prefix was meant to be "zklock.".
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "common/near_miss.h"

#include <string.h>

#define WORD		"zklock"
#define WORD_LEN	(sizeof(WORD) - 1)

/* Only this much of a prefix or a last component is compared. */
#define PART_SIZE	256

/* Copy the ASCII characters before "end" in lower case. */
static void
copy_ascii(char part[PART_SIZE], const char *from, const char *end)
{
	size_t		n = 0;

	for (; from < end && n < PART_SIZE - 1; from++)
		if ((unsigned char) *from < 0x80)
			part[n++] = (char) (*from >= 'A' && *from <= 'Z' ? *from - 'A' + 'a' : *from);
	part[n] = '\0';
}

/* Split a name at its last dot. Returns false if it has none. */
static bool
split(const char *name, char prefix[PART_SIZE], char last[PART_SIZE])
{
	const char *dot = strrchr(name, '.');

	if (dot == NULL)
		return false;
	copy_ascii(prefix, name, dot);
	copy_ascii(last, dot + 1, dot + strlen(dot));
	return true;
}

static bool
is_close(const char *prefix)
{
	const char *word = WORD;
	size_t		len = strlen(prefix);
	size_t		first = 0;
	size_t		last = WORD_LEN - 1;
	size_t		differences = 0;

	while (first < WORD_LEN && prefix[first] == word[first])
		first++;
	if (len == WORD_LEN + 1)
		return strcmp(prefix + first + 1, word + first) == 0;
	if (len == WORD_LEN - 1)
		return strcmp(prefix + first, word + first + 1) == 0;
	if (len != WORD_LEN)
		return false;

	for (size_t i = first; i < WORD_LEN; i++)
	{
		if (prefix[i] != word[i])
		{
			differences++;
			last = i;
		}
	}
	return differences <= 1 ||
		(differences == 2 && prefix[first] == word[last] && prefix[last] == word[first]);
}

bool
zkl_prefix_is_mistyped(const char *name)
{
	char		prefix[PART_SIZE] = "";
	char		last[PART_SIZE];

	return split(name, prefix, last) && is_close(prefix);
}

const char *
zkl_near_miss_of(const char *name)
{
	char		prefix[PART_SIZE] = "";
	char		last[PART_SIZE];

	if (!split(name, prefix, last) || (strstr(prefix, WORD) == NULL && !is_close(prefix)))
		return NULL;
	if (strcmp(last, "root") == 0)
		return "zklock.root";
	return strcmp(last, "hosts") == 0 ? "zklock.hosts" : NULL;
}
