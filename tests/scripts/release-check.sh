#!/usr/bin/env bash
# make release-check: runs the targets in longer-runs.txt one after another, and prints a table of
# their latest results. It exits with 1 if the table has a failure.
#
#   release-check.sh             run the targets that have neither passed nor failed yet
#   release-check.sh TARGET…     run these targets, whatever their results
#   release-check.sh --table     only print the table
#   release-check.sh --nightly   list the targets of the nightly workflow
#
# The results and logs stay in build/release-check, also across commits. Remove it to start over.
set -u
cd "$(dirname "$0")/../.." || exit 1
export LC_ALL=C.UTF-8 NO_SKIPS=1 PATH=$PATH:/usr/local/go/bin:/usr/sbin:/sbin:$PWD/build/tools
export PERCENT=${PERCENT:-100}
umask 022 # some tests compare file modes, or share files with other users

list=tests/scripts/longer-runs.txt
dir=build/release-check
results=$dir/results.tsv # one line per run, with the columns of the table

list_targets() { awk '/^[a-z]/ { print $1 }' $list; }

latest_row() { grep -s "^$1"$'\t' $results | tail -n 1; }

latest_result() { latest_row "$1" | cut -f 2; }

is_available() {
	case $1 in
	-) true ;;
	root) [ "$(id -u)" = 0 ] ;;
	fuse) [ -c /dev/fuse ] ;;
	history) [ "$(git rev-parse --is-shallow-repository 2>/dev/null)" = false ] ;;
	*) command -v "$1" >/dev/null ;;
	esac
}

list_unmet_needs() {
	local need needs
	needs=$(awk -v target="$1" '$1 == target { print $3 }' $list)
	for need in ${needs//,/ }; do
		is_available "$need" || echo "$need"
	done
}

# A target that has failed keeps its seed, because another one could pass without a fix.
choose_seed() {
	if [ "$(latest_result "$1")" = FAILED ]; then
		latest_row "$1" | cut -f 4
	else
		shuf -i 2-2000000000 -n 1
	fi
}

# It also keeps its length, because a shorter run could end before the round that failed.
choose_percent() {
	local failed_percent=0
	if [ "$(latest_result "$1")" = FAILED ]; then
		failed_percent=$(latest_row "$1" | cut -f 5 | tr -d %)
	fi
	echo $((PERCENT > failed_percent ? PERCENT : failed_percent))
}

run_target() {
	local target=$1 began=$SECONDS commit seed percent log unmet result note=
	commit=$(git describe --always --dirty --exclude '*' 2>/dev/null) || commit=unknown
	seed=${SEED:-$(choose_seed "$target")}
	percent=$(choose_percent "$target")
	log=$(mktemp "$dir/$target-XXXX.log") || exit 1
	unmet=$(list_unmet_needs "$target" | paste -s -d ,)

	echo "== make $target SEED=$seed PERCENT=$percent >$log"
	if [ -n "$unmet" ]; then
		result="could not run"
		note="needs $unmet"
	elif make --no-print-directory "$target" SEED="$seed" PERCENT="$percent" </dev/null >"$log" 2>&1; then
		result=passed
	elif grep -q '^govulncheck: fetching vulnerabilities' "$log"; then
		result="could not run"
		note="needs access to Go's vulnerability database"
	else
		result=FAILED
		note=$log
		tail -n 30 "$log"
	fi
	echo "$target: $result"

	if [ "$result" = "could not run" ] && [ "$(latest_result "$target")" = FAILED ]; then
		echo "$target $note, so its failure stands"
		return
	fi
	printf '%s\t%s\t%s\t%s\t%s%%\t%d s\t%s\n' \
		"$target" "$result" "$commit" "$seed" "$percent" $((SECONDS - began)) "$note" >>$results || exit 1
}

print_table() {
	local target
	for target in $(list_targets); do
		latest_row "$target" | grep . || printf '%s\tnot run yet\n' "$target"
	done | awk -F'\t' -v row='%-18s %-14s %-15s %10s %7s %8s  %s\n' '
		BEGIN { printf row, "TARGET", "RESULT", "COMMIT", "SEED", "LENGTH", "TIME", "NOTE" }
		{
			printf row, $1, $2, $3, $4, $5, $6, $7
			count[$2]++
		}
		END {
			printf "%d passed, %d failed, %d could not run, %d not run yet\n",
				count["passed"], count["FAILED"], count["could not run"], count["not run yet"]
			exit (count["FAILED"] > 0)
		}'
}

list_remaining_targets() {
	local target
	for target in $(list_targets); do
		[[ $(latest_result "$target") =~ passed|FAILED ]] || echo "$target"
	done
}

run_targets() {
	local target targets=${*:-$(list_remaining_targets)}
	for target; do
		if ! list_targets | grep -qxF -- "$target"; then
			echo "cannot check '$target', which is not in $list; choose from: $(list_targets | xargs)" >&2
			exit 2
		fi
	done

	mkdir -p $dir || exit 1
	trap 'exit 130' INT # go test catches SIGINT, so an interruption would otherwise count as a failure
	for target in $targets; do
		run_target "$target"
	done
	print_table
}

case "$*" in
--table) print_table ;;
--nightly) awk '/^[a-z]/ && $2 == "nightly" { print $1 }' $list ;;
*) run_targets "$@" ;;
esac
