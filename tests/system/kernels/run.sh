#!/usr/bin/env bash
# make kernels: runs the tests on real mounts under the Linux kernels of several Debian releases, in
# an emulated machine without a network. It prints a line for each kernel. A failed test, a skipped
# test and a kernel that is not available count as failures.
#
#   tests/system/kernels/run.sh [KERNEL…]    5.10, 6.1 and newest (default: all three)
#   RUN=REGEXP                        only the tests with these names, as in go test -run
#   LIMIT=SECONDS                     time limit for one kernel (default: 5400)
#
# It needs Debian, root and Go, and installs the emulator with apt. The kernels come from the
# package server of this machine. They are unpacked below build/kernels, where they stay with their
# logs; they are never installed.
set -u
cd "$(dirname "$0")/../../.." || exit 1
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 PATH=$PATH:/usr/sbin:/sbin:/usr/local/go/bin
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
dir=$PWD/build/kernels

# The Debian release that provides each kernel.
declare -A release=([5.10]=bullseye [6.1]=bookworm [newest]=sid)
flavour=cloud-amd64
# Without the diag modules, a daemon reads /proc/net/tcp to find the user behind each connection. In
# the emulator, that can take longer than its peer waits, so that no cluster forms.
modules='fuse loop inet_diag tcp_diag'

main() {
	local kernel failed=0
	[ $# -gt 0 ] || set -- 5.10 6.1 newest
	for kernel; do
		[ -n "${release[$kernel]:-}" ] || { echo "no kernel $kernel; there are: ${!release[*]}" >&2; exit 2; }
	done
	mkdir -p "$dir" || exit 1
	prepare packages && prepare system && prepare tests || exit 1
	for kernel; do
		test_kernel "$kernel" || failed=1
	done
	return $failed
}

# prepare runs one of the steps below. Its output is shown if it fails.
prepare() {
	"prepare_$1" >"$dir/$1.log" 2>&1 && return
	echo "FAIL  cannot prepare the $1:"
	tail -n 30 "$dir/$1.log"
	return 1
}

prepare_packages() {
	local want=(qemu-system-x86 mmdebstrap cpio xz-utils kmod attr iproute2) missing=() p
	for p in "${want[@]}"; do dpkg -s "$p" 2>/dev/null | grep -q '^Status: .* installed$' || missing+=("$p"); done
	[ ${#missing[@]} = 0 ] || { apt-get update -q && apt-get install -q -y --no-install-recommends "${missing[@]}"; }
}

# server prints the URL of this machine's Debian mirror.
server() {
	apt-get indextargets --format '$(ORIGIN) $(REPO_URI)' 'Created-By: Packages' | awk '$1 == "Debian" && !/security/ {print $2; exit}' | grep .
}

# prepare_system makes the root file system of the emulated machine: a small Debian with the
# programs that the tests run.
prepare_system() {
	local programs=attr,dash,fuse3,git,inotify-tools,iproute2,kmod,perl,procps,python3,sqlite3 from
	[ ! -e "$dir/system.cpio" ] || return 0
	from=$(server) || { apt-get update -q && from=$(server); } || return 1
	rm -rf "$dir/system"
	mmdebstrap --format=directory --variant=minbase --include=$programs --dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/doc/*' \
		--dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
		bookworm "$dir/system" "deb [signed-by=$keyring] $from bookworm main" || return 1
	archive "$dir/system" >"$dir/system.cpio.new" && mv "$dir/system.cpio.new" "$dir/system.cpio" && rm -rf "$dir/system"
}

# prepare_tests builds lockfs and the test binaries, because the emulated machine has no Go.
prepare_tests() {
	local to=$dir/tests p
	rm -rf "$to"
	mkdir -p "$to/tests" || return 1
	export CGO_ENABLED=0
	go build -o "$to/tests/lockfs" ./cmd/lockfs || return 1
	for p in cli posix mount; do
		mkdir "$to/tests/$p" && go test -c -o "$to/tests/$p/run" "./tests/e2e/$p" || return 1
		[ ! -d "tests/e2e/$p/testdata" ] || cp -r "tests/e2e/$p/testdata" "$to/tests/$p" || return 1
	done
	printf 'RUN=%q\n' "${RUN:-}" >"$to/tests/settings"
	install -m 755 tests/system/kernels/init "$to/init"
}

# archive writes a directory as a cpio archive, for use as an initramfs.
archive() { (cd "$1" && find . | cpio --quiet -o -H newc -R 0:0); }

# unpack_kernel downloads the newest kernel of a release to a directory: vmlinuz and the modules
# that the tests need.
unpack_kernel() {
	local codename=$1 to=$2 options from packages module file
	[ "$(cat "$to/module-names" 2>/dev/null)" != "$modules" ] || return 0
	from=$(server) || { apt-get update -q && from=$(server); } || return 1
	rm -rf "$to"
	mkdir -p "$to"/{lists,cache,unpacked,modules} || return 1
	echo "deb [signed-by=$keyring] $from $codename main" >"$to/sources.list"
	options=(-q -o "Dir::Etc::SourceList=$to/sources.list" -o Dir::Etc::SourceParts=/dev/null -o "Dir::State::Lists=$to/lists"
		-o "Dir::Cache=$to/cache" -o APT::Sandbox::User=root)
	apt-get "${options[@]}" update || return 1
	packages=$(apt-cache "${options[@]}" depends --recurse --important "linux-image-$flavour" |
		grep -xE "linux-(image|binary|modules)-[0-9].*-$flavour" | sort -u)
	(cd "$to/cache" && apt-get "${options[@]}" download $packages) || return 1
	for file in "$to"/cache/*.deb; do dpkg-deb -x "$file" "$to/unpacked" || return 1; done
	for module in $modules; do # a module that is missing is built into the kernel
		file=$(find "$to/unpacked" -name "$module.ko*")
		case $file in
		*.xz) xz -dc "$file" >"$to/modules/$module.ko" || return 1 ;;
		?*) cp "$file" "$to/modules" || return 1 ;;
		esac
	done
	file=$(find "$to/unpacked" -name 'vmlinuz*')
	[ -f "$file" ] || { echo "no kernel in: $packages"; return 1; }
	mv "$file" "$to/vmlinuz" || return 1
	echo "$modules" >"$to/module-names"
	rm -rf "$to"/{lists,cache,unpacked}
}

# test_kernel boots a kernel, runs the tests there and prints a line.
test_kernel() {
	local kernel=$1 at=$dir/$1 began=$SECONDS log version passed failed skipped why
	log=$at/tests.log
	if ! unpack_kernel "${release[$kernel]}" "$at" >"$dir/$kernel.log" 2>&1; then
		printf 'FAIL  %-7s is not available from %s:\n' "$kernel" "${release[$kernel]}"
		tail -n 5 "$dir/$kernel.log"
		return 1
	fi
	rm -f "$log"
	{ cat "$dir/system.cpio" && archive "$dir/tests" && archive "$at/modules"; } >"$at/initrd" || return 1
	# Run without a network, and without KVM, which can hang inside a virtual machine. With
	# norandmaps, the emulator need not translate a program again each time it starts.
	timeout -k 10 "${LIMIT:-5400}" qemu-system-x86_64 -accel tcg,thread=multi -cpu max,la57=off -smp 2 -m 3G -nodefaults -nic none \
		-no-reboot -display none -serial "file:$at/console.log" -serial "file:$log" -kernel "$at/vmlinuz" -initrd "$at/initrd" \
		-append "console=ttyS0 panic=-1 mitigations=off norandmaps" </dev/null >"$at/qemu.log" 2>&1
	rm -f "$at/initrd"

	touch "$log"
	version=$(sed -n 's/^kernel //p' "$log" | tr -d '\r')
	passed=$(grep -cE '^--- PASS' "$log") failed=$(grep -cE '^--- FAIL' "$log") skipped=$(grep -cE '^ *--- SKIP' "$log")
	why=$(sed -nE 's/^ *--- (FAIL|SKIP): ([^ ]+).*/\2/p' "$log" | paste -sd' ')
	if [ "$passed" -gt 0 ] && [ "$failed$skipped" = 00 ] && grep -q '^all passed' "$log"; then
		printf 'ok    %-7s %s, %d tests, %d s\n' "$kernel" "$version" "$passed" $((SECONDS - began))
		return 0
	fi
	grep -q '^\(all\|not all\) passed' "$log" || why="$why; the machine ended before the tests did, see $at/console.log"
	printf 'FAIL  %-7s %s, %d passed, %d failed, %d skipped, %d s: %s\n      see %s\n' \
		"$kernel" "${version:-did not start}" "$passed" "$failed" "$skipped" $((SECONDS - began)) "$why" "$log"
	return 1
}

# Skip main when this file is sourced, as tests/e2e/fence/watchdog.sh does.
[ "${BASH_SOURCE[0]}" != "$0" ] || main "$@"
