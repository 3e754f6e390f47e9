#!/bin/sh
# Leader election: whoever holds the `leader` lock is the leader, and stores its address as the
# value. One candidate per host waits in the queue, and the next one takes over as soon as the
# leader dies. Followers on any host read the value, and use inotify to learn of changes.
#
# What ends it: a daemon restart, or a partition that outlasts the host's lease, terminates the
# leader, which exits with 74 and does not campaign again. Its address stays in the file until a
# successor replaces it. A follower catches up after a partition, but hears nothing more once its
# daemon has restarted. The packages' lead and observe continue through both.
set -eu
a=${LOCKS:-/locks} b=${LOCKS2:-$a} c=${LOCKS3:-$a}     # mounts on three hosts; one host is enough to try it
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

candidate() { # MOUNT ADDRESS
	exec lockfs run -q "$1/leader" -- sh -c '
		echo $$ >"$2/$1"
		lockfs value $LOCKFS_FD --set "$1"             # committed before another candidate can lead
		exec sleep 1000                                # serve; send LOCKFS_TOKEN with each write to other systems
	' sh "$2" "$work"
}

follower() { # MOUNT: prints the leader after every change that its input reports
	seen=
	while read -r change; do
		now=$(cat "$1/leader")                         # takes no lock, so it does not wait for the leader
		[ "$now" = "$seen" ] || echo "$now"
		seen=$now
	done
}

touch "$c/leader"
mkfifo "$work/changes" "$work/leaders"
inotifywait -m -e modify "$c/leader" >"$work/changes" 2>&1 & watch=$!
exec 8<"$work/changes"
until read -r said <&8 && [ "$said" = "Watches established." ]; do :; done    # from here on inotify reports all changes
follower "$c" <&8 >"$work/leaders" & follower=$!
exec 8<&- 9<"$work/leaders"

candidate "$a" 10.0.0.1:80 & first=$!
read -r leader <&9
echo "the leader is $leader"
test "$leader" = 10.0.0.1:80
candidate "$b" 10.0.0.2:80 & second=$!                   # waits

kill -9 "$(cat "$work/$leader")"                         # it crashes
wait $first || echo "the first leader's run exits $?"
read -r leader <&9
echo "the leader is $leader"
test "$leader" = 10.0.0.2:80

kill $second $watch
wait $second || true
wait $follower
until rm "$c/leader" 2>/dev/null; do sleep 0.05; done         # succeeds once all hosts know that it is free
