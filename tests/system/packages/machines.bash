# Boots several machines with systemd, for tests/system/failover and tests/system/ansible. The
# sourcing script must run in its own namespaces, with a tmpfs on /run. It sets root to the
# machines' image, and shared to a directory that they see as /shared. Machine N has the address
# 10.77.0.N.

# make_network HOST… connects machines to a bridge, which has the address 10.77.0.1.
make_network() {
	local n
	ip link set lo up && ip link add switch up type bridge && ip address add 10.77.0.1/24 dev switch || return 1
	for n; do
		ip netns add host$n && ip link add port$n up master switch type veth peer name eth0 netns host$n &&
			ip -n host$n address add 10.77.0.$n/24 dev eth0 && ip -n host$n link set eth0 up &&
			ip -n host$n link set lo up || return 1
	done
}

# run_machine CGROUP HOST boots a machine whose file changes are kept in memory. The machine cannot
# change kernel settings, and the only real device that it gets is /dev/fuse. Before booting, it
# calls the sourcing script's prepare_machine with the host and its root directory.
run_machine() {
	local top=/run/machine$2
	enter_cgroup "$1/host$2" && mkdir -p "$top"/{changes,work,root} || return 1
	mount -t overlay overlay -o "lowerdir=$root,upperdir=$top/changes,workdir=$top/work" "$top/root" || return 1
	prepare_machine "$2" "$top/root"
	echo $BASHPID >"$top/pid"
	SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn --quiet --directory "$top/root" --machine "host$2" \
		--register=no --keep-unit --network-namespace-path "/run/netns/host$2" --bind /dev/fuse --bind $shared:/shared \
		--resolv-conf=off --timezone=off --link-journal=no --console=read-only --boot
}

# on HOST COMMAND… runs a command on a machine, as if from a shell outside any service.
on() {
	local - init
	set +x
	init=$(pgrep --parent "$(cat "/run/machine$1/pid")" --exact systemd) &&
		nsenter --target "$init" --all env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root "${@:2}"
}
