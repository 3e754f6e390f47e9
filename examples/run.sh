#!/usr/bin/env bash
# Starts three hosts, mounted at LOCKS, LOCKS2 and LOCKS3, and runs the given examples on them (by
# default all). make test-all calls this script. It prints the output of failed examples, and fails if
# any example fails or leaves files in the tree.
set -u
here=$(cd "$(dirname "$0")" && pwd)
. "$here/mount.bash"
lockfs_check_machine || exit 77 # make test-all counts this exit code as a skip
lockfs_needs perl perl || exit 77
lockfs_up 3 || exit 1
export LOCKS LOCKS2=$lockfs_dir/b/locks LOCKS3=$lockfs_dir/c/locks

passed=0 failed=0 skipped=0
for script in "${@:-$here/scripts/*.sh}"; do
	for script in $script; do
		name=$(basename "$script" .sh)
		timeout 60 "$script" >"$lockfs_dir/output" 2>&1 </dev/null & # has its own process group
		wait $!
		status=$?
		if [ "$status" = 77 ]; then # it needs a program that is missing
			skipped=$((skipped + 1))
			echo "examples/scripts/$name.sh: $(cat "$lockfs_dir/output")" >&2
		elif [ "$status" = 0 ] && left=$(ls -A "$LOCKS") && [ -z "$left" ]; then
			passed=$((passed + 1))
		else
			failed=$((failed + 1))
			kill -- -$! 2>/dev/null
			printf -- '--- FAIL: examples/scripts/%s.sh\n%s\n' "$name" "$(cat "$lockfs_dir/output")"
			[ -z "${left:-}" ] || printf 'left behind: %s\n' "$left"
			rm -rf "${LOCKS:?}"/* 2>/dev/null
		fi
	done
done
lockfs_down || failed=$((failed + 1))
echo "examples: $passed passed, $failed failed"
[ "$failed" = 0 ] || exit 1
[ "$skipped" = 0 ] || exit 77
