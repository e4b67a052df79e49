# shellcheck shell=bash
#
# coverage.sh - measure which lines of src the tests execute, for "test/run --coverage".
#
# gcov writes its counters when a process exits, and the tests kill many processes. In clang's continuous
# mode, the counters are in a mapped file instead. They survive SIGKILL, and all processes of one program
# share that file.
#
# Only the build of test/run has counters. A test that builds another release or a planted bug uses its
# own flags, so that code does not count.
#
# Sourced after lib.sh.

# Print the compiler. It records each source with its path in the checkout, also for the unit tests, which
# are built in their own directory. So a kept build fits each copy of the checkout.
#
# llvm derives some counts from others by subtraction. The updates are atomic, because a lost update
# would make such a count wrong.
#
# llvm adds up the counts of a function only if it has the same structure in both programs. With
# _FORTIFY_SOURCE, which the unit tests lack, snprintf() is a macro that changes that structure.
zkl_coverage_compiler() {
	echo clang-22 -fprofile-instr-generate -fcoverage-mapping -fprofile-update=atomic \
		-mllvm -runtime-counter-relocation -fcoverage-compilation-dir=. -fcoverage-prefix-map=../../src=src \
		-Wp,-U_FORTIFY_SOURCE -Wno-unused-command-line-argument -Wno-ignored-attributes -Wno-unknown-warning-option
}

# Stop unless clang can link a program with counters, and llvm's tools are there.
zkl_need_coverage_tools() {
	local missing='--coverage needs clang-22 with its profile runtime, llvm-profdata-22 and llvm-cov-22'
	command -v llvm-profdata-22 >/dev/null || fail "$missing"
	command -v llvm-cov-22 >/dev/null || fail "$missing"
	clang-22 -fprofile-instr-generate -x c -o /dev/null - <<<'int main(void) { return 0; }' 2>/dev/null || fail "$missing"
}

# Let all later processes count.
zkl_start_coverage() {
	export LLVM_PROFILE_FILE=$ZKLOCK_WORK/profiles/%m%c.profraw
	mkdir -p "$ZKLOCK_WORK/profiles"
}

# Run llvm-cov without its warning about mismatched data. It counts the copies of inline functions that one
# file includes and never calls, and the report takes those functions from the files that do call them.
zkl_llvm_cov() {
	{ llvm-cov-22 "$@" 2>&1 >&3 | sed '/functions have mismatched data/d; /^.\[0m$/d' >&2; } 3>&1
}

# zkl_write_coverage DIRECTORY: write llvm-cov's reports on the build in the current directory.
zkl_write_coverage() {
	local profile=$ZKLOCK_WORK/coverage.profdata program
	# These are the system's headers, the unit tests' own files, and the generated code.
	local ignored='^/|^[^/]*$|^\.\./|\.pb-c\.[ch]$'
	local arguments=(zklock.so -instr-profile "$profile" "-ignore-filename-regex=$ignored")
	local show=(show -show-instantiations=false)

	for program in zklock_*.so zklock-run test/unit/build/test_*; do
		[ ! -x "$program" ] || arguments+=(-object "$program")
	done
	# The empty profile lets a selection that has started no program report that nothing was executed.
	: >"$ZKLOCK_WORK/profiles/empty.proftext"
	mkdir -p "$1" &&
		llvm-profdata-22 merge -sparse -o "$profile" "$ZKLOCK_WORK"/profiles/* &&
		zkl_llvm_cov report "${arguments[@]}" >"$1/files.txt" &&
		zkl_llvm_cov "${show[@]}" "${arguments[@]}" >"$1/lines.txt" &&
		zkl_llvm_cov "${show[@]}" "${arguments[@]}" -show-branches=count -format=html -output-dir "$1"
}

# zkl_print_coverage FILE: add up the rows of "llvm-cov report" for each folder of src.
zkl_print_coverage() {
	awk '
		function add(folder, column) {
			for (column = 5; column <= 12; column++)
				sum[folder, column] += $column
		}
		function share(folder, column, all) {
			all = sum[folder, column]
			return all == 0 ? "-" : sprintf("%.1f %%", 100 * (all - sum[folder, column + 1]) / all)
		}
		function row(folder) {
			return sprintf("%-24s %8s %7d %9s %7d %10s %7d", folder, share(folder, 8), sum[folder, 9],
				share(folder, 11), sum[folder, 12], share(folder, 5), sum[folder, 6])
		}
		# The columns 5, 8 and 11 have the functions, lines and branches. The next ones have those missed.
		$1 ~ /\.[ch]$/ && NF == 13 {
			folder = "src/" $1
			sub(/\/[^\/]*$/, "", folder)
			folders[folder]
			add(folder)
			add("all")
		}
		END {
			printf "%-24s %8s %7s %9s %7s %10s %7s\n", "executed in", "lines", "missed", "branches", "missed", "functions", "missed"
			fflush()
			for (folder in folders)
				print row(folder) | "LC_ALL=C sort"
			close("LC_ALL=C sort")
			print row("all")
		}' "$1"
}
