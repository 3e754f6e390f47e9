#!/bin/sh
# Four processes increment a counter under flock(1), and no increment is lost. flock(1) opens the
# file read-only, which takes no lock, and then calls flock(2), which locks it across all hosts.
#
# What ends it: a daemon restart, or a partition that outlasts the host's lease, takes the lock
# away, but flock(1) lets its command continue alongside the next holder. Use lockfs run if that
# would cause damage.
set -eu
cd "${LOCKS:-/locks}"

touch counter.lock
echo 0 >counter            # the counter is the value of another file: open takes PW, close commits

add() {
	for _ in 1 2 3 4 5 6 7 8 9 10; do
		flock counter.lock sh -c 'n=$(cat counter); echo $((n + 1)) >counter'
	done
}
add & add & add & add &
wait

total=$(cat counter)
echo "the counter is $total"
test "$total" = 40

# The idiom from the flock(1) manual. With 9>file it would first wait for a busy lock, because
# opening a file for writing already takes it.
(
	flock -n 9 || exit 1
	echo "in the critical section"
) 9<counter.lock

rm counter counter.lock
