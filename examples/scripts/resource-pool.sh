#!/bin/sh
# A pool of GPUs or test rigs. Each job takes a slot, and the slot number selects its device. To
# take a device out of service, put a hold on its slot. The hold waits for the current job to
# finish, and its note tells everyone why the device is unavailable.
#
# What ends it: a daemon restart, or a partition that outlasts the host's lease, terminates that
# host's jobs and frees their slots. The holds stay.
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
