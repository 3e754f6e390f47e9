#!/bin/sh
# The value block: you can store up to 256 KiB of the data that a lock protects in the lock itself.
# Readers on any host see either the old value or the new one, never a mixture, and do not wait for
# the lock.
#
# What ends it: a daemon restart, or a partition that outlasts the host's lease, takes the lock away
# without stopping the shell, whose next write fails. The last committed value stays, and is marked
# invalid.
set -eu
cd "${LOCKS:-/locks}"

echo v41 >orders                          # open takes PW; close commits the value and releases
echo "value: $(cat orders@pr)"

exec 9<>orders                            # EX: no other program can write
lockfs value 9 --set v42                  # replaces the whole value, regardless of the offset
echo "under the lock: $(lockfs value 9)"
exec 9>&-

value=$(cat orders@pr)
echo "value: $value, commit number $(getfattr --only-values -n user.lockfs.generation orders)"
test "$value" = v42

# A writer that is killed before it closes the file commits nothing. The value is marked invalid
# until the next commit.
perl -e 'open F, "+<", "orders"; syswrite F, "half"; kill KILL => $$' || true
echo "after a killed writer: $(cat orders@pr), valid $(getfattr --only-values -n user.lockfs.valid orders)"
test "$(cat orders@pr)" = v42
test "$(getfattr --only-values -n user.lockfs.valid orders)" = 0
echo v43 >orders
test "$(getfattr --only-values -n user.lockfs.valid orders)" = 1

rm orders
