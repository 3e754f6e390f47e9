#!/bin/sh
# Fencing tokens: a lock's token increases with every grant. An external system (here, a file
# outside the mount) rejects any request whose token is lower than the highest it has seen, so a
# holder that has lost its lock without noticing can do no harm.
#
# What ends it: a daemon restart, or a partition that outlasts the host's lease, takes the lock away
# without stopping the shell. Its sequencer is refused from then on, and the next holder gets a
# higher token.
set -eu
cd "${LOCKS:-/locks}"
store=$(mktemp); echo 0 >"$store"
trap 'rm -f "$store"' EXIT

write() { # TOKEN DATA: a write request to the external system
	if [ "$1" -lt "$(head -n 1 "$store")" ]; then echo "refused: $2"; return 1; fi
	printf '%s\n%s\n' "$1" "$2" >"$store"
	echo "stored: $2"
}

touch leader
old=$(lockfs run leader -- sh -c 'echo $LOCKFS_TOKEN')
new=$(lockfs run leader -- sh -c 'echo $LOCKFS_TOKEN')
test "$new" -gt "$old"

write "$new" "from the holder"
if write "$old" "from an earlier holder"; then exit 1; fi

# Alternatively, the external system can check a sequencer, which is valid while the lock is held.
exec 9<>leader
sequencer=$(lockfs token 9 --sequencer)
verdict=$(lockfs check --mount . "$sequencer")
echo "sequencer $sequencer: $verdict"
exec 9>&-
if lockfs check --mount . "$sequencer"; then exit 1; fi

rm leader
