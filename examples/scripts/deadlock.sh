#!/bin/sh
# A deadlock between two hosts, and how to recover from it. One job locks x and then y, and the
# other locks y and then x, so each waits for the other. lockfs detects the deadlock within a second
# and fails the younger request with EDEADLK (flock and lockfs run exit with 65). That job must
# release all its locks and retry. To avoid deadlocks altogether, always take locks in the same
# order.
#
# What ends it: a daemon restart, or a partition that outlasts the host's lease, takes the locks
# away, but flock(1) lets its command continue alongside the next holder. Use lockfs run if that
# would cause damage.
set -eu
a=${LOCKS:-/locks} b=${LOCKS2:-$a}                      # mounts on two hosts; one host is enough to try it
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

job() { # MOUNT FIRST SECOND
	flock "$1/$2" sh -c '
		: >"$4/$2"
		until [ -e "$4/x" ] && [ -e "$4/y" ]; do sleep 0.02; done   # both hold their first lock: now a deadlock is certain
		flock "$1/$3" echo "has $2 and $3"
	' sh "$1" "$2" "$3" "$work"
}
again() { # MOUNT FIRST SECOND
	until job "$@"; do
		status=$?
		[ $status = 65 ] || return $status
		echo "deadlock: releases $2 and starts again"
	done
}

again "$a" x y >>"$work/log" & first=$!
again "$b" y x >>"$work/log" & second=$!
wait $first
wait $second
cat "$work/log"
test "$(grep -c '^deadlock' "$work/log")" = 1           # one job, never both
test "$(grep -c '^has' "$work/log")" = 2                # and both jobs finish
lockfs deadlocks "$a"

for _ in 1 2 3 4 5; do flock "$a/x" flock "$a/y" true; done & first=$!
for _ in 1 2 3 4 5; do flock "$b/x" flock "$b/y" true; done & second=$!
wait $first
wait $second
echo "in the same order: no deadlock"

until rm -f "$a/x" "$a/y" 2>/dev/null; do sleep 0.05; done    # succeeds once all hosts know that they are free
