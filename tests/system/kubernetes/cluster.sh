#!/usr/bin/env bash
# make test-kubernetes: runs the commands from examples/kubernetes on a real single-node cluster. It
# needs root, and installs Kubernetes from conda-forge with micromamba. It prints a line for each
# step and stops at the first failure. The logs are in build/kubernetes.
#
#   FAMILY=6        the node has an IPv6 address
#   LIMIT=SECONDS   time limit for the steps on the node (default: 1500)
set -u
cd "$(dirname "$0")/../../.." || exit 1
. tests/system/packages/common.bash
. tests/system/kubernetes/steps.bash
dir=$PWD/build/kubernetes
root=$dir/root
arch=$(go env GOHOSTARCH) || exit 1

main() {
	mkdir -p "$dir" || exit 1
	step tools install_kubernetes
	step debian make_debian "$dir/root.tar" containerd,containernetworking-plugins,iproute2,mount,openssl,procps,runc
	step packages build_versions
	step root unpack_root
	trap 'remove_cgroup "lockfs-kubernetes-$$"; rm -rf "$root"' EXIT
	timeout --foreground -k 10 "${LIMIT:-1500}" unshare --mount --net --pid --fork --kill-child --mount-proc \
		--propagation private tests/system/kubernetes/cluster.sh inside "lockfs-kubernetes-$$"
}

install_kubernetes() {
	[ ! -x "$dir/programs/bin/kubelet" ] || return 0
	command -v micromamba || { echo "this test needs micromamba, to install Kubernetes from conda-forge"; return 1; }
	micromamba create --yes --prefix "$dir/programs" --channel conda-forge kubernetes-{server,client,node}=1.34 etcd
}

unpack_root() {
	rm -rf "$root" "$dir/logs"
	mkdir -p "$root"/{opt/kubernetes,images,logs} "$dir/logs"
	tar --extract --directory="$root" --exclude='./dev/*' <"$dir/root.tar"
	tar -xzf "$dir"/present/*.tar.gz --directory="$root/usr/local" --strip-components=1
	cp "$dir"/present/*.image.tar "$root/images/present.tar"
	cp "$dir"/earlier/*.image.tar "$root/images/earlier.tar"
	cp examples/kubernetes/*.yaml tests/system/kubernetes/node.sh "$root/root"
	write_debian_image "$root/images/debian.tar"
}

# write_debian_image FILE builds the image debian:12 from the fresh Debian, without a registry. Its
# command sleeps forever, so that it can serve as every pod's pause container.
write_debian_image() {
	local sum
	sum=$(sha256sum <"$dir/root.tar")
	printf '{"os": "linux", "architecture": "%s", "config": {"Cmd": ["sleep", "infinity"], "Env": ["PATH=/usr/bin"]},
		"rootfs": {"type": "layers", "diff_ids": ["sha256:%s"]}}' "$arch" "${sum%% *}" >"$dir/config.json"
	echo '[{"Config": "config.json", "RepoTags": ["debian:12"], "Layers": ["root.tar"]}]' >"$dir/manifest.json"
	tar --create --file="$1" --directory="$dir" manifest.json config.json root.tar
}

# inside is the init process of the namespaces. When it exits, everything in them is killed.
inside() {
	enter_cgroup "$1" || exit 1
	trap '[ $? = 0 ] || { on kubectl get pods -A; on kubectl -n lockfs logs -l app=lockfs --prefix --tail 15; }' EXIT
	run_steps
}

# boot_node starts the node in its own namespaces, and waits until it can run pods.
boot_node() {
	FAMILY=${FAMILY:-4} unshare --mount --net --uts --ipc --cgroup --pid --fork --kill-child \
		tests/system/kubernetes/node.sh enter "$root" "$dir/programs" "$dir/logs" >>"$dir/logs/node.log" 2>&1 &
	echo $! >"$dir/node.pid"
	await on test -e /run/booted
	await on kubectl wait --for=condition=Ready --timeout=5s node/node1
	await on kubectl get serviceaccount default
}

# init_pid prints the PID of the node's init process.
init_pid() { pgrep --parent "$(cat "$dir/node.pid")"; }

# on COMMAND… runs a command on the node.
on() {
	local -
	set +x
	nsenter --target "$(init_pid)" --all --root --wd env -i PATH=/opt/kubernetes/bin:/usr/local/bin:/usr/sbin:/usr/bin HOME=/root "$@"
}

if [ "${1:-}" = inside ]; then inside "$2"; else main; fi
