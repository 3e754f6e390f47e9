# Runs the checks of tests/scripts/all.sh, and counts and prints their results.

logs=build/tests

# start_results NAME: starts the file build/tests/NAME.tsv. It has one line per test, with tabs
# between the result (pass, fail or skip), the name, and the reason for a skip.
start_results() {
	results=$logs/$1.tsv
	if ! { mkdir -p $logs && : >"$results"; }; then
		echo "cannot write to $logs; if root ran the tests before, run sudo make clean" >&2
		exit 1
	fi
}

# record RESULT NAME [REASON]
record() { printf '%s\t%s\t%s\n' "$1" "$2" "${3:-}" >>"$results" || exit 1; }

# count RESULT
count() { grep -c "^$1" "$results"; }

# check NAME COMMAND…: runs a command that counts as one test. Exit code 77 means that this machine
# cannot run it, for the reason in its last line of output.
check() {
	local name=$1 log=$logs/$1.log began=$SECONDS
	shift
	"$@" >"$log" 2>&1
	case $? in
	0)
		record pass "$name"
		printf 'ok    %-40s %4d s\n' "$name" $((SECONDS - began))
		;;
	77)
		record skip "$name" "$(tail -n 1 "$log")"
		printf 'skip  %s\n' "$name"
		;;
	*)
		record fail "$name"
		tail -n 200 "$log"
		printf 'FAIL  %-40s %4d s\n' "$name" $((SECONDS - began))
		return 1
		;;
	esac
}

# go_test NAME ARGUMENT…: runs go test, and saves its full output in build/tests/NAME.json. It skips
# go vet, which the linter runs. If the variable part is set, it is shown after the package's name.
go_test() {
	local name=$1
	shift
	go test -json -count=1 -vet=off -timeout 40m "$@" 2>&1 |
		tee "$logs/$name.json" |
		"$tally" "$results" "${part:-}"
	case ${PIPESTATUS[*]} in
	"0 0 0") ;;
	*" 3") ;; # tally has recorded what failed
	*) record fail "$name" ;;
	esac
}

# build_tally DIR: builds the program that go_test needs.
build_tally() {
	tally=$1/tally
	go build -o "$tally" ./tests/scripts/tally
}

declare -A background_tests=() # the names of those that are running, by process ID

# start_go_test NAME ARGUMENT…: starts go_test in the background. Follow it with wait_for_go_tests.
start_go_test() {
	(
		trap - INT QUIT # a background job would otherwise ignore Ctrl-C
		go_test "$@"
	) &
	background_tests[$!]=$1
}

wait_for_go_tests() {
	local pid
	for pid in "${!background_tests[@]}"; do
		wait "$pid" || record fail "${background_tests[$pid]}"
	done
	background_tests=()
}

# list_skips prints each reason once, with the first few tests that were skipped for it.
list_skips() {
	awk -F'\t' -v shown=3 '
		$1 == "skip" && ++count[$3] <= shown { names[$3] = names[$3] "    " $2 "\n" }
		END {
			for (reason in count) {
				printf "  %s\n%s", reason, names[reason]
				if (count[reason] > shown) printf "    and %d more\n", count[reason] - shown
			}
		}' "$results"
}

# finish prints the summary and exits.
finish() {
	local status=0
	printf '== finished after %d:%02d\n' $((SECONDS / 60)) $((SECONDS % 60))
	if [ "$(count skip)" -gt 0 ]; then
		echo "Skipped on this machine ($results has the full list):"
		list_skips
		if [ -n "${NO_SKIPS:-}" ]; then
			echo "FAIL: NO_SKIPS is set, so nothing may be skipped"
			status=1
		fi
	fi
	if [ "$(count fail)" -gt 0 ]; then
		echo "Failed ($logs has the full output):"
		awk -F'\t' '$1 == "fail" { print "  " $2 }' "$results"
		status=1
	fi
	echo "$(count pass) passed, $(count fail) failed, $(count skip) skipped"
	exit $status
}
