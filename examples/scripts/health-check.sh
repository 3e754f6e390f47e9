#!/bin/sh
# A service that gives up its lock when it becomes unhealthy. The lock has a TTL, and only a passing
# health check renews it. If the service hangs, or the check fails or hangs, lockfs run terminates
# the service and the standby on another host takes over.
#
# What ends it: besides a failed check, a daemon restart, or a partition that outlasts the host's
# lease, terminates the service, and the standby takes over. serve then exits with 74, and does not
# become a standby until you start it again.
set -eu
a=${LOCKS:-/locks} b=${LOCKS2:-$a}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export TTL=3s INTERVAL=0.2 # in production, try 30s and 5, so that several checks must fail in a row

# serve LOCK CHECK SERVICE is the recipe. CHECK and SERVICE are shell commands.
serve() {
	lockfs run -q --end-children --ttl $TTL "$1" -- sh -c '
		while sleep $INTERVAL; do sh -c "$1" && lockfs run --ttl $TTL $LOCKFS_FD; done &
		exec sh -c "$2"
	' sh "$2" "$3"
}

touch "$work/healthy"
serve "$a/service" "test -e $work/healthy && echo >>$work/checks" "touch $work/started; exec sleep 1000" &
primary=$!
until [ -e "$work/started" ]; do sleep 0.05; done
serve "$b/service" true "touch $work/standby; echo the standby takes over" &
standby=$!

until [ -e "$work/checks" ] && [ "$(wc -l <"$work/checks")" -gt 16 ]; do sleep 0.1; done
echo "the healthy service has kept its lock for longer than its time to live"
test ! -e "$work/standby"

rm "$work/healthy"
status=0; wait $primary || status=$?
test "$status" = 74
wait $standby

until rm "$a/service" 2>/dev/null; do sleep 0.05; done # succeeds once all hosts know that it is free
