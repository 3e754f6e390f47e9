#!/bin/sh
# A pool of GPUs or test benches. Each job takes a slot, whose number names its device. A hold on a
# slot takes that device out of service: it waits for the job that is using it, and then tells
# everybody why the device is missing.
set -eu
a=${LOCKS:-/locks} b=${LOCKS2:-$a}

job() { # MOUNT [FLAGS]: slots count from 1, and GPUs from 0
	mount=$1; shift
	lockfs run -q --slots 2 "$@" "$mount/gpus" -- sh -c 'export CUDA_VISIBLE_DEVICES=$((LOCKFS_SLOT - 1)); echo "GPU $CUDA_VISIBLE_DEVICES"'
}
job "$a" # the first job creates the pool

lockfs hold "$a/gpus/2" --for 2d --note 'fan replacement'
lockfs why "$a/gpus/2"
for mount in "$a" "$b" "$a" "$b"; do test "$(job "$mount")" = "GPU 0"; done

lockfs hold "$a/gpus/1" --note 'driver update'
if job "$b" -n; then exit 1; fi # no device is left

lockfs hold --release "$b/gpus/2"
test "$(job "$b")" = "GPU 1"

lockfs hold --release "$a/gpus/1"
until rm -r "$a/gpus" 2>/dev/null; do sleep 0.05; done # succeeds once all hosts know that it is free
