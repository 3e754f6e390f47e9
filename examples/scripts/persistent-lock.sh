#!/bin/sh
# A migration that fails halfway must keep everyone else out until it is fixed, even if its host
# goes down. It therefore takes a persistent lock, and releases it only on success. Another host
# then adopts the lock and finishes the job. An adopted lock also stays unless its command succeeds.
#
# What ends it: a daemon restart, or a partition that outlasts the host's lease, terminates the
# migration, but its lock stays until a host adopts or revokes it.
set -eu
a=${LOCKS:-/locks}
b=${LOCKS2:-$a}

migrate='"$@" && lockfs run -u $LOCKFS_FD'

lockfs run --persistent "$a/schema" -- sh -c "$migrate" sh false || echo "the migration has failed"
if lockfs run -n -s "$b/schema" -- echo "a server starts on half a schema"; then exit 1; fi
lockfs why "$b/schema"

lockfs run --adopt "$b/schema" -- echo "the second attempt succeeds"
lockfs run -n -s "$b/schema" -- echo "a server starts"

rm "$a/schema"
