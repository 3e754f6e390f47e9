#!/bin/sh
# Conversion changes the mode of a lock without releasing it. Converting to a weaker mode succeeds
# immediately. Converting to a stronger mode may wait, but goes ahead of all new requests.
#
# What ends it: a daemon restart, or a partition that outlasts the host's lease, takes the lock
# away. The default fence then terminates the shell before the next holder starts.
set -eu
cd "${LOCKS:-/locks}"

echo empty >catalog
exec 9<>catalog                           # EX: rebuild it
lockfs value 9 --set rebuilt
status=0; flock -n -s catalog true 9<&- || status=$?
echo "a reader while EX is held: $status"
test "$status" = 1

lockfs convert 9 pr                       # allow readers, but no writers
seen=$(flock -n -s catalog cat catalog 9<&-)
echo "a reader while PR is held: $seen"
test "$seen" = rebuilt
status=0; flock -n -x catalog true 9<&- || status=$?
test "$status" = 1

lockfs convert 9 ex -w 5                  # back to EX, if the readers release within 5 s
lockfs value 9 --set again
exec 9>&-
test "$(cat catalog)" = again
echo "catalog: $(cat catalog)"

rm catalog
