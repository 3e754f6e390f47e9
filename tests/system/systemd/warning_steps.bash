# Steps for run.sh that do what the page on systemd warns against. They use the functions of
# steps.bash. Each begins and ends with the daemon and the service job running.
# shellcheck disable=SC2154 # run.sh and steps.bash set root, dir and systemd_page

# is_down UNIT succeeds if a unit is inactive, and systemd is not about to start it.
is_down() { has "$1" ActiveState inactive && has "$1" Job ''; }

# test_missed_change changes the file that test_path_unit watches while the daemon is down.
test_missed_change() {
	path_unit_fires before
	await is_down plain
	on systemctl stop lockfs
	echo missed >/run/host2/conf
	on systemctl start lockfs
	await job_works
	await has plain.path SubState waiting
	is_down plain
	[ "$(on cat /locks/conf)" = missed ]
	[ "$(on cat /run/plain)" = before ]
	path_unit_fires after
}

# test_requires adds each discouraged dependency to the manual's service. Only the service without
# them comes back with the daemon.
test_requires() {
	local setting
	for setting in Requires BindsTo; do
		unit_of_page job.service | sed -e "s,/locks/job .*,/locks/$setting sleep infinity," -e "/^After=/a $setting=lockfs.service" \
			>"$root/etc/systemd/system/$setting.service"
		on systemctl start $setting
		await is_held $setting
	done
	on systemctl stop lockfs
	on systemctl start lockfs
	await job_works
	for setting in Requires BindsTo; do
		is_down $setting
		rm "$root/etc/systemd/system/$setting.service"
	done
}

mask_daemon() { on bash -c "$(grep -o 'systemctl mask [^`]*' "$systemd_page")"; }

# test_mask lets a timer start the stopped daemon, and then prevents that as the manual says.
test_mask() {
	on systemctl stop lockfs
	timer_starts_daemon unmasked

	job_finishes on systemctl stop lockfs
	mask_daemon
	start_timer masked
	await prints 'Dependency failed' on journalctl --unit masked.service
	is_down lockfs
	fails on mountpoint /locks
	on systemctl unmask --runtime lockfs
	on systemctl start lockfs
	await job_works
}

# test_early_mask masks a daemon that is still running. systemd then skips the unit's ExecStop, so
# the job loses its lock, and the default fence terminates it.
test_early_mask() {
	local job
	job=$(show job MainPID)
	mask_daemon
	await fails is_held job
	await fails on kill -0 "$job"
	await prints 'terminated a process' on journalctl --unit lockfs
	on systemctl unmask --runtime lockfs
	on systemctl start lockfs
	on systemctl restart job
	await job_works
}

# test_mask_in_etc puts the unit where it is without a package. That directory overrides the mask.
test_mask_in_etc() {
	cp "$root/usr/lib/systemd/system/lockfs.service" "$root/etc/systemd/system"
	on systemctl daemon-reload
	on systemctl stop lockfs
	mask_daemon
	timer_starts_daemon overridden
	on rm /etc/systemd/system/lockfs.service /run/systemd/system/lockfs.service
	on systemctl daemon-reload
}

# timer_starts_daemon NAME checks that a new timer starts the daemon, which is stopped.
timer_starts_daemon() {
	is_down lockfs
	start_timer "$1"
	await test -e "/run/host2/$1"
	has lockfs ActiveState active
	await job_works
}

# start_timer NAME starts a timer that fires once. Its service needs the mount, and locks the file
# NAME.
start_timer() {
	on systemd-run --unit "$1" --on-active 1 --timer-property AccuracySec=1 \
		--property RequiresMountsFor=/locks --property After=lockfs.service lockfs run "/locks/$1" true
}

# test_fstab kills a daemon that was mounted from /etc/fstab. It must still be down when its session
# has expired, although systemd has restarted the manual's service, which needs the mount.
test_fstab() {
	local daemon
	on systemctl disable --now lockfs
	cp "$root/etc/fstab" "$dir/fstab"
	grep '^lockfs /locks lockfs ' "$systemd_page" >>"$root/etc/fstab"
	on systemctl daemon-reload
	on systemctl start today
	await is_held today
	is_down lockfs

	daemon=$(on grep '^pid=' /locks/.lockfs/status)
	on kill -KILL "${daemon#pid=}"
	await fails has today NRestarts 0
	await fails is_held today
	prints 'not connected' on cat /locks/.lockfs/status
	is_down lockfs
	has locks.mount Job ''

	on systemctl stop today locks.mount
	cp "$dir/fstab" "$root/etc/fstab"
	on systemctl enable --now lockfs
	await job_works
}
