#!/bin/sh
# A cron job that every host starts and one host does. While it runs, the others fail at once (-n,
# exit 1). A host that starts it later, because its clock is behind, reads in the value that today's
# job is done. Any program can read there when the job last ran.
set -eu
a=${LOCKS:-/locks} b=${LOCKS2:-$a} c=${LOCKS3:-$a}     # mounts of three hosts; to try it, one host is enough
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

job() { # MOUNT HOST: the command in the crontab of each host
	lockfs run -n "$1/nightly" -- sh -c '
		today=$(date +%F)
		[ "$(lockfs value $LOCKFS_FD)" != "$today" ] || { echo "$1: done already"; exit 0; }
		echo "$1: running"; echo "$1" >>"$2/done"
		while [ ! -e "$2/finish" ]; do sleep 0.05; done
		lockfs value $LOCKFS_FD --set "$today"
	' sh "$2" "$work"
}

job "$a" host1 & first=$!
while [ ! -e "$work/done" ]; do sleep 0.05; done         # the first job is running

for mount in "$b" "$c"; do
	status=0; job "$mount" another || status=$?
	echo "another: exit $status"
	test "$status" = 1
done

touch "$work/finish"
wait $first
until job "$c" host3; do sleep 0.05; done                # a late start finds nothing to do
test "$(cat "$work/done")" = host1
echo "last run: $(cat "$a/nightly")"

until rm "$a/nightly" 2>/dev/null; do sleep 0.05; done        # succeeds once all hosts know that it is free
