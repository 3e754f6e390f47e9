#!/bin/sh
# Runs after the package's files are removed. The log, snapshots and host identity remain in
# /var/lib/lockfs until the package is purged, which only dpkg supports. The secret and the settings
# from lockfs invite and join are kept until then too. A purge fails while a daemon is using them;
# stop the daemon and purge again.
set -e
data=/var/lib/lockfs
[ "$1" != purge ] || rm -f /etc/systemd/system/multi-user.target.wants/lockfs.service \
	/etc/systemd/system/locks.mount.wants/lockfs.service
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi
[ "$1" = purge ] || exit 0
set -- "$data" /etc/lockfs/lockfs.cluster.toml /etc/lockfs/lockfs.secret
if [ ! -e "$data/lock" ]; then
	exec rm -rf "$@"
fi
code=0
flock --nonblock --conflict-exit-code 75 "$data/lock" rm -rf "$@" || code=$?
if [ $code = 75 ]; then
	echo "lockfs: $data was not removed, because a daemon is using it. Stop the daemon by unmounting its mount points, then purge again." >&2
fi
exit $code
