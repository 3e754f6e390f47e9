#!/usr/bin/env bash
# make test-kubernetes: runs the commands from examples/kubernetes on a real cluster, whose machines
# are namespaces of this one. It needs root, and installs Kubernetes and Helm from conda-forge with
# micromamba. It prints a line for each step and stops at the first failure. The logs are in
# build/kubernetes.
#
#   cluster.sh                   test the chart, and then lockfs.yaml
#   cluster.sh chart|manifest    test only one of them
#   cluster.sh up                run an empty cluster of three nodes, with the images loaded
#   cluster.sh call FUNCTION…    call a function of these scripts in the running cluster:
#       call at control bash     opens a shell with kubectl and helm, in a copy of the examples
#       call add_node node4      adds a node; power_off kills one
#       call shut_down           ends cluster.sh up
#
#   FAMILY=6        nodes and pods have IPv6 addresses
#   LIMIT=SECONDS   how long each cluster may run (default: 3600)
set -u
cd "$(dirname "$0")/../../.." || exit 1
dir=$PWD/build/kubernetes
programs=$dir/kubernetes-1.34-helm-4
. tests/system/packages/common.bash
. tests/system/kubernetes/images.bash
. tests/system/kubernetes/machines.bash
. tests/system/kubernetes/chart_steps.bash
. tests/system/kubernetes/manifest_steps.bash
arch=$(go env GOHOSTARCH) || exit 1

main() {
	local suite cgroup=lockfs-kubernetes-$$
	mkdir -p "$dir" || exit 1
	exec 9>"$dir/running"
	flock --nonblock 9 || { echo "another cluster is running in $dir" >&2; exit 1; }
	step tools install_kubernetes
	step debian make_debian "$dir/node.tar" \
		busybox-static,containerd,containernetworking-plugins,curl,dnsmasq-base,iproute2,mount,openssl,procps,python3,runc
	step root unpack_root
	step images build_images
	trap 'remove_cgroup "lockfs-kubernetes-$$"; rm -rf "$dir"/{root,machines,shared,init.pid}' EXIT
	for suite; do
		rm -rf "$dir"/{machines,shared,logs}
		mkdir -p "$dir"/{machines,shared,logs}
		echo "$cgroup" >"$dir/cgroup"
		timeout --foreground -k 10 "${LIMIT:-3600}" unshare --mount --net --pid --fork --kill-child \
			--propagation private tests/system/kubernetes/cluster.sh inside "$suite" || exit 1
		remove_cgroup "$cgroup"
	done
}

install_kubernetes() {
	[ ! -x "$programs/bin/kubelet" ] || return 0
	command -v micromamba || { echo "this test needs micromamba, to install Kubernetes from conda-forge"; return 1; }
	micromamba create --yes --prefix "$programs" --channel conda-forge kubernetes-{server,client,node}=1.34 kubernetes-helm=4 etcd
}

# unpack_root prepares the files that every machine starts with.
unpack_root() {
	rm -rf "$dir/root"
	mkdir -p "$dir/root"/{opt/kubernetes,images,logs,shared}
	tar --extract --directory="$dir/root" --exclude='./dev/*' <"$dir/node.tar"
	cp -r examples/kubernetes/. "$dir/root/root"
	cp tests/system/kubernetes/node.sh "$dir/root"
}

# inside SUITE is the init process of the namespaces. When it exits, everything in them is killed.
inside() {
	local outer_pid
	read -r outer_pid _ </proc/self/stat
	echo "$outer_pid" >"$dir/init.pid"
	mount -t proc proc /proc || exit 1
	enter_cgroup "$(cat "$dir/cgroup")" || exit 1
	trap '[ $? = 0 ] || describe_cluster' EXIT
	trap 'exit 1' INT TERM
	step control_plane start_control_plane
	"run_$1"
}

describe_cluster() {
	kubectl get pods --all-namespaces --output wide
	in_lockfs logs --selector controller-revision-hash --prefix --tail 15
}

run_up() {
	step nodes add_three_nodes
	echo "for a shell, run: tests/system/kubernetes/cluster.sh call at control bash"
	until [ -e "$dir/shared/shut-down" ]; do sleep 1; done
}

shut_down() { touch "$dir/shared/shut-down"; }

# run_steps NAME… runs the functions test_NAME. Each continues from the state that the last one left.
run_steps() {
	local name
	for name; do
		step "$name" eval "set -x; test_$name"
	done
}

# type_section PAGE HEADING runs all commands under a heading of a page in examples/kubernetes.
type_section() {
	local commands
	commands=$(awk -v heading="## $2" '
		/^## / { in_section = ($0 == heading) }
		/^```/ { in_code = ($0 == "```sh"); next }
		in_section && in_code' "examples/kubernetes/$1" | grep .) || return
	at control timeout 1200 bash -ec "$commands"
}

call() {
	if [ ! -e "$dir/init.pid" ] || flock --nonblock "$dir/running" true; then
		echo "no cluster is running; start one with $0 up" >&2
		exit 1
	fi
	exec nsenter --target "$(cat "$dir/init.pid")" --mount --net --pid "$PWD/tests/system/kubernetes/cluster.sh" called "$@"
}

case ${1:-} in
'') main chart manifest ;;
chart | manifest | up) main "$1" ;;
call | inside) "$@" ;;
called) "${@:2}" ;;
*) echo "usage: $0 [chart | manifest | up | call FUNCTION…]" >&2; exit 2 ;;
esac
