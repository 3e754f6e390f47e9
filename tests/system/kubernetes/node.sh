#!/bin/bash
# The init process of a machine that cluster.sh boots: either the control plane, or a node with
# kubelet and containerd. It runs in its own namespaces, and cannot change kernel settings.
set -eu

# enter NAME DIR PROGRAMS makes the machine's disk this process's root directory, and boots it.
enter() {
	local name=$1 dir=$2 programs=$3 number
	cd "$dir/machines/$name"
	number=$(cat number)
	mount -t overlay -o "lowerdir=$dir/root,upperdir=changes,workdir=work" overlay root
	mount --bind var-lib root/var/lib # containerd cannot keep its overlays on an overlay
	cd root
	mount --bind -o ro "$programs" opt/kubernetes
	mount --bind -o ro "$dir/images" images
	mount --bind "$dir/logs/$name" logs
	mount --bind "$dir/shared" shared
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
	exec env -i PATH=/opt/kubernetes/bin:/usr/local/bin:/usr/sbin:/usr/bin HOME=/root KUBECONFIG=/shared/kubeconfig \
		/node.sh boot "$name" "$number"
}

# boot NAME NUMBER
boot() {
	hostname "$1"
	choose_addresses "$2"
	set_up_network "$2"
	if [ "$1" = control ]; then
		write_credentials
		start_control_plane
		start serve_dns
	else
		shield_kernel_settings
		write_node_settings
		start_node
	fi
	touch /run/booted
	wait
}

# Machines and pods share one subnet, so that nothing has to be routed.
choose_addresses() {
	if [ "$(cat /shared/family)" = 6 ]; then
		subnet=fd82::/64
		services=fd83::/112
		control=fd82::1
		address=fd82::$1
		pod_prefix=fd82::$1:
	else
		subnet=10.82.0.0/16
		services=10.83.0.0/24
		control=10.82.0.1
		address=10.82.0.$1
		pod_prefix=10.82.$1.
	fi
}

set_up_network() {
	ip link set lo up
	ip link add cni0 up address "$(printf '02:00:00:00:00:%02x' "$1")" type bridge
	until ip link set eth0 up master cni0; do sleep 0.2; done # power_on plugs it in
	ip address add "$address/${subnet#*/}" dev cni0 nodad
	printf '127.0.0.1 localhost\n%s control\n' "$control" >/etc/hosts
	echo "nameserver $control" >/etc/resolv.conf
}

start() { "$@" >>"/logs/$1.log" 2>&1 & }

write_credentials() {
	echo "$(openssl rand -hex 16),admin,1,system:masters" >/etc/tokens
	openssl genrsa -out /etc/accounts.key 2048
	kubectl config set-cluster test --server=https://control:6443 --insecure-skip-tls-verify
	kubectl config set-credentials admin --token="$(cut -d, -f1 /etc/tokens)"
	kubectl config set-context test --cluster=test --user=admin
	kubectl config use-context test
}

start_control_plane() {
	start etcd --data-dir /run/etcd
	start kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address="$address" --cert-dir=/etc/certificates \
		--token-auth-file=/etc/tokens --allow-privileged --service-cluster-ip-range="$services" \
		--service-account-key-file=/etc/accounts.key --service-account-signing-key-file=/etc/accounts.key \
		--service-account-issuer=https://control --kubelet-preferred-address-types=InternalIP
	until kubectl get --raw /readyz; do sleep 1; done
	start kube-controller-manager --kubeconfig="$KUBECONFIG" --leader-elect=false --root-ca-file=/etc/certificates/apiserver.crt
	start kube-scheduler --kubeconfig="$KUBECONFIG" --leader-elect=false
}

# serve_dns stands in for CoreDNS: it resolves each Service's name to its ready endpoints, as for a
# headless Service.
serve_dns() {
	local server service addresses endpoint
	local format='{.metadata.labels.kubernetes\.io/service-name}.{.metadata.namespace}'
	format+=' {.endpoints[?(@.conditions.ready==true)].addresses[0]}{"\n"}'
	mkdir /run/services
	dnsmasq --keep-in-foreground --no-resolv --local=/#/ --addn-hosts=/run/services --log-facility=- &
	server=$!
	until [ -s /run/dnsmasq.pid ]; do sleep 0.2; done
	while sleep 1; do # the API server ends a watch after some time
		kubectl get endpointslices --all-namespaces --watch --output jsonpath="$format" |
			while read -r service addresses; do
				for endpoint in $addresses; do
					echo "$endpoint $service.svc.cluster.local"
				done >"/run/services/$service"
				kill -HUP $server
			done
	done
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

write_node_settings() {
	mkdir -p /etc/cni/net.d
	cat >/etc/cni/net.d/pods.conf <<-END
		{"cniVersion": "0.4.0", "name": "pods", "type": "bridge",
		"ipam": {"type": "host-local", "subnet": "$subnet", "rangeStart": "${pod_prefix}1", "rangeEnd": "${pod_prefix}250"}}
	END
	cat >containerd.toml <<-END
		version = 2
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "docker.io/library/busybox:1.37"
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
		clusterDNS: ["$control"]
		clusterDomain: cluster.local
		cgroupsPerQOS: false
		enforceNodeAllocatable: []
		failSwapOn: false
		oomScoreAdj: 0
		makeIPTablesUtilChains: false
		localStorageCapacityIsolation: false
		imageGCHighThresholdPercent: 100
		evictionHard: {memory.available: 1Mi}
	END
}

start_node() {
	local image
	start containerd --config containerd.toml
	until ctr version; do sleep 1; done
	for image in /images/*.tar; do ctr -n k8s.io images import "$image"; done
	start kubelet --kubeconfig="$KUBECONFIG" --config kubelet.yaml --node-ip "$address"
}

"$@"
