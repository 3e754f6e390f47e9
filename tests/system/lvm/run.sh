#!/usr/bin/env bash
# make test-lvm: follows the recipe in examples/lvm with Debian's lvm and lvmlockd on three hosts.
# It needs root. It prints a line for each step and stops at the first failure. The logs are in
# build/lvm.
#
# The packages are unpacked, not installed. Each host has its own /dev, whose only disk is a loop
# device backed by an image. No volume is really activated: LVM takes the locks but leaves
# device-mapper alone. Everything runs in its own namespaces, with a timeout of LIMIT seconds
# (default: 900).
set -u
cd "$(dirname "$0")/../../.." || exit 1
. tests/system/packages/common.bash
dir=$PWD/build/lvm
packages=(lvm2 lvm2-lockd libaio1 libdevmapper1.02.1 libdevmapper-event1.02.1 libsanlock-client1 libedit2)

main() {
	rm -rf "$dir"
	mkdir -p "$dir" || exit 1
	step tools install_packages gcc iproute2 libc6-dev mount
	step packages unpack_packages
	step build build
	export LOCKFS_BIN=${LOCKFS_BIN:-$dir/lockfs}
	truncate -s 200M "$dir/disk"
	loop=$(losetup --find --show "$dir/disk") || exit 1
	trap 'losetup --detach "$loop"; rm "$dir/disk"' EXIT
	timeout --foreground -k 10 "${LIMIT:-900}" unshare --mount --net --ipc --pid --fork --kill-child --mount-proc \
		--propagation private tests/system/lvm/run.sh inside "$loop"
}

unpack_packages() {
	cd "$dir"
	apt-get download "${packages[@]}" || { apt-get update && apt-get download "${packages[@]}"; }
	for package in *.deb; do dpkg --extract "$package" root; done
}

build() {
	[ -n "${LOCKFS_BIN:-}" ] || go build -o "$dir/lockfs" ./cmd/lockfs
	make libdlm LIBDLM="$dir/libdlm"
	cc -Wall -Werror -shared -fPIC -o "$dir/device_mapper.so" tests/system/lvm/testdata/device_mapper.c
	cat >"$dir/lvm.conf" <<-END
		devices { obtain_device_list_from_udev=0 global_filter=["a|^/dev/disk\$|", "r|.*|"] hints="none"
			use_devicesfile=0 sysfs_scan=0 multipath_component_detection=0 md_component_detection=0 }
		global { use_lvmlockd=1 activation=0 locking_dir="/run/lock/lvm" }
		activation { udev_sync=0 udev_rules=0 monitoring=0 }
		backup { backup=0 archive=0 }
	END
	printf 'Character devices:\n 10 misc\n\nBlock devices:\n  7 loop\n253 device-mapper\n' >"$dir/devices"
}

# inside is the init process of the namespaces. When it exits, everything in them is killed.
inside() {
	loop=$1
	step hosts start_hosts
	step create create_group
	step together change_together
	step activate activate_volumes
	step adopt kill_lvmlockd
	step restart kill_daemon
	step reboot reboot_host
	step revoke revoke_lock
	step remove remove_group
	step overlook overlook_dead_hosts
}

start_hosts() {
	ip link set lo up
	mount --make-rshared /
	mkdir "$dir/hosts"
	mount -t tmpfs tmpfs "$dir/hosts"
	for host in 1 2 3; do
		start_daemon $host
		boot $host
	done
}

start_daemon() {
	local home=$dir/hosts/$1 join=(--join 127.0.0.1)
	[ "$1" != 1 ] || join=()
	[ -e "$home" ] || mkdir -p "$home/locks"
	: >"$home/output"
	"$LOCKFS_BIN" mount "$home/locks" --name "h$1" --bind "127.0.0.$1:7420" --data-dir "$home/data" "${join[@]}" \
		--protect-mount-point=false >"$home/output" 2>>"$dir/daemon-$1.log" &
	echo $! >"$home/daemon"
	await grep -x ready "$home/output"
}

# boot gives a host an empty /run and a /dev with the disk, and starts lvmlockd there.
boot() {
	rm -f "$dir/hosts/$1/namespace"
	unshare --mount --propagation slave sh -ec '
		mount -t tmpfs tmpfs /run
		mkdir -p /run/lvm /run/lock/lvm /run/dev
		cp -a /dev/null /dev/zero /dev/urandom /run/dev
		cp -a "$2" /run/dev/disk
		mount --bind /run/dev /dev
		mount --bind "$0/devices" /proc/devices
		echo $$ >"$0/hosts/$1/namespace"
		exec sleep infinity' "$dir" "$1" "$loop" &
	await test -s "$dir/hosts/$1/namespace"
	start_lvmlockd "$1"
}

# on runs a command on a host.
on() {
	local root=$dir/root
	nsenter --target "$(<"$dir/hosts/$1/namespace")" --mount env LOCKS="$dir/hosts/$1/locks" LIBDLM="$dir/libdlm" \
		LVM_SYSTEM_DIR="$dir" LVM_SUPPRESS_FD_WARNINGS=1 PATH="$root/sbin:$root/usr/sbin:$PATH" \
		LD_LIBRARY_PATH="$(echo "$root"/{,usr/}lib/*-linux-gnu* | tr ' ' :)" "${@:2}"
}

start_lvmlockd() {
	on "$1" env LD_PRELOAD="$dir/device_mapper.so" "$PWD/examples/lvm/lvmlockd-lockfs" --foreground --daemon-debug \
		>>"$dir/lvmlockd-$1.log" 2>&1 &
	await on "$1" lvmlockctl --info # it responds only once it has adopted its locks
	on "$1" cat /run/lvmlockd.pid >"$dir/hosts/$1/lvmlockd"
}

# crash HOST PROGRAM kills a host's lockfs daemon or its lvmlockd.
crash() {
	local pid
	pid=$(<"$dir/hosts/$1/$2")
	kill -KILL "$pid"
	await fails grep -s '^State:.[^Z]' "/proc/$pid/task/"*/status
}

lvm() {
	echo "h$1\$ ${*:2}" >&2
	on "$1" lvm "${@:2}"
}

is_locked() { prints 'LV locked by other host' lvm "$1" lvchange -aey "$2"; }

# has_orphans COUNT succeeds if host 2 lists exactly COUNT orphan locks.
has_orphans() { [ "$(grep -rsx orphan=1 "$dir/hosts/2/locks/.lockfs/held/lvm" | wc -l)" = "$1" ]; }

create_group() {
	lvm 1 vgcreate --shared vg /dev/disk
	lvm 2 vgchange --lockstart
	lvm 3 vgchange --lockstart
	lvm 1 lvcreate -an -Zn -L8 -n a vg
	lvm 2 lvcreate -an -Zn -L8 -n b vg
	lvm 3 lvs vg/a vg/b
}

# change_together creates volumes on all hosts concurrently, and no two may get the same extents.
# lvmlockd gives up on a busy lock after a few attempts, so a command may have to be repeated.
change_together() {
	local jobs=()
	for host in 1 2 3; do
		for i in 1 2 3 4; do await lvm $host lvcreate -an -Zn -L4 -n v$host$i vg; done &
		jobs+=($!)
	done
	for job in "${jobs[@]}"; do wait "$job"; done
	[ "$(lvm 1 lvs --noheadings -o seg_pe_ranges vg | sort -u | wc -l)" = 14 ]
}

activate_volumes() {
	lvm 1 lvchange -aey vg/a
	on 1 sh -c "echo LVM-$(lvm 1 lvs --noheadings -o vg_uuid,lv_uuid vg/a | tr -d ' -') >/run/active"
	is_locked 2 vg/a
	prints 'LV locked by other host' lvm 3 lvremove -y vg/a
	lvm 2 lvchange -asy vg/b
	lvm 3 lvchange -asy vg/b
	is_locked 1 vg/b
	lvm 2 lvchange -an vg/b
	lvm 3 lvchange -an vg/b
}

# adopt_lock starts lvmlockd on host 1. It must adopt the orphan lock of vg/a and be able to release
# it.
adopt_lock() {
	await has_orphans 1
	is_locked 2 vg/a
	start_lvmlockd 1
	await has_orphans 0
	is_locked 2 vg/a
	lvm 1 lvchange -an vg/a
	lvm 2 lvchange -aey vg/a
	lvm 2 lvchange -an vg/a
	lvm 1 lvchange -aey vg/a
}

kill_lvmlockd() {
	crash 1 lvmlockd
	adopt_lock
}

kill_daemon() {
	crash 1 daemon
	await has_orphans 1
	is_locked 2 vg/a
	start_daemon 1
	crash 1 lvmlockd
	adopt_lock
}

# reboot_host checks that rebooting host 1 frees its volume, but not the volume of host 3, whose
# lvmlockd is dead.
reboot_host() {
	lvm 3 lvchange -aey vg/b
	crash 3 lvmlockd
	crash 1 daemon
	crash 1 lvmlockd
	change_boot_id
	start_daemon 1
	boot 1
	lvm 1 vgchange --lockstart
	lvm 2 lvchange -aey vg/a
	lvm 2 lvchange -an vg/a
	is_locked 2 vg/b
}

# change_boot_id makes the next daemon act as after a real reboot. It cannot tell this machine from
# a clone, so it leaves its earlier session to expire, and is ready before its locks are orphans.
change_boot_id() {
	cat /proc/sys/kernel/random/uuid >"$dir/boot_id"
	mount --bind "$dir/boot_id" /proc/sys/kernel/random/boot_id
}

# revoke_lock frees the volume of host 3, which is down, as the recipe says.
revoke_lock() {
	"$LOCKFS_BIN" revoke "$dir/hosts/2/locks/lvm/lvm_vg/$(lvm 2 lvs --noheadings -o lv_uuid vg/b | tr -d ' ')" h3
	lvm 2 lvchange -aey vg/b
	lvm 2 lvchange -an vg/b
	boot 3
	lvm 3 vgchange --lockstart
}

# remove_group removes the volume group once the other hosts have stopped it, and creates a new one
# with the same name.
remove_group() {
	lvm 1 lvremove -y vg
	for host in 2 3; do
		prints 'not stopped on other hosts' lvm 1 vgremove vg
		lvm $host vgchange --lockstop
	done
	await lvm 1 vgremove vg
	await test ! -e "$dir/hosts/1/locks/lvm/lvm_vg"
	await on 1 test ! -e /run/lvmlockd-lockfs/cluster/spaces/lvm_vg
	create_group
}

# overlook_dead_hosts removes the volume group although two hosts have not stopped it. Host 2 has
# lost its lvmlockd, and host 3 its lockfs daemon.
overlook_dead_hosts() {
	lvm 1 lvremove -y vg
	await has_members 3
	crash 2 lvmlockd
	await has_members 2
	prints 'not stopped on other hosts' lvm 1 vgremove vg
	crash 3 daemon
	await has_members 1
	lvm 1 vgremove vg
	prints 'not found' lvm 1 vgs vg
}

# has_members COUNT succeeds if the lvmlockd of host 1 sees COUNT hosts in the group's lockspace.
has_members() { [ "$(on 1 ls /run/lvmlockd-lockfs/cluster/spaces/lvm_vg/nodes/ | wc -l)" = "$1" ]; }

if [ "${1:-}" = inside ]; then inside "$2"; else main; fi
