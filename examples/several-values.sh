#!/bin/sh
# A host and a port belong together. Two operators change both, from what they have read: one
# succeeds, and the other is told to read again. No reader sees the host of one with the port of the
# other.
set -eu
a=${LOCKS:-/locks}
b=${LOCKS2:-$a}

mkdir -p "$a/primary" "$b/primary"
lockfs commit "$a/primary" host=db1 port=5431
seen=$(getfattr --absolute-names --only-values -n user.lockfs.generation "$a/primary/host")

lockfs commit --if host="$seen" "$b/primary" host=db2 port=5432
if lockfs commit --if host="$seen" "$a/primary" host=db3 port=5433; then exit 1; fi

address=$(lockfs run -s "$a/primary" -- paste -d: "$a/primary/host" "$a/primary/port") # PR: no commit comes between
echo "the primary is $address"
test "$address" = db2:5432

rm -r "$a/primary"
