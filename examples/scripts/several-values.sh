#!/bin/sh
# Compare-and-swap on several values: a host and a port must change together. Two operators update
# both, based on what they last read. One succeeds, and the other must reread. No reader ever sees
# one operator's host with the other's port.
#
# What ends it: lockfs commit fails if the daemon is down when it starts. During a partition, it
# waits for the cluster unless you pass -w. The values outlast both.
set -eu
a=${LOCKS:-/locks}
b=${LOCKS2:-$a}

mkdir -p "$a/primary" "$b/primary"
lockfs commit "$a/primary" host=db1 port=5431
seen=$(getfattr --absolute-names --only-values -n user.lockfs.generation "$a/primary/host")

lockfs commit --if host="$seen" "$b/primary" host=db2 port=5432
if lockfs commit --if host="$seen" "$a/primary" host=db3 port=5433; then exit 1; fi

address=$(lockfs run -s "$a/primary" -- paste -d: "$a/primary/host" "$a/primary/port") # PR: no commit can intervene
echo "the primary is $address"
test "$address" = db2:5432

rm -r "$a/primary"
