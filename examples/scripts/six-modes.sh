#!/bin/sh
# The six lock modes. Opening NAME@MODE locks NAME in that mode, and lockfs run -m MODE does the
# same for a command. CR (concurrent read) is compatible with CW (concurrent write), PR excludes
# writers, and EX excludes every mode except NL.
#
# What ends it: a daemon restart, or a partition that outlasts the host's lease, takes the lock
# away. The default fence then terminates the shell before the next holder starts.
set -eu
cd "${LOCKS:-/locks}"

touch report
tries() { lockfs run -n -m "$1" report true && echo "  $1 at the same time: granted" || echo "  $1 at the same time: busy"; }

for mode in nl cr cw pr pw ex; do
	exec 9<"report@$mode"
	echo "held $mode"
	for other in nl cr cw pr pw ex; do tries $other 9<&-; done
	exec 9<&-
done >table

grep -A6 'held pw' table
test "$(grep -c granted table)" = 20      # 20 of the 36 pairs are compatible
test "$(grep -A6 'held ex' table | grep -c granted)" = 1

rm report table
