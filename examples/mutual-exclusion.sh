#!/bin/sh
# Four processes increment one counter, one at a time, under flock(1): no increment is lost.
# flock(1) opens the file for reading, which takes no lock. The lock is that of flock(2), and it
# excludes on all hosts.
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

# The idiom from the manual of flock(1) needs 9<file here: 9>file opens for writing, which takes a
# lock by itself.
(
	flock -n 9 || exit 1
	echo "in the critical section"
) 9<counter.lock

rm counter counter.lock
