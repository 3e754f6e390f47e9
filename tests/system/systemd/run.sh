#!/usr/bin/env bash
# make test-systemd: runs the manual's commands in a Debian machine that boots with systemd. It
# needs root. That machine is one host of a cluster, and the other two run outside it. The script
# prints a line for each step and stops at the first failure. The logs are in build/systemd.
#
# Everything runs in its own namespaces and cgroup, with a timeout of LIMIT seconds (default: 1200).
set -u
cd "$(dirname "$0")/../../.." || exit 1
. tests/system/packages/common.bash
. tests/system/systemd/steps.bash
. tests/system/systemd/wrapper_steps.bash
. tests/system/systemd/warning_steps.bash
dir=$PWD/build/systemd
root=$dir/root
arch=$(go env GOHOSTARCH) || exit 1

main() {
	mkdir -p "$dir" || exit 1
	step tools install_packages systemd-container
	step debian make_debian "$dir/debian.tar" cron,dbus,e2fsprogs,iproute2,mount,needrestart,procps,python3-minimal,systemd,systemd-sysv
	step packages build_versions
	step root unpack_root
	trap 'remove_cgroup "lockfs-systemd-$$"; rm -rf "$root"' EXIT
	timeout --foreground -k 10 "${LIMIT:-1200}" unshare --mount --net --pid --fork --kill-child --mount-proc \
		--propagation private tests/system/systemd/run.sh inside "lockfs-systemd-$$"
}

unpack_root() {
	rm -rf "$root" "$dir/peers"
	mkdir "$root" "$dir/peers"
	tar --extract --directory="$root" --exclude='./dev/*' <"$dir/debian.tar"
	cp -r "$dir/earlier" "$dir/present" "$root"
	echo 'APT::Get::Assume-Yes "true";' >"$root/etc/apt/apt.conf.d/yes"
	mkdir -p "$root/etc/systemd/system.conf.d" # see run_machine
	printf '%s\n' '[Manager]' DefaultEnvironment=LOCKFS_PROTECT_MOUNT_POINT=false >"$root/etc/systemd/system.conf.d/mount-point.conf"
	echo force-confold >"$root/etc/dpkg/dpkg.cfg.d/keep-settings"
	tar -xzf "$dir"/present/*.tar.gz --directory="$dir/peers" --strip-components=2 --wildcards '*/bin/lockfs'
}

# inside is the init process of the namespaces. When it exits, everything in them is killed.
inside() {
	enter_cgroup "$1" && ip link set lo up && mount -t tmpfs tmpfs /run || exit 1
	run_machine >"$dir/console.log" 2>&1 &
	trap '[ $? = 0 ] || on journalctl --no-pager --lines 20 --output short-monotonic' EXIT
	run_steps
}

# run_machine boots the machine, and boots it again after each reboot. The machine cannot change
# kernel settings, because its /proc/sys and /sys are read-only. Nor can it create immutable files,
# which could not be cleaned up.
run_machine() {
	while
		systemd-nspawn --quiet --directory "$root" --register=no --keep-unit --bind /dev/fuse --resolv-conf=off \
			--timezone=off --link-journal=no --drop-capability=CAP_LINUX_IMMUTABLE --console=read-only --boot
		[ $? = 133 ]
	do :; done
}

# init_pid prints the PID of the machine's systemd.
init_pid() { pgrep --parent "$(pgrep --exact --oldest systemd-nspawn)" --exact systemd; }

# on COMMAND… runs a command on the machine, as if from a shell outside any service.
on() {
	local -
	set +x
	nsenter --target "$(init_pid)" --all env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root \
		DEBIAN_FRONTEND=noninteractive "$@"
}

if [ "${1:-}" = inside ]; then inside "$2"; else main; fi
