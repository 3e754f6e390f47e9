#!/usr/bin/env bash
# make test-containers: runs the DaemonSet from examples/kubernetes as three nodes on this machine,
# using podman instead of Kubernetes and the image that make dist builds. A new container then takes
# over on one node while a lock has a holder and waiters, and later crashes under a holder. It needs
# root, podman and runc, and leaves nothing behind.
set -eu
cd "$(dirname "$0")/../../.."
if [ "${1:-}" != inside ]; then # the namespaces end all mounts, and podman's cleanup processes
	work=$(mktemp -d)
	timeout --foreground --kill-after=60 600 unshare --mount --pid --fork --mount-proc --kill-child --propagation private \
		"$PWD/tests/system/kubernetes/run.sh" inside "$work" && status=0 || status=$?
	chattr -f -i "$work"/node*/run/locks || true # the daemons have protected their mount points
	rm -rf "$work"
	exit $status
fi

manifest=$PWD/examples/kubernetes/lockfs.yaml
net=127.$((RANDOM % 200 + 20)).$((RANDOM % 250))
image=$(awk '$1 == "image:" {print $2; exit}' "$manifest")
work=$2
podman=(podman --root "$work/storage" --runroot "$work/runroot" --tmpdir "$work/tmp" --cgroup-manager cgroupfs --events-backend file)

end() {
	local status=$?
	set +e
	[ $status = 0 ] || for c in $("${podman[@]}" ps -aq); do "${podman[@]}" logs --tail 20 "$c"; done
	"${podman[@]}" rm --all --force --time 20 >"$work/removed" 2>&1 || cat "$work/removed"
	exit $status
}
trap end EXIT
trap 'exit 1' INT TERM

step() { printf '%s\n' "$*"; }
fail() { printf 'FAIL: %s\n' "$*"; exit 1; }
until_ok() { # LIMIT COMMAND…: repeats the command until it succeeds
	local end=$((SECONDS + $1))
	shift
	until "$@" >"$work/last" 2>&1; do
		[ $SECONDS -lt $end ] || fail "not in time: $* ($(cat "$work/last"))"
		sleep 0.2
	done
}

step image
mkdir "$work/tmp"
arch=$(go env GOHOSTARCH)
DEBEMAIL=$(git log -1 --format='%an <%ae>') OUT=$work/dist cmd/packaging/build.sh "$arch" >/dev/null
"${podman[@]}" load --quiet --input "$work"/dist/*.image.tar
tar -xzf "$work"/dist/*.tar.gz --directory="$work" --strip-components=2 --wildcards '*/bin/lockfs'
lockfs=$work/lockfs

step secret
mkdir "$work/keys"
"$lockfs" keygen "$work/keys/lockfs.secret"

# These nodes share one loopback address, so they cannot all serve the status page on it.
mapfile -t args < <(sed -n 's/,127.0.0.1:7422//; /^ *args:$/,/^ *env:/s/^ *- //p' "$manifest")

# start NODE POD starts the manifest's containers the way kubelet would, as POD and POD-standby.
start() {
	local node=$work/node$1 ip=$net.$1
	mkdir -p "$node"/{data,run,shm}
	if ! mountpoint -q "$node/run"; then
		mount --bind "$node/run" "$node/run"
		mount --make-shared "$node/run"
		mount -t tmpfs none "$node/shm"
	fi
	local common=(--detach --runtime runc --ulimit nofile=1024:1024 --ulimit nproc=1024:1024 --network host --pid host --privileged
		--volume "$node/data:/var/lib/lockfs" --volume "$node/shm:/dev/shm")
	"${podman[@]}" run "${common[@]}" --name "$2" \
		--add-host "lockfs.lockfs.svc:$net.1" --env HOST_IP="$ip" --env LOCKFS_NAME="node$1" --env LOCKFS_INSTANCE="$2" \
		--volume "$node/run:/run/lockfs:rshared" --volume "$work/keys:/etc/lockfs:ro" \
		"$image" "${args[@]//\$(HOST_IP)/$ip}" >/dev/null
	"${podman[@]}" run "${common[@]}" --name "$2-standby" "$image" standby >/dev/null
}
ready() { "${podman[@]}" exec "$1" lockfs ready; }

step three nodes
for n in 1 2 3; do start $n "pod$n"; done
until_ok 60 "${podman[@]}" exec pod1 lockfs init
for n in 1 2 3; do until_ok 60 ready "pod$n"; done
locks=$work/node1/run/locks

step a lock is held on node 1, and awaited by a program there, by another container and on node 2
exec 9<>"$locks/held"
"$lockfs" value 9 --set kept
flock "$locks/held" cat "$locks/held" >"$work/outside" 9>&- &
"${podman[@]}" run --detach --name job --runtime runc --ulimit nofile=1024:1024 --ulimit nproc=1024:1024 --network host \
	--volume "$work/node1/run:/run/lockfs:ro,rslave" "$image" run /run/lockfs/locks/held -- /usr/bin/lockfs version >/dev/null 9>&-
flock "$work/node2/run/locks/held" cat "$work/node2/run/locks/held" >"$work/node2/seen" 9>&- &
waiters() { [ "$("$lockfs" ls "$locks" | grep -c waiting)" -ge "$1" ]; }
until_ok 30 waiters 3

step the next container of node 1 takes over
start 1 next 9>&- # otherwise the container's launcher would inherit the lock
until_ok 60 ready next
idle() { [ "$(tr '\0' ' ' <"/proc/$("${podman[@]}" inspect --format '{{.State.Pid}}' pod1)/cmdline")" = "lockfs idle " ]; }
until_ok 10 idle
waiters 3 || fail "a request is lost: $("$lockfs" ls "$locks")"
"$lockfs" token 9 >/dev/null

step the containers before end at SIGTERM
"${podman[@]}" stop --time 60 pod1 pod1-standby >/dev/null
codes=$("${podman[@]}" inspect --format '{{.State.ExitCode}}' pod1 pod1-standby | xargs)
[ "$codes" = "0 0" ] || fail "their exit codes are $codes"
"$lockfs" token 9 >/dev/null

step the lock is released, and all that waited get it
exec 9>&-
wait
[ "$(cat "$work/outside") $(cat "$work/node2/seen")" = "kept kept" ] || fail "outside: $(cat "$work/outside" "$work/node2/seen")"
[ "$("${podman[@]}" wait job)" = 0 ] || fail "the other container did not get the lock"

step the standby of a killed container terminates a holder before node 2 gets its lock
flock "$locks/job" sh -c 'trap "" TERM; echo $$ >"$0"; exec sleep 1000' "$work/worker" &
disown
until_ok 30 test -s "$work/worker"
"${podman[@]}" kill --signal KILL next >/dev/null
"${podman[@]}" wait next >/dev/null
flock "$work/node2/run/locks/job" sh -c '! grep -s ^VmSize "$0"' "/proc/$(<"$work/worker")/status" || fail "both holders are running"

step the killed container has left a dead mount, which the next one replaces
start 1 last
until_ok 60 ready last
[ "$(cat "$locks/held")" = kept ] || fail "the value is lost"
echo passed
