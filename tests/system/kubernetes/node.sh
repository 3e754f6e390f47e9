#!/bin/bash
# The init process of the node that cluster.sh boots: one machine with the control plane, kubelet
# and containerd. It runs in its own namespaces, and cannot change kernel settings.
set -eu

# enter ROOT PROGRAMS LOGS makes the Debian tree ROOT this process's root directory, and boots it.
enter() {
	mount --bind "$1" "$1"
	cd "$1"
	mount --bind -o ro "$2" opt/kubernetes
	mount --bind "$3" logs
	mount -t proc proc proc
	mount --bind -o ro proc/sys proc/sys
	mount -t sysfs -o ro sysfs sys
	mount -t cgroup2 cgroup2 sys/fs/cgroup
	mount -t tmpfs tmpfs run
	mount -t tmpfs tmpfs dev
	cp -a /dev/{null,zero,full,random,urandom,tty,fuse} dev
	ln -s /proc/self/fd dev/fd
	ln -s null dev/kmsg
	pivot_root . mnt
	cd /root
	hash -r
	umount --lazy /mnt
	mount --make-rshared /
	exec env -i PATH=/opt/kubernetes/bin:/usr/local/bin:/usr/sbin:/usr/bin HOME=/root FAMILY="$FAMILY" /root/node.sh boot
}

boot() {
	if [ "$FAMILY" = 6 ]; then
		address=fd82::1 services=fd83::/112
	else
		address=10.82.0.1 services=10.83.0.0/24
	fi
	set_up_network
	shield_kernel_settings
	write_settings
	start_programs
	touch /run/booted
	wait
}

# The name of the headless service is in /etc/hosts, since the cluster has no DNS server.
set_up_network() {
	hostname node1
	ip link set lo up
	ip link add eth0 up type veth peer eth1
	ip link set eth1 up
	ip address add "$address" dev eth0 nodad
	printf '127.0.0.1 localhost\n%s node1 lockfs.lockfs.svc\n' "$address" >/etc/hosts
	echo 'nameserver 127.0.0.53' >/etc/resolv.conf
	mkdir -p /etc/cni/net.d
	echo '{"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "ipam": {"type": "host-local", "subnet": "10.84.0.0/24"}}' \
		>/etc/cni/net.d/pods.conf
}

# kubelet would change these settings for the whole machine. Give it stand-in files that already
# have the values it wants.
shield_kernel_settings() {
	local setting file
	for setting in kernel/panic=10 kernel/panic_on_oops=1 vm/overcommit_memory=1; do
		file=$(mktemp /run/setting.XXXXXX)
		echo "${setting#*=}" >"$file"
		mount --bind "$file" "/proc/sys/${setting%=*}"
	done
}

write_settings() {
	cat >containerd.toml <<-END
		version = 2
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "docker.io/library/debian:12"
		disable_cgroup = true
		disable_apparmor = true
		disable_hugetlb_controller = true
		restrict_oom_score_adj = true
		cni.bin_dir = "/usr/lib/cni"
	END
	cat >kubelet.yaml <<-END
		apiVersion: kubelet.config.k8s.io/v1beta1
		kind: KubeletConfiguration
		containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
		authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
		authorization: {mode: AlwaysAllow}
		featureGates: {KubeletInUserNamespace: true}
		cgroupsPerQOS: false
		enforceNodeAllocatable: []
		failSwapOn: false
		oomScoreAdj: 0
		makeIPTablesUtilChains: false
		localStorageCapacityIsolation: false
		imageGCHighThresholdPercent: 100
		evictionHard: {memory.available: 1Mi}
	END
	[ ! -e tokens ] || return 0
	echo "$(openssl rand -hex 16),admin,1,system:masters" >tokens
	openssl genrsa -out accounts.key 2048
	kubectl config set-cluster test --server=https://node1:6443 --insecure-skip-tls-verify
	kubectl config set-credentials admin --token="$(cut -d, -f1 tokens)"
	kubectl config set-context test --cluster=test --user=admin
	kubectl config use-context test
}

start() { "$@" >>"/logs/$1.log" 2>&1 & }

start_programs() {
	local config=--kubeconfig=/root/.kube/config
	start containerd --config containerd.toml
	start etcd --data-dir /var/lib/etcd
	start kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address="$address" --cert-dir=certificates \
		--token-auth-file=tokens --allow-privileged --service-cluster-ip-range="$services" --service-account-key-file=accounts.key \
		--service-account-signing-key-file=accounts.key --service-account-issuer=https://node1
	until kubectl get --raw /readyz; do sleep 1; done
	ctr -n k8s.io images import /images/debian.tar
	start kube-controller-manager $config --leader-elect=false --root-ca-file=certificates/apiserver.crt \
		--controllers=daemonset,nodelifecycle,serviceaccount,root-ca-cert-publisher,garbagecollector,persistentvolume-binder
	start kube-scheduler $config --leader-elect=false
	start kubelet $config --config kubelet.yaml --node-ip "$address"
}

"$@"
