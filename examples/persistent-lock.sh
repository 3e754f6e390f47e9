#!/bin/sh
# A migration that fails half way must keep others out until it is repaired, also if its host fails.
# So its lock is persistent, and the command releases it only after success. Another host adopts the
# lock and completes the work.
set -eu
a=${LOCKS:-/locks}
b=${LOCKS2:-$a}

migrate='"$@" && lockfs run -u $LOCKFS_FD'

lockfs run --persistent "$a/schema" -- sh -c "$migrate" sh false || echo "the migration has failed"
if lockfs run -n -s "$b/schema" -- echo "a server starts on half a schema"; then exit 1; fi
lockfs why "$b/schema"

lockfs run --adopt --persistent "$b/schema" -- sh -c "$migrate" sh echo "the second attempt succeeds"
lockfs run -n -s "$b/schema" -- echo "a server starts"

rm "$a/schema"
