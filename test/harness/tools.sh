# shellcheck shell=bash
#
# tools.sh - check for the programs and libraries that a run needs, wherever they came from.
#
# The checks need lib.sh, and PGCONFIG must be set.

# Succeed if the server of a ZooKeeper is installed where ZkEnsemble.pm looks for it.
zkl_has_zookeeper() { [ -n "${ZKLOCK_ZOOKEEPER_CLASSPATH:-}" ] || [ -e /usr/share/java/zookeeper.jar ]; }

# zkl_use_recommended_zookeeper COMMAND...: replace this process with COMMAND under test/long/recommended.
# Do nothing if the coordinator is etcd, or if ZKLOCK_ZOOKEEPER_CLASSPATH already names a ZooKeeper.
#
# This is for long runs of random faults. Debian 12's ZooKeeper can lose writes under them, and ticks then
# run again. The current directory must be the root of the checkout.
zkl_use_recommended_zookeeper() {
	[ "${ZKLOCK_COORDINATOR:-zookeeper}" = zookeeper ] || return 0
	[ -n "${ZKLOCK_ZOOKEEPER_CLASSPATH:-}" ] || exec test/long/recommended "$@"
}

# Print the version of etcd, or nothing if there is no etcd.
zkl_etcd_version() {
	{ PATH=${ZKLOCK_ETCD_BIN:+$ZKLOCK_ETCD_BIN:}$PATH etcd --version 2>/dev/null || true; } | sed -n 's/^etcd Version: //p'
}

# Fail if there is an etcd that cannot start. Its tests would otherwise be skipped, as if there were none.
zkl_check_etcd() {
	local program=${ZKLOCK_ETCD_BIN:+$ZKLOCK_ETCD_BIN/etcd} output
	[ -n "$program" ] || program=$(command -v etcd) || return 0
	output=$("$program" --version 2>&1) || true
	[[ $output = *'etcd Version: '* ]] || fail "$program does not start: $output"
}

# zkl_missing_tools COORDINATOR...: print one line for each thing that is missing to build zklock and
# to run it with these coordinators.
zkl_missing_tools() {
	local bin module coordinator version
	if ! bin=$("$PGCONFIG" --bindir 2>/dev/null); then
		echo "PostgreSQL's pg_config: there is no $PGCONFIG"
	elif [ ! -x "$bin/postgres" ]; then
		echo "PostgreSQL's server: there is no $bin/postgres"
	fi
	if command -v perl >/dev/null; then
		for module in HTTP::Tiny JSON::PP Time::HiRes; do
			perl "-M$module" -e 1 2>/dev/null || echo "the Perl module $module"
		done
	else
		echo "the program perl"
	fi
	for coordinator; do
		if [ "$coordinator" = etcd ]; then
			version=$(zkl_etcd_version)
			case $version in
				'') echo "the program etcd, on the PATH or in ZKLOCK_ETCD_BIN" ;;
				[0-2].* | 3.[0-3].*) echo "etcd 3.4 or later: the program etcd has version $version" ;;
			esac
		else
			command -v java >/dev/null || echo "the program java, for ZooKeeper"
			zkl_has_zookeeper || echo "ZooKeeper's server, in /usr/share/java/zookeeper.jar or ZKLOCK_ZOOKEEPER_CLASSPATH"
		fi
	done
	command -v make >/dev/null || { echo "the program make"; return; }
	# The Makefile knows the compiler and the libraries. A dry run writes nothing. It runs in another
	# directory, because the Makefile does not check the libraries of a part that is already built.
	for coordinator; do
		LC_ALL=C make -s --dry-run -C "$ZKL_ROOT/doc" -f "$ZKL_ROOT/Makefile" check-parts \
			PG_CONFIG="$PGCONFIG" ${CC:+CC="$CC"} "WITH_${coordinator^^}=yes" 2>&1 |
			sed -n 's/^.*\*\*\* \(.*\)\.  Stop\.$/for the build: \1/p' || true
	done | uniq
}

# zkl_need_tools COORDINATOR...: fail with the list of all that is missing, if anything is.
zkl_need_tools() {
	local missing
	missing=$(zkl_missing_tools "$@")
	[ -z "$missing" ] || fail "these are missing:"$'\n'"  ${missing//$'\n'/$'\n'  }"
}
