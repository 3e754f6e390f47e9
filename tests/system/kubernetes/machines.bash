# The machines of cluster.sh: "control" runs the control plane, and the others are nodes. They share
# one network, and the directory /shared. node.sh is what runs on them.
# shellcheck disable=SC2154 # cluster.sh sets dir and programs

# init_pid MACHINE prints the PID of the machine's init process.
init_pid() { pgrep --parent "$(cat "$dir/machines/$1/pid")"; }

# at MACHINE COMMAND… runs a command on a machine.
at() {
	local -
	set +x
	nsenter --target "$(init_pid "$1")" --all --root --wd \
		env -i PATH=/opt/kubernetes/bin:/usr/local/bin:/usr/sbin:/usr/bin HOME=/root KUBECONFIG=/shared/kubeconfig "${@:2}"
}

kubectl() { at control kubectl "$@"; }
in_lockfs() { kubectl -n lockfs "$@"; }

start_control_plane() {
	ip link add switch up type bridge
	echo "${FAMILY:-4}" >"$dir/shared/family"
	create_machine control
	power_on control
	await kubectl get serviceaccount default
	add_volumes
}

# create_machine NAME makes a machine with an empty disk, and a number that no other has had. The
# number determines its addresses.
create_machine() {
	rm -rf "$dir/machines/$1"
	mkdir -p "$dir/machines/$1"/{root,changes,work,var-lib} "$dir/logs/$1"
	echo "$1" >>"$dir/machines/created"
	wc -l <"$dir/machines/created" >"$dir/machines/$1/number"
}

power_on() {
	local name=$1 pid
	(
		enter_cgroup "$(cat "$dir/cgroup")/$name-$BASHPID" || exit
		exec unshare --mount --net --uts --ipc --cgroup --pid --fork --kill-child \
			tests/system/kubernetes/node.sh enter "$name" "$dir" "$programs"
	) >>"$dir/logs/$name/init.log" 2>&1 &
	pid=$!
	disown
	echo $pid >"$dir/machines/$name/pid"
	await test -e "/proc/$pid/root/node.sh"
	ip link add "port$pid" up master switch type veth peer eth0 netns $pid
	await test -e "/proc/$pid/root/run/booted"
}

# power_off MACHINE kills all of the machine's processes. Its /run is lost.
power_off() {
	local init
	init=$(init_pid "$1") || return
	kill -KILL "$init"
	await fails kill -0 "$init"
}

add_node() {
	create_machine "$1"
	power_on "$1"
	await kubectl wait --for=condition=Ready --timeout=1m "node/$1"
}

add_three_nodes() {
	local name
	for name in node1 node2 node3; do add_node $name; done
}

# add_volumes stands in for a cloud's disks, with directories that every node can reach. They are
# local volumes, because kubelet applies fsGroup to those as it does to a disk.
add_volumes() {
	local number
	for number in {1..15}; do
		mkdir -p "$dir/shared/disks/$number"
		cat <<-END
			---
			apiVersion: v1
			kind: PersistentVolume
			metadata: {name: disk-$number}
			spec:
			  accessModes: [ReadWriteOnce]
			  capacity: {storage: 8Gi}
			  local: {path: /shared/disks/$number}
			  nodeAffinity:
			    required:
			      nodeSelectorTerms:
			        - matchExpressions: [{key: kubernetes.io/os, operator: Exists}]
		END
	done | kubectl create -f -
}
