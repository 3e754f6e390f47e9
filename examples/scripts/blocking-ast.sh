#!/bin/sh
# Blocking notices (OpenVMS calls them blocking ASTs) let a program hold a lock until someone else
# needs it. When another request starts waiting, lockfs run signals the program, which finishes its
# current item and releases the lock.
#
# What ends it: besides a waiting request, a daemon restart, or a partition that outlasts the host's
# lease, ends the job. lockfs run then terminates it, even in the middle of an item, and exits with
# 74.
set -eu
cd "${LOCKS:-/locks}"

touch batch
lockfs run --on-blocking USR1 batch -- sh -c '
	asked=; trap "asked=1" USR1
	echo started >progress
	while [ -z "$asked" ]; do sleep 0.05; done          # one item after another
	echo "batch: another request waits, releasing the lock"
' &
holder=$!
while [ ! -e progress ]; do sleep 0.05; done

lockfs run -q -w 10 batch -- echo "the other request has the lock"
wait $holder

# The same with a file descriptor: lockfs notices prints the waiting request.
exec 9<>batch
flock batch true 9<&- & waiter=$!
lockfs notices 9 -w 10
exec 9>&-
wait $waiter

rm batch progress
