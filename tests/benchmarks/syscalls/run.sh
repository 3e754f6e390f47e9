#!/usr/bin/env bash
# make bench: measures the system calls of lock clients with `lockfs bench`. It alternates between
# lockfs and go-fuse's loopback file system, which serves the same calls from a tmpfs if one is
# available. Arguments are passed to `lockfs bench`. Without arguments, it runs all workloads except
# W5; W4 holds 100,000 locks at the same time.
set -u
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../../examples/mount.bash"
lockfs_check_machine || exit 1
lockfs_up || exit 1

original=$lockfs_dir/original
[ -w /dev/shm ] && original=$(mktemp -d /dev/shm/lockfs-bench.XXXXXX)
mkdir -p "$original" "$lockfs_dir/loopback"
(cd "$lockfs_top" && go build -o "$lockfs_dir/bin/loopback" ./tests/benchmarks/gofuse-loopback) || exit 1
mkfifo "$lockfs_dir/loopback-ready"
loopback "$lockfs_dir/loopback" "$original" >"$lockfs_dir/loopback-ready" 2>"$lockfs_dir/loopback-log" &
loopback_pid=$!
trap 'kill "$loopback_pid" 2>/dev/null; wait "$loopback_pid" 2>/dev/null; rm -rf "$original"; lockfs_down >/dev/null 2>&1' EXIT
read -r -t 30 line <"$lockfs_dir/loopback-ready" || {
	cat "$lockfs_dir/loopback-log" >&2
	exit 1
}

status=0
if [ $# -gt 0 ]; then
	lockfs bench --beside "$lockfs_dir/loopback" "$@" "$LOCKS" || status=1
else
	lockfs bench --beside "$lockfs_dir/loopback" "$LOCKS" || status=1
	lockfs bench W3 W7 W8 kept "$LOCKS" || status=1
	lockfs bench W4 --rounds 1 "$LOCKS" || status=1
fi
exit $status
