#!/usr/bin/env bash
# make test-systemd: types the commands of the manual in a Debian that boots with systemd, as root.
# That machine is one host of a cluster; the other two run beside it. It prints a line for each step
# and stops at the first that fails. The logs are in build/systemd.
#
# All runs in namespaces and a control group of its own, and ends within LIMIT seconds (1200).
set -u
cd "$(dirname "$0")/../.." || exit 1
. tests/packages/common.bash
. tests/systemd/steps.bash
dir=$PWD/build/systemd
root=$dir/root
arch=$(go env GOHOSTARCH) || exit 1

main() {
	mkdir -p "$dir" || exit 1
	step tools install_packages systemd-container
	step debian make_debian "$dir/root.tar" cron,dbus,e2fsprogs,iproute2,mount,procps,systemd,systemd-sysv
	step packages build_versions
	step root unpack_root
	trap 'remove_cgroup "lockfs-systemd-$$"; rm -rf "$root"' EXIT
	timeout --foreground -k 10 "${LIMIT:-1200}" unshare --mount --net --pid --fork --kill-child --mount-proc \
		--propagation private tests/systemd/run.sh inside "lockfs-systemd-$$"
}

unpack_root() {
	rm -rf "$root" "$dir/peers"
	mkdir "$root" "$dir/peers"
	tar --extract --directory="$root" --exclude='./dev/*' <"$dir/root.tar"
	cp -r "$dir/earlier" "$dir/present" "$root"
	echo 'APT::Get::Assume-Yes "true";' >"$root/etc/apt/apt.conf.d/yes"
	echo force-confold >"$root/etc/dpkg/dpkg.cfg.d/keep-settings"
	tar -xzf "$dir"/present/*.tar.gz --directory="$dir/peers" --strip-components=2 --wildcards '*/bin/lockfs'
}

# inside is the first process of the namespaces. Everything in them ends with it.
inside() {
	enter_cgroup "$1" && ip link set lo up && mount -t tmpfs tmpfs /run || exit 1
	run_machine >"$dir/console.log" 2>&1 &
	trap '[ $? = 0 ] || on journalctl --no-pager --lines 20 --output short-monotonic' EXIT
	run_steps
}

# run_machine boots the machine, and again after each reboot. It cannot change settings of the
# kernel, since its /proc/sys and /sys are read-only. It makes no immutable file, which would stay.
run_machine() {
	while
		systemd-nspawn --quiet --directory "$root" --register=no --keep-unit --bind /dev/fuse --resolv-conf=off \
			--timezone=off --link-journal=no --drop-capability=CAP_LINUX_IMMUTABLE --console=read-only --boot
		[ $? = 133 ]
	do :; done
}

# init_pid prints the process ID of the systemd of the machine.
init_pid() { pgrep --parent "$(pgrep --exact --oldest systemd-nspawn)" --exact systemd; }

# on COMMAND… runs a command on the machine, as from a shell outside its services.
on() {
	local -
	set +x
	nsenter --target "$(init_pid)" --all env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root \
		DEBIAN_FRONTEND=noninteractive "$@"
}

if [ "${1:-}" = inside ]; then inside "$2"; else main; fi
