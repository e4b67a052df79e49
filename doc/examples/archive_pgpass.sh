#!/bin/sh
#
# archive_pgpass.sh - store the password with which pg_cron logs in as archiver; see doc/archive.md.
#
# Run it as the user postgres, with the password as its input:
#
#   printf '%s\n' "$password" | sh archive_pgpass.sh
#
# libpq takes the first line that matches, so the new line comes first. It replaces an earlier one.

set -eu
umask 077
file=${PGPASSFILE:-$HOME/.pgpass}

IFS= read -r password || :
if [ -z "$password" ]; then
	echo 'archive_pgpass.sh: the password is empty' >&2
	exit 1
fi

new=$(mktemp "$file.XXXXXX")
trap 'rm -f "$new"' EXIT

# In this file, a colon or a backslash needs a backslash before it.
printf '%s\n' "$password" | sed -e 's/[\\:]/\\&/g' -e 's/^/localhost:*:*:archiver:/' >"$new"
if [ -e "$file" ]; then
	sed '/^localhost:\*:\*:archiver:/d' "$file" >>"$new"
fi
mv "$new" "$file"
