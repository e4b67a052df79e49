# shellcheck shell=bash
#
# archive.sh - use packages of another Debian suite or architecture without installing them.
#
# Sourced after lib.sh.

zkl_own_suite() { sed -n 's/^VERSION_CODENAME=//p' /etc/os-release; }

# Print the archive that this machine uses for its own suite.
# shellcheck disable=SC2016 # the names in the format are apt's
zkl_archive() {
	apt-get indextargets --format '$(REPO_URI) $(CODENAME)' 'Created-By: Packages' |
		awk -v own="$(zkl_own_suite)" '$2 == own && !found++ { print $1 }'
}

# zkl_other_apt DIR ARCHITECTURE [SUITE]: set the array "apt" to an apt-get with its own state in DIR.
# Without a suite, it has this machine's sources.
zkl_other_apt() {
	mkdir -p "$1"/{lists/partial,archives/partial,empty}
	touch "$1/status"
	apt=(apt-get -q -o "APT::Architecture=$2" -o "APT::Architectures=$2" -o "Dir::State::lists=$1/lists"
		-o "Dir::State::status=$1/status" -o "Dir::Cache=$1" -o Acquire::Check-Valid-Until=false)
	if [ $# -ge 3 ]; then
		echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $(zkl_archive) $3 main" >"$1/sources.list"
		apt+=(-o "Dir::Etc::sourcelist=$1/sources.list" -o "Dir::Etc::sourceparts=$1/empty")
	fi
	zkl_quietly "apt-get update" "${apt[@]}" update
}

# zkl_unpack ROOT FILE...: unpack the packages, and make their absolute links stay within ROOT.
zkl_unpack() {
	local package link
	for package in "${@:2}"; do
		dpkg-deb -x "$package" "$1"
	done
	find "$1" -lname '/*' | while read -r link; do
		ln -sfn "$1$(readlink "$link")" "$link"
	done
}
