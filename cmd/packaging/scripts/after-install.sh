#!/bin/sh
# Runs after the package's files are installed. It never starts a daemon. After an upgrade, the new
# version takes over from the running daemon, and programs keep their locks.
#
# dpkg passes "configure" and the previous version, if any. rpm passes the number of installed
# versions.
set -e
case "$1:$2" in
configure:?* | [2-9]:*) upgraded=yes ;;
configure: | 1:*) upgraded= ;;
*) exit 0 ;;
esac

if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi
[ -n "$upgraded" ] || exit 0
if [ -d /run/systemd/system ] && systemctl --quiet is-active lockfs.service; then # a witness has no mount
	reload='systemctl reload lockfs'
elif [ -d /run/systemd/system ] && [ "$(systemctl is-active lockfs.service)" = activating ]; then
	echo 'lockfs: the previous version is still waiting for its cluster. Run "systemctl restart lockfs", or reload it once it is ready.' >&2
	exit 0
elif grep -q ' fuse\.lockfs ' /proc/self/mounts 2>/dev/null; then
	reload='lockfs reload --config /etc/lockfs/lockfs.toml'
else
	exit 0 # no daemon is running
fi
if [ -x /usr/sbin/policy-rc.d ] && { /usr/sbin/policy-rc.d lockfs.service reload; [ $? = 101 ]; }; then
	echo "lockfs: the previous version is still running, because policy-rc.d forbids a reload. Run \"$reload\" when convenient." >&2
	exit 0
fi
began=$(date +%s)
! $reload || exit 0
if [ "${reload%% *}" = systemctl ] && journalctl --sync; then
	# Match any "lockfs: " line, because a settings error names the file instead of the command.
	journalctl --unit lockfs --since "@$began" --output cat | grep '^lockfs: ' >&2 || true
fi
cat >&2 <<END
lockfs: the previous version is still running, because "$reload" failed with the error above.
Fix the problem and run the command again, passing the daemon's --data-dir or --config if needed.
If it says to upgrade to an earlier version first, install that one now: this version cannot start
next to older hosts. If it says to run "lockfs upgrade --now", do that before any restart.
Otherwise, you can also restart the daemon, which releases its locks.
END
exit 0
