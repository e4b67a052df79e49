# shellcheck shell=bash
#
# builds.sh - keep the products of make from one run of test/run to the next.
#
# Each run builds in its own copy of the checkout. After a successful build it packs the products into
# an archive, with the fingerprint of the build and the checksums of the C files and headers. The next run
# unpacks the archive if its own fingerprint is the same, and make rebuilds what depends on the files that
# differ. The modification times in the checkout play no part.
#
# The fingerprint covers all other inputs: the commands of a complete build, and with them the flags
# and the list of files; the compilers; the names of the project's headers; and the system's headers.
#
# The archives are in test/build/kept. They are replaced by renaming, so concurrent runs need no lock.
#
# Sourced after lib.sh.

# zkl_kept_builds VARIANT: print the directory of the archives. Each configuration has its own, so that
# alternating between two does not discard a build.
zkl_kept_builds() {
	printf '%s\n' "$ZKL_ROOT/test/build/kept/$(cksum <<<"$PGCONFIG ${CC:-} ${COPT-default} $1" | cut -d ' ' -f 1)"
}

# Print the fingerprint of a build. The arguments are those of make.
zkl_fingerprint() {
	local commands compiler searched='' directories
	commands=$(make -s --dry-run --always-make "$@" 2>&1) || return
	{
		printf '%s\n' "$commands"
		find src test -name '*.h' | sort
		while read -r compiler; do
			"$compiler" --version
			searched+=$("$compiler" -E -v -x c /dev/null 2>&1 | sed -n 's,^ \(/[^ ]*\)$,\1,p')$'\n'
		done < <(awk '/ -o / && $1 !~ /^-/ { print $1 }' <<<"$commands" | sort -u)
		mapfile -t directories < <({ echo "$searched"; grep -oP ' (-I|-isystem) ?\K/\S+' <<<"$commands"; } | grep . | sort -u)
		find -H "${directories[@]}" -name '*.h' -printf '%p %s %C@\n' || true
	} 2>/dev/null | sha256sum
}

# zkl_restore_build NAME MAKE_ARGUMENT...: unpack the kept products of that build into the current
# directory, if they are valid. The caller must then run make.
zkl_restore_build() {
	local archive=$ZKLOCK_WORK/kept/$1.tar stamp=.$1
	shift
	[ -d "$ZKLOCK_WORK/kept" ] || return 0
	zkl_fingerprint "$@" >"$stamp.fingerprint" || return 0
	find src test -name '*.[ch]' -print0 | xargs -0 sha256sum | sort >"$stamp.sources"
	tar -xOf "$archive" "$stamp.fingerprint" 2>/dev/null | cmp -s - "$stamp.fingerprint" || return 0
	tar -xOf "$archive" "$stamp.sources" >"$stamp.before" 2>/dev/null || return 0

	# The products become newer than all sources, except those that changed.
	tar -xvf "$archive" --exclude="$stamp.*" | xargs -r -d '\n' touch -d '1 second ago'
	comm -23 "$stamp.sources" "$stamp.before" | cut -d ' ' -f 3- | xargs -r -d '\n' touch
}

# zkl_keep_build NAME FIND_ARGUMENT...: pack the files that find selects. Call it only after make has
# succeeded, because a failed compilation leaves the old object in place.
zkl_keep_build() {
	local archive=$ZKLOCK_WORK/kept/$1.new stamp=.$1
	shift
	[ -s "$stamp.fingerprint" ] && ! cmp -s "$stamp.sources" "$stamp.before" || return 0
	find "$@" | tar -cf "$archive.partial" "$stamp.fingerprint" "$stamp.sources" -T -
	mv "$archive.partial" "$archive"
}

# zkl_store_builds FROM TO: copy the new archives of a run into the checkout. It fails if the checkout
# cannot be written.
zkl_store_builds() {
	local archive name copy
	for archive in "$1"/*.new; do
		[ -f "$archive" ] || continue
		name=$(basename "$archive" .new)
		mkdir -p "$2" && copy=$(mktemp "$2/$name.XXXXXX") || return
		if ! { cat "$archive" >"$copy" && chmod 644 "$copy" && mv -f "$copy" "$2/$name.tar"; }; then
			rm -f "$copy"
			return 1
		fi
	done
}
