#!/usr/bin/env bash
# make test-failover: follows the recipes in examples/ on two Debian machines that boot with
# systemd, and makes the active machine fail in several ways. It needs root. It prints a line for
# each step and stops at the first failure. The logs are in build/failover.
#
# Everything runs in its own namespaces and cgroup, with a timeout of LIMIT seconds (default: 1800).
set -u
cd "$(dirname "$0")/../../.." || exit 1
. tests/system/packages/common.bash
. tests/system/packages/machines.bash
. tests/system/failover/steps.bash
dir=$PWD/build/failover
root=$dir/root
shared=/run/shared # mounted at /shared in the machines

packages=attr,dbus,e2fsprogs,iproute2,mount,procps,systemd,systemd-sysv
packages+=,postgresql,libvirt-daemon-system,libvirt-daemon-driver-qemu,libvirt-clients,qemu-system-x86

main() {
	mkdir -p "$dir" || exit 1
	step tools install_packages systemd-container iproute2
	step debian make_debian "$dir/root.tar" "$packages"
	trap 'remove_cgroup "lockfs-failover-$$"; rm -rf "$root"' EXIT
	step root unpack_root
	timeout --foreground -k 10 "${LIMIT:-1800}" unshare --mount --net --ipc --pid --fork --kill-child --mount-proc \
		--propagation private tests/system/failover/run.sh inside "lockfs-failover-$$"
}

unpack_root() {
	rm -rf "$root"
	mkdir "$root"
	tar --extract --directory="$root" --exclude='./dev/*' <"$dir/root.tar"
	CGO_ENABLED=0 go build -o "$root/usr/local/bin/lockfs" ./cmd/lockfs
	cp -r examples "$root"
	cp examples/systemd/lockfs.service examples/systemd/locks.mount "$root/etc/systemd/system"
	mkdir "$root/etc/lockfs"
	: >"$root/etc/machine-id"
	rm "$root/etc/hostname"
}

# inside is the init process of the namespaces. When it exits, everything in them is killed. Host 1
# is a plain daemon on the bridge, and hosts 2 and 3 are the machines.
inside() {
	local n
	enter_cgroup "$1" && mount -t tmpfs tmpfs /run && mkdir -m 1777 $shared && make_network 2 3 || exit 1
	settings 1 >/run/host1.toml
	"$root/usr/local/bin/lockfs" mount --config /run/host1.toml --data-dir /run/data --mkdir /run/locks \
		>"$dir/host1.log" 2>&1 &
	for n in 2 3; do run_machine "$1" $n >"$dir/console$n.log" 2>&1 & done
	trap 'for n in 2 3; do on $n journalctl --no-pager --output short-unix >"$dir/journal$n.log" 2>&1; done' EXIT
	run_steps
}

settings() { # HOST
	printf '%s\n' "name = 'host$1'" "bind = '10.77.0.$1:7420'" "join = ['10.77.0.1', '10.77.0.2', '10.77.0.3']" \
		'insecure = true'
}

prepare_machine() { settings "$1" >"$2/etc/lockfs/lockfs.toml"; }

if [ "${1:-}" = inside ]; then inside "$2"; else main; fi
