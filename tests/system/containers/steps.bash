# Steps for run.sh. Each step continues from the state that the previous one left.
# shellcheck disable=SC2154 # run.sh sets dir
containers_page=cmd/manual/containers.md
image=localhost/job
daemon_image=/usr/lockfs.image.tar
nightly=/run/lockfs/locks/nightly

run_steps() {
	local name
	for name in image prepare_host reload crash restart boot missing_directory mount_point_volume \
		daemon_container container_crash container_stop; do
		step "$name" eval "set -x; test_$name"
	done
}

# block_of_page HEADING LANGUAGE prints the first code block in that language after a heading.
block_of_page() {
	sed -n "/^##* $1\$/,\$p" $containers_page | sed -n "/^\`\`\`$2\$/,/^\`\`\`\$/{p; /^\`\`\`\$/q}" |
		sed "1d; \$d; s,IMAGE,$image," | grep .
}

run_job() { eval "$(block_of_page 'Run a container' sh)"; }

# start_idle_containers SUFFIX starts podman-SUFFIX and compose-SUFFIX with the page's volumes. They
# only sleep, because the page's own command exits when it loses its lock.
start_idle_containers() {
	local job='lockfs run .*'
	eval "$(block_of_page 'Run a container' sh | sed "s/podman run/& --detach --name podman-$1/; s/$job/sleep infinity/")"
	start_compose "$1" "s/$job/sleep infinity/"
}

# start_compose SUFFIX [SED-SCRIPT] starts the page's Compose file as compose-SUFFIX.
start_compose() {
	mkdir "/root/$1"
	block_of_page 'Run a container' yaml | sed "${2:-}" >"/root/$1/compose.yaml"
	echo "services: {job: {container_name: compose-$1}}" >"/root/$1/override.yaml"
	(cd "/root/$1" && podman-compose -f compose.yaml -f override.yaml up --detach)
}

is_held() { exits 1 flock --nonblock /locks/nightly true; }

# share_locks CONTAINER… checks that each one takes the same lock as the host does in /locks.
share_locks() {
	local container
	for container; do
		podman exec "$container" lockfs run -w 60 $nightly true
		flock /locks/nightly sh -c "podman exec $container flock --nonblock -E 42 $nightly true; [ \$? = 42 ]"
	done
}

# cannot_lock CONTAINER… checks that none gets a local file in place of a lock, even as root.
cannot_lock() {
	local container
	for container; do
		exits 69 podman exec "$container" lockfs run -n $nightly true
		prints 'cannot open lock file' podman exec "$container" flock $nightly true
		prints 'cannot open lock file' podman exec "$container" flock /run/lockfs/nightly true
		prints 'cannot create directory' podman exec "$container" mkdir -p /run/lockfs/locks/team
	done
}

# The image's job runs until the test creates /locks/finish.
test_image() {
	local programs=(/bin/{sh,sleep,flock,mkdir,true}) libraries
	mapfile -t libraries < <(ldd "${programs[@]}" | grep -oE '/\S+ \(' | cut -d' ' -f1 | sort -u)
	mkdir /root/image
	cp --parents --dereference "${programs[@]}" "${libraries[@]}" /root/image
	printf '%s\n' '#!/bin/sh' 'until [ -e /run/lockfs/locks/finish ]; do sleep 0.1; done' >/root/image/job.sh
	chmod +x /root/image/job.sh
	ln -s /run/lockfs/locks /root/image/locks
	tar --create --directory=/root/image . | podman import --change 'ENV PATH=/usr/bin:/bin' - $image
}

test_prepare_host() {
	systemctl start lockfs
	echo kept >/locks/nightly
	eval "$(block_of_page 'Prepare the host' sh)"
	start_idle_containers first
	share_locks {podman,compose}-first
	prints kept podman exec podman-first sh -c 'read -r value </locks/nightly; echo "$value"'
}

# reload_under_job checks that the job that has been started keeps its lock through a reload.
reload_under_job() {
	local before
	await prints EX@ ls /locks/.lockfs/held/nightly
	before=$(daemon_pid)
	systemctl reload lockfs
	[ "$(daemon_pid)" != "$before" ]
	is_held
	touch /locks/finish
}

test_reload() {
	run_job &
	reload_under_job
	wait $!
	rm /locks/finish

	start_compose job
	reload_under_job
	[ "$(podman wait compose-job)" = 0 ]
	share_locks {podman,compose}-first
}

test_crash() {
	end_daemon KILL
	start_idle_containers crashed
	cannot_lock {podman,compose}-{first,crashed}
	exits 69 run_job
	systemctl start lockfs
	share_locks {podman,compose}-{first,crashed}
	run_job
}

test_restart() {
	systemctl stop lockfs
	cannot_lock {podman,compose}-{first,crashed}
	systemctl start lockfs
	share_locks {podman,compose}-{first,crashed}
	run_job
}

# At boot, nothing is mounted, and a container may start before any command of the service has run.
test_boot() {
	podman rm --all --force --time 0
	systemctl stop lockfs
	fails grep fuse.lockfs /proc/mounts
	start_idle_containers early
	cannot_lock {podman,compose}-early
	exits 69 run_job
	systemctl start lockfs
	share_locks {podman,compose}-early
}

# A missing mount point would stop the daemon, and with it /locks, so the service must create the
# directory and protect it again.
test_missing_directory() {
	podman rm --all --force --time 0
	systemctl stop lockfs
	chattr -i /srv/lockfs /srv/lockfs/locks
	rm -r /srv/lockfs
	systemctl start lockfs
	start_idle_containers recreated
	share_locks {podman,compose}-recreated
	systemctl stop lockfs
	cannot_lock {podman,compose}-recreated
	systemctl start lockfs
}

# The volume that the page warns about stays dead, and the commands say why. They recognize one of
# these containers by its binary, which is a volume, and the other by its lack of /dev/fuse.
test_mount_point_volume() {
	local cause="this container's volume still has the old mount" container
	podman run --detach --name with-fuse --device /dev/fuse -v /locks:/locks:rslave -v /usr/bin/lockfs:/usr/bin/lockfs:ro $image sleep infinity
	podman run --detach --name own-binary -v /locks:/locks:rslave -v /usr/bin:/usr/bin:ro $image sleep infinity
	systemctl restart lockfs
	for container in with-fuse own-binary; do
		exits 69 podman exec $container lockfs run /locks/nightly true
		prints "$cause" podman exec $container lockfs run /locks/nightly true
		prints "$cause" podman exec $container lockfs ls /locks
		podman restart --time 0 $container
		podman exec $container lockfs run -w 60 /locks/nightly true
	done
}

# On a cluster's only host, nobody is terminated. So the page's containers join another host, which
# is the only voter and is mounted at /root/other.
test_daemon_container() {
	podman rm --all --force --time 0
	systemctl stop lockfs
	lockfs keygen /root/cluster.secret
	setsid --fork lockfs mount --name other --voters 1 --bind 127.0.0.2:7420 --data-dir /root/other-data \
		--secret-file /root/cluster.secret --protect-mount-point=false --mkdir /root/other >>"$dir/daemon.log" 2>&1
	await lockfs ready --data-dir /root/other-data

	local joining='--env LOCKFS_JOIN=127.0.0.2 --env LOCKFS_SECRET_FILE=/secret --volume /root/cluster.secret:/secret:ro'
	eval "$(block_of_page 'The daemon in a container' sh |
		sed "s,oci-archive:[^ ]*,oci-archive:$daemon_image,; s,--network host,& $joining,")"
	await podman exec lockfs lockfs ready
	await fails grep default-fence-gap /locks/.lockfs/status

	podman kill --signal KILL lockfs-standby
	await grep 'default-fence-gap=.*lockfs standby' /locks/.lockfs/status
	await podman start lockfs-standby
	await fails grep default-fence-gap /locks/.lockfs/status
}

# start_worker starts another user's flock(1) on the machine itself. Its command ignores SIGTERM.
start_worker() {
	install -m 666 /dev/null /run/worker
	install -m 666 /dev/null "/locks/$1"
	setpriv --reuid 1000 --regid 1000 --clear-groups setsid --fork \
		flock "/locks/$1" sh -c 'trap "" TERM; echo $$ >/run/worker; exec sleep 1000'
	await test -s /run/worker
}

# follows_worker LOCK checks that the worker is dead when the other host gets its lock. A killed
# process may still be closing its files, but has given up its memory.
follows_worker() { flock "/root/other/$1" sh -c '! grep -s ^VmSize "/proc/$(cat /run/worker)/status"'; }

test_container_crash() {
	start_worker crashed
	podman kill --signal KILL lockfs
	follows_worker crashed
	await prints 'terminated a process' podman logs lockfs-standby

	podman wait lockfs
	umount -l /locks
	podman start lockfs
	await podman exec lockfs lockfs ready
}

# The worker uses up the whole drain period, and both containers must still exit by themselves.
test_container_stop() {
	local next
	start_worker stopped
	follows_worker stopped &
	next=$!
	eval "$(block_of_page 'Stop the containers' sh)"
	wait $next
	[ "$(podman inspect --format '{{.State.ExitCode}}' lockfs lockfs-standby | xargs)" = '0 0' ]
	fails grep ' /locks fuse' /proc/mounts
}
