#!/bin/sh
# The blocking AST: a program holds a lock as long as nobody else needs it. When another request
# waits, lockfs run sends the program a signal. The program finishes the current item and releases
# the lock.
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

# The same with a descriptor: lockfs notices shows the request that waits.
exec 9<>batch
flock batch true 9<&- & waiter=$!
lockfs notices 9 -w 10
exec 9>&-
wait $waiter

rm batch progress
