#!/bin/sh
# Runs before the package's files are removed. It stops the service, but leaves it enabled in case
# the package is reinstalled. It does nothing during an upgrade.
#
# dpkg passes "remove" or another action. rpm passes the number of versions that remain installed.
set -e
case "$1" in
remove | 0) ;;
*) exit 0 ;;
esac
if [ -x /usr/sbin/policy-rc.d ] && { /usr/sbin/policy-rc.d lockfs.service stop; [ $? = 101 ]; }; then
	echo "lockfs: the service was not stopped, because policy-rc.d forbids it." >&2
elif [ -d /run/systemd/system ]; then
	systemctl stop lockfs.service || true
fi
if grep -q ' fuse\.lockfs ' /proc/self/mounts 2>/dev/null; then
	echo "lockfs: a daemon is still running, and its binary is being removed. To stop it, unmount these mount points:" >&2
	grep ' fuse\.lockfs ' /proc/self/mounts | cut -d' ' -f2 >&2
fi
exit 0
