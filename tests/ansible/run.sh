#!/usr/bin/env bash
# make test-ansible: runs the playbook of examples/ansible over ssh on three Debian machines that
# boot from one image, as root. It prints a line for each step and stops at the first that fails.
# The logs are in build/ansible.
#
# All runs in namespaces and a control group of its own, and ends within LIMIT seconds (900).
set -u
cd "$(dirname "$0")/../.." || exit 1
. tests/packages/common.bash
. tests/packages/machines.bash
dir=$PWD/build/ansible
root=$dir/root
shared=/run/shared
hosts='2 3 4' # the first one also runs Ansible

main() {
	mkdir -p "$dir" || exit 1
	step tools install_packages systemd-container iproute2
	step debian make_debian "$dir/root.tar" ansible-core,dbus,e2fsprogs,iproute2,mount,openssh-client,openssh-server,procps,systemd,systemd-sysv
	trap 'remove_cgroup "lockfs-ansible-$$"; rm -rf "$root"' EXIT
	step image make_image
	timeout --foreground -k 10 "${LIMIT:-900}" unshare --mount --net --ipc --pid --fork --kill-child --mount-proc \
		--propagation private tests/ansible/run.sh inside "lockfs-ansible-$$"
}

# make_image installs lockfs without enabling it. Without a machine ID, each boot is a first boot.
make_image() {
	local units=$root/etc/systemd/system name
	rm -rf "$root"
	mkdir "$root"
	tar --extract --directory="$root" --exclude='./dev/*' <"$dir/root.tar"
	CGO_ENABLED=0 go build -o "$root/usr/local/bin/lockfs" ./cmd/lockfs
	cp -r examples/ansible "$root/root"
	cp examples/*.service examples/locks.mount "$units"
	install -D -m 644 examples/lockfs.toml "$root/etc/lockfs/lockfs.toml"
	install -D -m 644 examples/lockfs.preset "$root/etc/systemd/system-preset/90-lockfs.preset"
	printf '%s\n' '[Service]' ExecStart=/bin/true '[Install]' WantedBy=multi-user.target >"$units/without-preset.service"
	for name in systemd-firstboot systemd-networkd systemd-networkd-wait-online; do ln -s /dev/null "$units/$name.service"; done
	rm -f "$root"/etc/{machine-id,hostname} "$root/var/lib/dbus/machine-id"
	mkdir -p "$root/root/.ssh"
	chroot "$root" sh -c 'cat /etc/ssh/ssh_host_ed25519_key.pub >/root/.ssh/authorized_keys'
	printf '%s\n' 'IdentityFile /etc/ssh/ssh_host_ed25519_key' 'StrictHostKeyChecking accept-new' >"$root/root/.ssh/config"
}

prepare_machine() { printf '%s\n' '127.0.0.1 localhost' "127.0.1.1 host$1" >"$2/etc/hosts"; } # as Debian's installer does

# inside is the first process of the namespaces. Everything in them ends with it.
inside() {
	local n name
	enter_cgroup "$1" && mount -t tmpfs tmpfs /run && mkdir $shared && make_network $hosts || exit 1
	for n in $hosts; do
		ip -n host$n route add default via 10.77.0.1 || exit 1
		run_machine "$1" $n >"$dir/console$n.log" 2>&1 &
	done
	trap 'for n in $hosts; do on $n journalctl --no-pager --output short-unix >"$dir/journal$n.log" 2>&1; done' EXIT
	for name in first_boot first_run second_run new_setting waiting_host; do step $name eval "set -x; test_$name"; done
}

# play [FLAG…] runs the playbook, and keeps its output.
play() {
	on 2 env --chdir=/root/ansible LC_ALL=C.UTF-8 ANSIBLE_PIPELINING=1 ansible-playbook --inventory hosts "$@" lockfs.yml </dev/null 2>&1 |
		tee $shared/play
	[ "${PIPESTATUS[0]}" = 0 ]
}

# changed COUNT checks that so many tasks have changed something, on each host.
changed() { [ "$(grep -c " changed=$1 " $shared/play)" = 3 ]; }

is_one_cluster() {
	local n
	for n in $hosts; do prints 'failure-tolerance=1' on $n cat /locks/.lockfs/status || return 1; done
	[ "$(for n in $hosts; do on $n grep ^cluster= /locks/.lockfs/status; done | sort -u | wc -l)" = 1 ]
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
	{ echo '[lockfs]'; printf '10.77.0.%s ansible_become=false\n' $hosts; } | on 2 tee /root/ansible/hosts
	on 2 lockfs keygen /root/ansible/lockfs.secret
	play
	await is_one_cluster
	on 3 systemd-run --unit holder lockfs run /locks/held sleep infinity
	await is_held
}

test_second_run() {
	play
	changed 0
	is_one_cluster
	is_held
}

test_new_setting() {
	play --extra-vars lockfs_session_ttl=20s
	changed 2
	is_one_cluster
	is_held
	on 3 systemctl is-active holder
}

# A daemon waits because its settings are wrong, and the playbook corrects them.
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

if [ "${1:-}" = inside ]; then inside "$2"; else main; fi
