#!/bin/sh
# A coherent cache, built the way OpenVMS programs do it. Each host keeps a copy of a value under a
# shared (PR) lock, and reads it without contacting other hosts. A writer requests EX, and a
# blocking notice tells the other hosts to release their locks. When they reacquire the lock, the
# generation (the commit count) tells them whether the value has changed.
#
# What ends it: a daemon restart. The cache then drops its copy and exits, so run it under a
# supervisor. During a partition, it drops its copy and waits for the cluster. Unlike the packages,
# it does not notice a daemon that hangs, and keeps a stale copy meanwhile.
set -eu
a=${LOCKS:-/locks} b=${LOCKS2:-$a} c=${LOCKS3:-$a}     # mounts on three hosts; one host is enough to try it
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

cache() { # MOUNT NAME: keeps the copy work/NAME consistent
	have=
	while :; do
		# Without notice, the default fence could terminate this shell before it drops its copy.
		exec 8<"$1/prices@pr,notice"                       # waits behind a writer
		now=$(getfattr --absolute-names --only-values -n user.lockfs.generation "$1/prices")
		if [ "$now" != "$have" ]; then
			lockfs value 8 >"$work/$2.new"
			mv "$work/$2.new" "$work/$2"
			echo "$2 reads generation $now" >>"$work/log"
			have=$now
		fi
		[ "$(cat "$work/$2")" != end ] || return 0
		: >"$work/$2.true"
		# Any notice or error may mean that the lock is wanted, in jeopardy or lost. 1 is a timeout.
		until lockfs notices 8 -w 60 >/dev/null || [ $? != 1 ]; do :; done
		rm "$work/$2.true"                                 # the copy must not be used from here on
		exec 8<&-
	done
}
# both_have VALUE: waits until both copies are valid again, and checks them
both_have() {
	until [ -e "$work/b.true" ] && [ -e "$work/c.true" ]; do sleep 0.02; done
	echo "the caches: $(cat "$work/b") $(cat "$work/c")"
	test "$(cat "$work/b" "$work/c")" = "$1$1"
}

printf 100 >"$a/prices"
touch "$b/prices" "$c/prices"                            # finds another host's new file even before ls shows it
cache "$b" b & first=$!
cache "$c" c & second=$!
both_have 100

# set_price VALUE: once this returns, no host is using the old value.
set_price() { lockfs run -q "$a/prices" -- sh -c 'lockfs value $LOCKFS_FD --set "$1"' sh "$1"; }
set_price 120
both_have 120

lockfs run -q "$a/prices" true                           # locked but unchanged: no host rereads it
both_have 120

set_price end
wait $first; wait $second
sort "$work/log"
test "$(grep -c '^b' "$work/log")" = 3
test "$(grep -c '^c' "$work/log")" = 3
until rm "$a/prices" 2>/dev/null; do sleep 0.05; done         # succeeds once all hosts know that it is free
