#!/bin/sh
# A configuration file that programs on every host watch with inotify, like any other file. One host
# builds the text first, and then writes it with a single command, which is one commit. A moment later
# all hosts have the new version. Programs read it under a shared lock, so they get all of it even if
# they go by the file's size, as cp does.
#
# What ends it: a daemon restart. The programs then keep their old configuration and hear of no more
# changes, so restart them with the daemon. After a partition, they catch up by themselves.
# lockfs watch also continues after a restart.
set -eu
a=${LOCKS:-/locks} b=${LOCKS2:-$a} c=${LOCKS3:-$a}     # mounts on three hosts; one host is enough to try it
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

program() { # MOUNT NAME: loads the file when it starts and whenever it changes
	mkfifo "$work/$2.changes"
	# Watch the directory, because an editor or sed -i replaces the file.
	inotifywait -m -e modify -e moved_to "$1" >"$work/$2.changes" 2>&1 & watch=$!
	while read -r change; do
		case $change in
		*established* | *" app.conf") load "$@" ;;         # the first load waits until the watch is active
		*) continue ;;
		esac
		! grep -q '^version=last' "$work/$2" || break
	done <"$work/$2.changes"
	kill $watch
}
load() { # MOUNT NAME
	cat "$1/app.conf@pr" >"$work/$2"
	paste -sd' ' "$work/$2" >>"$work/log"
}
write() { # VERSION: unlike a redirection, tee fails if the commit does
	text=$(printf 'version=%s\nlisten=80\nworkers=4\nend=%s' "$1" "$1")
	printf '%s\n' "$text" | tee "$a/app.conf" >/dev/null
}

write 1
touch "$b/app.conf" "$c/app.conf"                        # finds another host's new file even before ls shows it
program "$a" one & one=$!
program "$b" two & two=$!
program "$c" three & three=$!
until [ -e "$work/one" ] && [ -e "$work/two" ] && [ -e "$work/three" ]; do sleep 0.05; done

for version in 2 3 4 last; do write $version; done
wait $one; wait $two; wait $three
sort "$work/log" | uniq -c
test "$(grep -c '^version=last' "$work/log")" = 3
test -z "$(grep -v '^version=\(.*\) listen=80 workers=4 end=\1$' "$work/log")"  # every read was complete

rm "$a/app.conf"
