#!/bin/sh
# A rolling restart: all hosts are told to restart their servers at once, and lockfs allows only two
# restarts at a time across the cluster. Each restart holds its slot until the server is back up. If
# a host dies during a restart, its slot is freed when its session expires.
#
# What ends it: a daemon restart, or a partition that outlasts the host's lease, terminates that
# host's commands, and frees their slots even if their servers are still down. To keep a slot until
# its server is back, see ../reboot.
set -eu
a=${LOCKS:-/locks} b=${LOCKS2:-$a} c=${LOCKS3:-$a}     # mounts on three hosts; one host is enough to try it
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

restart() { # MOUNT SERVER: the command on each host
	lockfs run -q --slots 2 "$1/restart" -- sh -ec '
		mkdir "$2/down.$LOCKFS_SLOT"                       # fails if this slot is in use
		echo "slot $LOCKFS_SLOT: $1 down, $(echo "$2"/down.* | wc -w) in all" >>"$2/log"
		sleep 0.1                                          # stop the server, start it, wait until it answers
		rmdir "$2/down.$LOCKFS_SLOT"
	' sh "$2" "$work"
}

for server in 1 2; do
	restart "$a" host1.$server &
	restart "$b" host2.$server &
	restart "$c" host3.$server &
done
until [ -e "$work/log" ] && [ -e "$a/restart" ]; do sleep 0.05; done
lockfs ls "$a/restart"                                   # the running restarts and the queue
wait
cat "$work/log"
test "$(wc -l <"$work/log")" = 6
test -z "$(grep -v '[12] in all$' "$work/log")"         # never three
status=0; lockfs run --slots 3 "$a/restart" true 2>/dev/null || status=$?
test "$status" = 64                                      # all commands must pass the same number of slots

until rm -r "$a/restart" 2>/dev/null; do sleep 0.05; done     # succeeds once all hosts know that it is free
