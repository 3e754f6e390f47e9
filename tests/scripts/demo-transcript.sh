#!/usr/bin/env bash
# Runs the demo, and fails if its transcript has other headings or commands. With --update, it
# rewrites the transcript instead. The commands' output is not compared: it depends on timing, and
# the demo checks it itself.
set -eu -o pipefail
cd "$(dirname "$0")/../.."
transcript=examples/demo-transcript.txt

# list_steps FILE prints the headings and commands, without what differs between two runs: which
# host plays which part, and a process ID.
list_steps() {
	sed -nE 's/kill -9 [0-9]+/kill -9 PID/; s/!= [abc] /!= HOST /; s/^(==|[A-D]\$) //p' "$1" | sort -u
}

output=$(mktemp)
trap 'rm -f "$output"' EXIT
status=0
# The demo's default fence kills a shell, so it gets a PID namespace if we can make one.
isolated=(unshare --pid --fork --kill-child --mount-proc)
"${isolated[@]}" true 2>/dev/null || isolated=()
"${isolated[@]}" bash -c 'examples/demo.sh; exit' >"$output" || status=$?
cat "$output"
[ "$status" = 0 ] || exit "$status"

if [ "${1:-}" = --update ]; then
	sed -E '1{/^$/d}; s,/[^ ]*/demo\.[[:alnum:]]{6},…,g' "$output" >"$transcript"
elif ! diff <(list_steps "$transcript") <(list_steps "$output"); then
	echo "$transcript is out of date; run tests/scripts/demo-transcript.sh --update" >&2
	exit 1
fi
