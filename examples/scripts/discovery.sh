#!/bin/sh
# Service discovery: each service locks its own file in a directory, and stores its address as the
# value. The directory is ephemeral, so a file disappears with its last lock, whether the service
# exits, is killed or loses its host. Clients list the directory, read the addresses and watch for
# changes.
#
# What ends it: a daemon restart, or a partition that outlasts the host's lease, terminates that
# host's services and removes their files, and nothing registers them again. A client fails when its
# daemon restarts, and catches up after a partition. Run both under a supervisor.
set -eu
a=${LOCKS:-/locks} b=${LOCKS2:-$a} c=${LOCKS3:-$a}     # mounts on three hosts; one host is enough to try it
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

mkdir "$a/web"
setfattr -n user.lockfs.ephemeral -v 1 "$a/web"
mkdir -p "$b/web" "$c/web"                              # finds another host's new file even before ls shows it

service() { # MOUNT NAME ADDRESS
	exec lockfs run -q "$1/web/$2" -- sh -c '
		echo $$ >"$2"
		lockfs value $LOCKFS_FD --set "$1"
		exec sleep 1000                                    # serve
	' sh "$3" "$work/$2"
}
list() { # MOUNT: prints name and address of all services
	for f in "$1"/web/*; do
		address=$(dd if="$f" 2>/dev/null) && echo "${f##*/}=$address"    # may have just been removed
	done | paste -sd' '
}

exec 8<"$c/web@events"                                  # a client on the third host watches from here on
sees() { # LIST: reads the list again after every event until it is as expected
	until [ "$(list "$c")" = "$1" ]; do
		read -r kind what <&8
		echo "  $kind ${what##*path=/web/}" | cut -d' ' -f1-4
	done
	echo "services: $1"
}
service "$a" one 10.0.0.1:80 & first=$!
service "$b" two 10.0.0.2:80 & second=$!
sees "one=10.0.0.1:80 two=10.0.0.2:80"

kill -9 "$(cat "$work/one")"                             # a service crashes
wait $first || true
sees "two=10.0.0.2:80"
kill $second                                             # another one is stopped
wait $second || true
sees ""

exec 8<&-
until rmdir "$a/web" 2>/dev/null; do sleep 0.05; done         # succeeds once all hosts know that it is empty
