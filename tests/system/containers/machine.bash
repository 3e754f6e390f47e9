# The machine for run.sh. It has its own root directory, so that the manual's paths can be typed as
# they are. It has no systemd: a function runs the commands of the package's unit and its drop-ins.

# enter_machine WORK moves this mount namespace into a new root, with the package in WORK/package.
enter_machine() {
	local root=$1/root package=$1/package name
	mkdir -p "$root"/{dev,etc,old,proc,root,run,srv,sys,tmp,usr,var/lib,var/tmp,checkout} "$1"/{changes,scratch} &&
		mount --bind "$root" "$root" &&
		mount -t tmpfs none "$root/run" &&
		mount --bind "$PWD" "$root/checkout" &&
		mount -t overlay -o "lowerdir=$package/usr:/usr" none "$root/usr" &&
		mount -t overlay -o "lowerdir=$package/etc:/etc,upperdir=$1/changes,workdir=$1/scratch" none "$root/etc" &&
		cp --no-dereference /bin /sbin /lib* "$root" || return 1
	for name in dev proc sys; do mount --rbind "/$name" "$root/$name" || return 1; done
	mount -t tmpfs none "$root/dev/shm" || return 1

	cd "$root" && pivot_root . old && cd /checkout && umount --lazy /old || return 1
	dir=/checkout/build/containers
	export HOME=/root TMPDIR=/tmp PATH=/usr/sbin:/usr/bin
	mount --make-rshared / && ip link set lo up && configure_podman
}

# configure_podman suits machines that restrict what a container may configure.
configure_podman() {
	mkdir -p /etc/containers && cat >/etc/containers/containers.conf <<-END
		[containers]
		netns = "none"
		default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
		[engine]
		runtime = "runc"
		cgroup_manager = "cgroupfs"
		events_logger = "file"
	END
}

sudo() { "$@"; }

systemctl() {
	case $* in
	daemon-reload) ;;
	'start lockfs') start_service ;;
	'stop lockfs') end_daemon TERM ;;
	'restart lockfs') end_daemon TERM && start_service ;;
	'reload lockfs') eval "$(unit_commands ExecReload)" ;;
	*) echo "this machine cannot run systemctl $*"; return 1 ;;
	esac
}

# unit_commands SETTING prints the service's commands for a setting. An empty value resets the list.
unit_commands() {
	local files=(/usr/lib/systemd/system/lockfs.service)
	[ ! -d /etc/systemd/system/lockfs.service.d ] || files+=(/etc/systemd/system/lockfs.service.d/*.conf)
	sed -n "s/^$1=//p" "${files[@]}" | tac | sed '/^$/,$d' | tac | sed 's/^-\(.*\)/\1 || true/'
}

start_service() {
	eval "$(unit_commands ExecStartPre)"
	setsid --fork sh -c "exec $(unit_commands ExecStart)" >>"$dir/daemon.log" 2>&1
	await lockfs ready
}

# end_daemon SIGNAL returns once the daemon has released its data directory.
end_daemon() {
	kill -s "$1" "$(daemon_pid)" && flock /var/lib/lockfs/lock true
}

daemon_pid() { grep -oE '\bpid[= ]+[0-9]+' /locks/.lockfs/status | grep -oE -m 1 '[0-9]+'; }
