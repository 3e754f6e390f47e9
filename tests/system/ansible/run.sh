#!/usr/bin/env bash
# make test-ansible: runs the playbook in examples/ansible over ssh on four Debian machines that
# boot from one image, and then follows the manual's restore procedure. It needs root. It prints a
# line for each step and stops at the first failure. The logs are in build/ansible. Set STEPS to run
# only some steps; all of them depend on first_boot and first_run.
#
# Everything runs in its own namespaces and cgroup, with a timeout of LIMIT seconds (default: 1800).
set -u
cd "$(dirname "$0")/../../.." || exit 1
. tests/system/packages/common.bash
. tests/system/packages/machines.bash
. tests/system/ansible/restore.bash
dir=$PWD/build/ansible
root=$dir/root
shared=/run/shared
hosts='2 3 4 5' # the first one also runs Ansible, and the last one is transient

main() {
	mkdir -p "$dir" || exit 1
	step tools install_packages systemd-container iproute2
	step debian make_debian "$dir/root.tar" ansible-core,dbus,e2fsprogs,iproute2,mount,openssh-client,openssh-server,procps,systemd,systemd-sysv
	trap 'remove_cgroup "lockfs-ansible-$$"; rm -rf "$root"' EXIT
	step image make_image
	timeout --foreground -k 10 "${LIMIT:-1800}" unshare --mount --net --ipc --pid --fork --kill-child --mount-proc \
		--propagation private tests/system/ansible/run.sh inside "lockfs-ansible-$$"
}

# make_image installs lockfs without enabling it. Without a machine ID, each boot is a first boot.
make_image() {
	local units=$root/etc/systemd/system name
	rm -rf "$root"
	mkdir "$root"
	tar --extract --directory="$root" --exclude='./dev/*' <"$dir/root.tar"
	CGO_ENABLED=0 go build -o "$root/usr/local/bin/lockfs" ./cmd/lockfs
	cp -r examples/ansible "$root/root"
	cp examples/systemd/*.service examples/systemd/locks.mount "$units"
	install -D -m 644 examples/systemd/lockfs.toml "$root/etc/lockfs/lockfs.toml"
	install -D -m 644 examples/systemd/lockfs.preset "$root/etc/systemd/system-preset/90-lockfs.preset"
	printf '%s\n' '[Service]' ExecStart=/bin/true '[Install]' WantedBy=multi-user.target >"$units/without-preset.service"
	for name in systemd-firstboot systemd-networkd systemd-networkd-wait-online; do ln -s /dev/null "$units/$name.service"; done
	rm -f "$root"/etc/{machine-id,hostname} "$root/var/lib/dbus/machine-id"
	mkdir -p "$root/root/.ssh"
	chroot "$root" sh -c 'cat /etc/ssh/ssh_host_ed25519_key.pub >/root/.ssh/authorized_keys'
	printf '%s\n' 'IdentityFile /etc/ssh/ssh_host_ed25519_key' 'StrictHostKeyChecking accept-new' >"$root/root/.ssh/config"
}

prepare_machine() { printf '%s\n' '127.0.0.1 localhost' "127.0.1.1 host$1" >"$2/etc/hosts"; } # as Debian's installer does

# inside is the init process of the namespaces. When it exits, everything in them is killed.
inside() {
	local n name
	enter_cgroup "$1" && mount -t tmpfs tmpfs /run && mkdir $shared && make_network $hosts || exit 1
	for n in $hosts; do
		ip -n host$n route add default via 10.77.0.1 || exit 1
		run_machine "$1" $n >"$dir/console$n.log" 2>&1 &
	done
	trap 'for n in $hosts; do on $n journalctl --no-pager --output short-unix >"$dir/journal$n.log" 2>&1; done' EXIT
	for name in ${STEPS:-first_boot first_run second_run new_setting bad_setting host_down waiting_host firewall timers restore invite missed_host}; do
		step $name eval "set -x; test_$name"
	done
}

# play [FLAG…] runs the playbook, and keeps its output.
play() {
	on 2 env --chdir=/root/ansible LC_ALL=C.UTF-8 ANSIBLE_PIPELINING=1 ansible-playbook --inventory hosts "$@" "${playbook:-lockfs.yml}" </dev/null 2>&1 |
		tee $shared/play
	[ "${PIPESTATUS[0]}" = 0 ]
}

# play_without_waiting [FLAG…] is like play, but gives up at once on a host that is not ready.
play_without_waiting() {
	on 2 sh -c "cd /root/ansible && sed '/until: ready/{n; s/60/1/}' lockfs.yml >impatient.yml"
	playbook=impatient.yml play "$@"
}

has_no_cluster() {
	local status
	status=$(on "$1" lockfs status)
	fails grep -E '^cluster +[0-9a-f]' <<<"$status"
}

# changed COUNT checks that COUNT tasks reported a change on each host.
changed() { [ "$(grep -c " changed=$1 " $shared/play)" = 4 ]; }

is_one_cluster() {
	local n
	for n in $hosts; do on $n lockfs ready && on $n lockfs status | grep -E '^failure-tolerance +1$' || return 1; done
	[ "$(for n in $hosts; do on $n lockfs status | awk '$1 == "cluster" {print $2}'; done | sort -u | wc -l)" = 1 ]
}

is_held() { exits 9 on 4 flock --nonblock --conflict-exit-code 9 /locks/held true; }

test_first_boot() {
	local n
	for n in $hosts; do
		await on $n systemctl is-active multi-user.target
		on $n systemctl is-enabled without-preset
		prints disabled on $n systemctl is-enabled lockfs
		fails on $n test -e /var/lib/lockfs
	done
}

test_first_run() {
	{ echo '[lockfs]'; printf '10.77.0.%s ansible_become=false\n' $hosts; } | sed '$s/$/ lockfs_transient=true/' | on 2 tee /root/ansible/hosts
	on 2 lockfs keygen /root/ansible/lockfs.secret

	# The host that this run leaves out might have a cluster.
	fails play_without_waiting --extra-vars lockfs_session_ttl=20s --limit '!10.77.0.4'
	grep 'no answer from 10.77.0.4,' $shared/play
	has_no_cluster 2

	play --extra-vars lockfs_session_ttl=20s
	[ "$(grep -A 4 'Create the cluster' $shared/play | grep -c ^skipping)" = 3 ]
	await is_one_cluster
	is_listed 5 transient
	prints 'join = ["10.77.0.2", "10.77.0.3", "10.77.0.4"] ' on 5 cat /etc/lockfs/lockfs.toml
	on 3 systemd-run --unit holder lockfs run /locks/held sleep infinity
	await is_held
}

test_second_run() {
	play --extra-vars lockfs_session_ttl=20s
	changed 0
	is_one_cluster
	is_held
}

# host3 has hand-edited settings, in a file with a byte order mark and Windows line endings.
test_new_setting() {
	printf '\xef\xbb\xbfsession-ttl = "15s"\r\nhttp = "127.0.0.1:7422"\r\njoin = [\r\n  "[::1]:7421", # [old]\r\n]\r\n' |
		on 3 tee /etc/lockfs/lockfs.toml
	play --extra-vars '{"lockfs_session_ttl": "30s", "lockfs_settings": {"zone": "rack\"1", "max-locks": 5000}}'
	changed 2
	is_one_cluster
	is_held
	on 3 systemctl is-active holder
	prints 'rack"1' on 3 lockfs hosts
	prints 127.0.0.1:7422 on 3 ss -ltn
}

test_bad_setting() {
	local before
	before=$(on 3 cat /etc/lockfs/lockfs.toml)
	fails play --extra-vars '{"lockfs_settings": {"no-such-thing": 1}}'
	grep 'no-such-thing: no such setting' $shared/play
	[ "$(on 3 cat /etc/lockfs/lockfs.toml)" = "$before" ]
	is_held
}

# While host4 is down, the others drop a setting, and the worker is replaced with --limit.
test_host_down() {
	on 2 sh -c 'rm -f /root/.ansible/cp/*' # a cached ssh connection to a dead machine would hang
	ip link set port4 down
	fails play --extra-vars lockfs_session_ttl=20s
	[ "$(grep -c ' changed=2 .* unreachable=0 .* failed=0 ' $shared/play)" = 3 ]
	fails on 3 grep '^zone' /etc/lockfs/lockfs.toml
	prints 127.0.0.1:7422 on 3 ss -ltn
	on 5 sh -c 'systemctl stop lockfs && rm -r /var/lib/lockfs /etc/lockfs/*'
	play --extra-vars lockfs_session_ttl=20s --limit 10.77.0.3,10.77.0.5
	grep '^10.77.0.3 .* changed=0 ' $shared/play
	grep -A 2 'Create the cluster' $shared/play | grep 'skipping: .10.77.0.3'
	ip link set port4 up
	await is_one_cluster
	await is_held
}

# A daemon is stuck waiting because its settings are wrong, and the playbook corrects them.
test_waiting_host() {
	on 4 systemctl stop lockfs
	on 2 lockfs leave --force host4
	on 4 rm -r /var/lib/lockfs
	on 4 sed -i 's/^join = .*/join = ["10.77.0.9"]/' /etc/lockfs/lockfs.toml
	on 4 systemctl start --no-block lockfs
	await prints 'found none of the hosts' on 4 lockfs status
	exits 124 on 4 timeout 5 systemctl reload lockfs # as the manual warns
	play --extra-vars lockfs_session_ttl=20s
	await is_one_cluster
	is_held
}

# The first host of the inventory is reinstalled behind a firewall that lets only ssh through.
test_firewall() {
	local direction
	on 2 systemctl stop lockfs
	await on 3 lockfs leave --force host2
	on 2 rm -r /var/lib/lockfs
	for direction in sport dport; do ip -n host2 rule add $direction 7420-7421 blackhole; done
	fails play_without_waiting --extra-vars lockfs_session_ttl=20s
	grep '^10.77.0.2 .* failed=1 ' $shared/play
	[ "$(grep -A 4 'Create the cluster' $shared/play | grep -c ^skipping)" = 4 ]
	has_no_cluster 2
	for direction in sport dport; do ip -n host2 rule del $direction 7420-7421 blackhole; done
	await is_one_cluster
	is_held
}

if [ "${1:-}" = inside ]; then inside "$2"; else main; fi
