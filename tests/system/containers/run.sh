#!/usr/bin/env bash
# Part of make test-containers: types "Programs in containers" from the manual into a
# machine with the package's files, and then reloads, kills and restarts the daemon under real
# podman containers. It then follows "The daemon in a container", and crashes and stops that daemon
# under a holder. It needs root, podman and runc, and installs podman-compose.
set -u
cd "$(dirname "$0")/../../.." || exit
dir=$PWD/build/containers
# shellcheck source=tests/system/packages/common.bash
. tests/system/packages/common.bash
# shellcheck source=tests/system/containers/machine.bash
. tests/system/containers/machine.bash
# shellcheck source=tests/system/containers/steps.bash
. tests/system/containers/steps.bash

if [ "${1:-}" = inside ]; then
	enter_machine "$2" || exit
	trap 'podman rm --all --force --time 0 >/dev/null' EXIT
	trap 'exit 1' INT TERM
	run_steps
	exit
fi

# stage_package lays out the files that the package installs, and the image. Set LOCKFS_TEST_BINARY to
# skip the build.
stage_package() {
	local package=$work/package
	mkdir -p "$package"/{usr/bin,usr/lib/systemd/system,etc/lockfs}
	if [ -n "${LOCKFS_TEST_BINARY:-}" ]; then
		cp "$LOCKFS_TEST_BINARY" "$package/usr/bin/lockfs"
	else
		CGO_ENABLED=0 go build -o "$package/usr/bin/lockfs" ./cmd/lockfs
	fi
	sed 's,/usr/local/bin,/usr/bin,' examples/systemd/lockfs.service >"$package/usr/lib/systemd/system/lockfs.service"
	cp examples/systemd/lockfs.toml "$package/etc/lockfs"
	go run ./cmd/packaging/image --arch "$(go env GOHOSTARCH)" --name lockfs:test --out "$package$daemon_image" "$package/usr/bin/lockfs"
}

remove_machine() {
	chattr -f -i "$work"/root/{locks,srv/lockfs,srv/lockfs/locks}
	rm -rf "$work"
}

mkdir -p "$dir" && : >"$dir/daemon.log" && work=$(mktemp -d) || exit
trap remove_machine EXIT
step compose install_packages podman-compose
step package stage_package
# The namespaces end all mounts, the daemon, and podman's cleanup processes.
timeout --foreground --kill-after=60 600 \
	unshare --mount --net --pid --fork --mount-proc --kill-child --propagation private \
	tests/system/containers/run.sh inside "$work"
