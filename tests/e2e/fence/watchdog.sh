#!/usr/bin/env bash
# make test-watchdog: tests --watchdog in an emulated machine whose watchdog really resets it. The
# steps are in watchdog-init. This machine's own watchdog is never opened. The requirements are the
# same as for tests/system/kernels/run.sh.
#
#   LIMIT=SECONDS    time limit (default: 1800)
. "$(dirname "$0")/../../system/kernels/run.sh"

# Debian's cloud kernel has no driver for the emulated device. The modules are listed in load order.
flavour=amd64
modules='fuse virtio virtio_ring virtio_pci_modern_dev virtio_pci_legacy_dev virtio_pci virtio_blk crc32c_generic crc16 mbcache jbd2 ext4
	watchdog'
at=$dir/watchdog

programs='awk bash cat flock fsfreeze grep insmod ip ls mkdir mount rm rmmod sed setfattr sh sleep sync tail timeout touch umount'

# prepare_watchdog builds a small root file system from this machine's programs. It also
# decompresses the kernel, to save time over the seven boots.
prepare_watchdog() {
	local to=$at/files program offset
	modules="$modules i6300esb softdog ib700wdt lpc_ich intel_pmc_bxt iTCO_vendor_support iTCO_wdt" unpack_kernel bookworm "$at" || return 1
	offset=$(LC_ALL=C grep -abo -m1 $'\xfd7zXZ' "$at/vmlinuz" | head -n 1 | cut -d: -f1)
	[ -s "$at/vmlinux" ] || tail -c "+$((offset + 1))" "$at/vmlinuz" | xz -dc --single-stream >"$at/vmlinux" || return 1
	rm -rf "$to" "$at/disk"
	mkdir -p "$to"/{bin,dev,proc,sys} || return 1
	CGO_ENABLED=0 go build -o "$to/bin/lockfs" ./cmd/lockfs || return 1
	for program in $programs; do cp "$(type -P "$program")" "$to/bin/$program" || return 1; done
	ldd "$to"/bin/* | grep -oP '\s\K/\S+(?= \()' | sort -u | xargs cp --parents -t "$to" || return 1
	install -m 755 tests/e2e/fence/watchdog-init "$to/init" && echo "$modules" >"$to/modules" || return 1
	{ archive "$to" && archive "$at/modules"; } >"$at/initrd"
}

# run_machine NAME OPTION… keeps booting a machine until watchdog-init has finished the steps called
# NAME.
run_machine() {
	local name=$1 disk
	for disk in "$at"/disk{,2}; do
		rm -f "$disk" && truncate -s 2G "$disk" && mke2fs -q -t ext4 -E lazy_itable_init=0,lazy_journal_init=0 "$disk" || return 1
	done
	# With -icount, the emulated clocks advance by instruction count, so load on this machine cannot
	# make the guest miss a deadline.
	timeout -k 10 "${LIMIT:-1800}" qemu-system-x86_64 -accel tcg -icount shift=2 -m 512M -nodefaults -nic none -display none "${@:2}" \
		-drive "file=$at/disk,format=raw,if=virtio,cache=unsafe" -drive "file=$at/disk2,format=raw,if=virtio,cache=unsafe" \
		-serial "file:$at/$name-console.log" -serial "file:$at/$name-steps.log" -kernel "$at/vmlinux" -initrd "$at/initrd" \
		-append "console=ttyS0 quiet mitigations=off cryptomgr.notests init_on_alloc=0 MACHINE=$name" </dev/null >"$at/qemu.log" 2>&1
	judge <"$at/$name-steps.log" || ! echo "FAIL  see $at/$name-console.log"
}

# Before each reset, the machine prints its deadline, and then keeps printing its clock until it
# dies.
judge() {
	tr -d '\r' | awk '
		$1 == "deadline" { deadline = $2; next }
		$1 == "clock" { if ($2 > clock) clock = $2; next }
		/^boot / && deadline && !clock {
			print "FAIL  the machine was reset before the step was complete"
			failed++; deadline = 0
		}
		/^boot / && deadline {
			printf "%s  the machine was last seen %.2f s before the end of its lease\n", clock < deadline ? "ok  " : "FAIL", deadline - clock
			failed += clock >= deadline; deadline = clock = 0
		}
		/^FAIL/ { failed++ }
		/^all steps are done/ { done = 1 }
		{ print }
		END { exit failed || !done }'
}

mkdir -p "$dir" && prepare packages && prepare watchdog || exit 1
trap 'rm -rf "$at"/{initrd,disk,disk2,files}' EXIT
run_machine tco -machine q35 -global ICH9-LPC.noreboot=false && run_machine esb -device i6300esb -device ib700
