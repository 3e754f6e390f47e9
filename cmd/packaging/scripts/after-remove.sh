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
# The daemon has made its mount point immutable. lsattr fails on a lockfs mount.
is_protected() { lsattr -d /locks 2>/dev/null | grep -q '^[^ ]*i'; }
case "$1" in
purge) ;;
remove | 0)
	if is_protected; then
		echo 'lockfs: /locks stays immutable, so that no job locks a local file there. To reuse it, run "chattr -i /locks".' >&2
	fi
	exit 0
	;;
*) exit 0 ;;
esac
set -- "$data" /etc/lockfs/lockfs.cluster.toml /etc/lockfs/lockfs.secret
code=0
if [ -e "$data/lock" ]; then
	flock --nonblock --conflict-exit-code 75 "$data/lock" rm -rf "$@" || code=$?
else
	rm -rf "$@"
fi
if [ $code = 75 ]; then
	echo "lockfs: $data was not removed, because a daemon is using it. Stop the daemon by unmounting its mount points, then purge again." >&2
elif is_protected; then
	{ chattr -i /locks && rmdir /locks; } || true # it may contain files that the daemon has moved aside
fi
exit $code
