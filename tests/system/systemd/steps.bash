# Steps for run.sh, which defines `on`. Each step continues from the state that the previous one
# left.
install_page=cmd/manual/install.md
cluster_page=cmd/manual/cluster.md
membership_page=cmd/manual/membership.md
production_page=cmd/manual/production.md
systemd_page=cmd/manual/systemd.md

run_steps() {
	local name
	for name in install upgrade stop_drains reload needrestart drain stop_in_reload bad_settings from_a_shell going_back \
		policy released_units sandboxes posix_mount private_mount stop_order slow_stop restart own_end failed_start path_unit missed_change \
		wrappers standby crash hang requires mask early_mask mask_in_etc fstab reboot after_reboot no_majority removal invite \
		failed_join join late_address changed_address once_per outages reboot_in_turn witness; do
		step "$name" eval "set -x; test_$name"
	done
}

# type_from PAGE START runs, on the machine, the first command in PAGE that starts with START.
type_from() {
	local command
	command=$(on_page "$1" "$2") || exit # not return, which would satisfy `fails type_from`
	on bash -c "$command"
}

# install_version NAME installs the package in /NAME, as the manual says.
install_version() { on bash -c "cd /$1 && $(on_page $install_page 'apt install') --allow-downgrades --reinstall"; }

show() { on systemctl show --value --property "$2" "$1"; } # UNIT PROPERTY
has() { [ "$(show "$1" "$2")" = "$3" ]; }                   # UNIT PROPERTY VALUE
daemon_pid() { show lockfs MainPID; }

# is_new_daemon PID succeeds if a daemon other than PID is ready.
is_new_daemon() { has lockfs ActiveState active && [ "$(daemon_pid)" != "$1" ] && on lockfs ready; }

# settings N DIR prints the settings of the Nth host. The machine is the first. The hosts cannot read
# each other's data directories, so they share a secret, which is in DIR.
settings() {
	printf '%s\n' "name = 'host$1'" "bind = '127.0.0.$1:7420'" "join = ['127.0.0.1', '127.0.0.2', '127.0.0.3']" \
		"session-ttl = '20s'" "secret-file = '$2/cluster.secret'"
}

start_peers() {
	local n
	for n in 2 3; do
		settings $n "$dir/peers" >"$dir/peers/$n.toml"
		"$dir/peers/lockfs" mount --config "$dir/peers/$n.toml" --data-dir "$dir/peers/data$n" --mkdir /run/host$n \
			>>"$dir/peers/$n.log" 2>&1 &
		echo $! >"$dir/peers/$n.pid"
	done
}

is_held() { exits 99 flock --nonblock --conflict-exit-code 99 "/run/host2/$1" true; } # FILE

# hold starts a process, not ordered against any unit, that holds a lock until /run/release exists.
# It then sets the value "released", which is possible only if it still has the lock.
hold() {
	start_holder
	await prints holds cat /run/host2/held
}

start_holder() {
	on rm -f /run/release
	install /dev/stdin "$root/usr/local/bin/holder" <<-'END'
		#!/bin/sh
		exec 9<>/locks/held
		lockfs value 9 --set holds
		until [ -e /run/release ]; do sleep 0.1; done
		lockfs value 9 --set released
	END
	on systemd-run --unit holder --collect /usr/local/bin/holder
}

release() {
	is_held held
	on touch /run/release
	[ "$(flock /run/host2/held cat /run/host2/held)" = released ]
	await has holder LoadState not-found
}

# replaces_daemon COMMAND… checks that COMMAND makes a new daemon take over.
replaces_daemon() {
	local before
	before=$(daemon_pid)
	"$@"
	is_new_daemon "$before"
	is_held held
}

# keeps_daemon COMMAND… checks that the same daemon is still running after COMMAND.
keeps_daemon() {
	local before
	before=$(daemon_pid)
	"$@"
	has lockfs MainPID "$before"
	on lockfs ready
}

test_install() {
	await on systemctl is-active multi-user.target
	install_version earlier
	has lockfs UnitFileState disabled
	has lockfs ActiveState inactive
	on lockfs keygen /root/cluster.secret
	cp "$root/root/cluster.secret" "$dir/peers"
	{ settings 1 /root; echo "drain = '2m'"; } >"$root/etc/lockfs/lockfs.toml"
	start_peers
	type_from $membership_page 'systemctl enable'
	await prints 'waiting to join' show lockfs StatusText
	type_from $membership_page 'lockfs init'
	await has lockfs ActiveState active
	await prints 2 on sh -c 'lockfs hosts | grep -c " voter "'
	hold
}

test_upgrade() {
	replaces_daemon install_version present
	prints lockfs.service show locks.mount Wants
}

# test_stop_drains stops a daemon that was started by a reload. It must wait for the holder.
test_stop_drains() {
	on systemctl stop --no-block lockfs
	await has lockfs StatusText draining
	release
	await has lockfs ActiveState inactive
	has lockfs Result success
	fails prints 'not our child' on journalctl --unit lockfs
	on systemctl start lockfs
	hold
}

test_reload() {
	local fed
	replaces_daemon type_from $install_page 'systemctl reload'
	replaces_daemon on lockfs reload
	has lockfs WatchdogUSec 30s
	fed=$(show lockfs WatchdogTimestampMonotonic)
	await fails has lockfs WatchdogTimestampMonotonic "$fed"
	test_stop_drains
}

# test_needrestart upgrades the package, and then lets needrestart restart services, as Ubuntu does.
test_needrestart() {
	local service
	on systemd-run --unit under-run lockfs run /locks/under-run sleep infinity
	await is_held under-run
	service=$(show under-run InvocationID)
	replaces_daemon install_version present
	keeps_daemon on needrestart -r a
	has under-run InvocationID "$service"

	on mv /etc/needrestart/conf.d/lockfs.conf /root
	prints under-run.service on needrestart -b -r l
	on mv /root/lockfs.conf /etc/needrestart/conf.d
	on systemctl stop under-run
}

# test_drain follows the manual's routine restart while a job holds a lock.
test_drain() {
	local before restart
	before=$(daemon_pid)
	type_from $production_page 'lockfs drain' &
	restart=$!
	await prints draining-since on lockfs status
	exits 65 on lockfs run /locks/newcomer true
	has lockfs MainPID "$before"
	replaces_daemon on systemctl reload lockfs
	exits 65 on lockfs run /locks/newcomer true

	before=$(daemon_pid)
	release
	wait $restart
	is_new_daemon "$before"
	on lockfs run /locks/newcomer true
	hold
}

test_stop_in_reload() {
	release
	on systemctl reload --no-block lockfs
	on systemctl stop lockfs
	has lockfs Result success
	on systemctl start lockfs
	hold
}

test_bad_settings() {
	on mv /root/cluster.secret /root/moved.secret
	keeps_daemon fails type_from $install_page 'systemctl reload'
	keeps_daemon prints 'lockfs: reload: mount --secret-file' install_version present
	keeps_daemon exits 66 on lockfs reload
	on mv /root/moved.secret /root/cluster.secret
	echo "of-a-later-version = 'true'" >"$root/etc/lockfs/lockfs.cluster.toml" # as after a downgrade
	keeps_daemon prints of-a-later-version install_version present
	rm "$root/etc/lockfs/lockfs.cluster.toml"
	replaces_daemon type_from $install_page 'systemctl reload'
}

test_from_a_shell() {
	keeps_daemon prints 'run lockfs reload' on timeout 60 lockfs mount --take-over --config /etc/lockfs/lockfs.toml /locks
}

test_going_back() {
	replaces_daemon install_version earlier
	replaces_daemon install_version present
	await has lockfs WatchdogUSec 30s
}

test_policy() {
	printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
	keeps_daemon prints 'forbids a reload' install_version present
	rm "$root/usr/sbin/policy-rc.d"
	release
}

# test_released_units runs the current binary with the last release's unit files.
test_released_units() {
	local units
	units=$(last_release_commit):examples/systemd
	on systemctl stop lockfs
	git show "$units/lockfs.service" | sed 's,/usr/local/bin/,/usr/bin/,' >"$root/etc/systemd/system/lockfs.service"
	git show "$units/locks.mount" >"$root/etc/systemd/system/locks.mount"
	on systemctl daemon-reload
	on systemctl start lockfs
	hold
	replaces_daemon on systemctl reload lockfs
	on systemctl stop --no-block lockfs
	await has lockfs StatusText draining
	release
	await has lockfs ActiveState inactive
	has lockfs Result success
	rm "$root"/etc/systemd/system/{lockfs.service,locks.mount}
	on systemctl daemon-reload
	on systemctl start lockfs
}

# unit_of_page NAME [COMMIT] prints a unit file from the manual, either the current one or that of
# COMMIT.
unit_of_page() { { [ $# = 1 ] && cat $systemd_page || git show "$2:cmd/daemon/SYSTEMD.md"; } | sed -n "/^# $1\$/,/^\`\`\`\$/p" | sed '$d'; }

# sandboxed SETTING… runs a service that makes a file and locks it.
sandboxed() {
	on systemd-run --wait --pipe --collect --property RequiresMountsFor=/locks "${@/#/--property=}" \
		sh -c 'exec 9<>/locks/group/file && lockfs token 9'
}

test_sandboxes() {
	local group=(SupplementaryGroups=staff UMask=0002)
	on install -d -m 2775 -g staff /locks/group
	sandboxed DynamicUser=yes ReadWritePaths=/locks "${group[@]}"
	sandboxed DynamicUser=yes ReadWritePaths=/locks "${group[@]}" # another user, the same file
	prints 'Permission denied' sandboxed DynamicUser=yes ReadWritePaths=/locks
	prints 'Read-only' sandboxed ProtectSystem=strict
	sandboxed ProtectSystem=strict ReadWritePaths=/locks
	sandboxed PrivateTmp=yes ProtectHome=yes ProtectSystem=full
}

test_posix_mount() {
	on mkdir /run/systemd/system/lockfs.service.d
	sed -n '/^### Add the .posix mount/,/^Then/p' $systemd_page | grep -E '^(\[|Exec)' | on tee /run/systemd/system/lockfs.service.d/x.conf
	on systemctl daemon-reload
	on systemctl restart lockfs
	on systemctl reload lockfs
	exits 99 on flock /posix/both flock --nonblock --conflict-exit-code 99 /locks/both true
	on rm -r /run/systemd/system/lockfs.service.d
}

test_private_mount() {
	on sh -c 'cd /run/systemd/system && mkdir lockfs.service.d && printf "[Service]\nPrivateTmp=yes\n" >lockfs.service.d/x.conf'
	on systemctl daemon-reload
	fails on systemctl restart lockfs
	await prints 'no other program would see the mount' on journalctl --unit lockfs
	has lockfs ActiveState failed
	on rm -r /run/systemd/system/lockfs.service.d
	on systemctl daemon-reload
}

# The service job comes from the 0.4 manual, and takes longer to stop than the daemon's drain. The
# service old is written for 0.3, and the service today comes from the current manual.
test_stop_order() {
	sed -i "s/^drain = .*/drain = '0s'/" "$root/etc/lockfs/lockfs.toml"
	unit_of_page job.service 80f71887 >"$root/etc/systemd/system/job.service"
	unit_of_page job.service | sed 's,/locks/job .*,/locks/today sleep infinity,' >"$root/etc/systemd/system/today.service"
	printf '%s\n' '[Unit]' RequiresMountsFor=/locks '[Service]' 'ExecStart=lockfs run /locks/old sleep infinity' Restart=always \
		>"$root/etc/systemd/system/old.service"
	install /dev/stdin "$root/usr/local/bin/job" <<-'END'
		#!/bin/bash
		trap 'trap "" TERM; read -r time </run/stop-time; sleep ${time:-3}; lockfs value 3 --set finished; exit 0' TERM
		lockfs value 3 --set "works $INVOCATION_ID" || exit # the daemon may have died
		sleep infinity & wait
	END
	on systemctl enable --now job # starts the daemon, too
	on systemctl start old today
	on systemd-run --unit once --no-block --service-type=oneshot --property RequiresMountsFor=/locks sh -c 'echo >>/run/once; sleep infinity'
	await is_held old
	await on test -e /run/once
	job_finishes type_from $install_page 'systemctl stop'
	has job ActiveState inactive
	has old MainPID 0
	on systemctl start lockfs
	await job_works
	await is_held old
	await is_held today
	[ "$(on cat /run/once | wc -l)" = 1 ]
	on systemctl stop old today
	job_starts_again on systemctl restart lockfs
	has old MainPID 0 # the operator has stopped it
}

# test_slow_stop uses a job that takes longer to stop than the daemon's TimeoutStopSec.
test_slow_stop() {
	on sh -c 'echo 45 >/run/stop-time'
	job_starts_again job_finishes on systemctl restart lockfs
	on rm /run/stop-time
}

# test_failed_start makes the daemon's first start fail while the job is waiting for it.
test_failed_start() {
	on systemctl stop job lockfs
	on systemd-run --unit port perl -MIO::Socket -e '@s = IO::Socket::INET->new(LocalAddr => "127.0.0.1:7420", Listen => 1, ReuseAddr => 1); sleep'
	await prints :7420 ss -ltn src 127.0.0.1
	fails on systemctl start job
	on systemctl stop port
	await job_works
}

# job_works succeeds if the job's current invocation holds its lock.
job_works() { [ "$(cat /run/host2/job)" = "works $(show job InvocationID)" ] && has job ActiveState active; }

# job_finishes COMMAND… checks that another host gets the job's lock only after the job has finished
# its work.
job_finishes() {
	await job_works
	flock /run/host2/job cat /run/host2/job >"$dir/seen" &
	local waiter=$!
	await prints waiting "$dir/peers/lockfs" ls /run/host2
	"$@"
	wait $waiter
	[ "$(cat "$dir/seen")" = finished ]
}

# job_starts_again COMMAND… checks that the daemon and the job are running again after COMMAND.
job_starts_again() {
	local daemon job
	await job_works
	daemon=$(daemon_pid) job=$(show job InvocationID)
	"$@"
	await is_new_daemon "$daemon"
	await fails has job InvocationID "$job"
	await job_works
}

test_restart() {
	job_starts_again job_finishes on systemctl restart lockfs
	job_starts_again job_finishes on systemctl restart locks.mount
}

# test_own_end makes the daemon exit without systemd's involvement, as lockfs leave does.
test_own_end() {
	on kill -TERM "$(daemon_pid)"
	await has job ActiveState inactive
	on systemctl start lockfs
	await job_works
}

# test_path_unit tests both the path unit from the 0.4 manual and an ordinary one.
test_path_unit() {
	local name
	unit_of_page conf.path 80f71887 >"$root/etc/systemd/system/conf.path"
	printf '%s\n' '[Path]' PathChanged=/locks/conf '[Install]' WantedBy=paths.target >"$root/etc/systemd/system/plain.path"
	for name in conf plain; do
		printf '%s\n' '[Unit]' StartLimitIntervalSec=0 '[Service]' Type=oneshot "ExecStart=cp /locks/conf /run/$name" >"$root/etc/systemd/system/$name.service"
	done
	on systemctl enable --now conf.path plain.path
	fails prints 'ordering cycle' on systemd-analyze verify --man=no default.target
	path_unit_fires first
	on systemd-run --unit busy sh -c 'cd /locks && touch /run/busy && exec sleep infinity'
	await on test -e /run/busy
	job_starts_again on systemctl restart lockfs
	has job NRestarts 0 # it was not started while the old daemon ran
	is_held job
	path_unit_fires busy
	on systemctl stop busy
	job_starts_again on systemctl restart lockfs
	path_unit_fires restarted
	job_starts_again on kill -KILL "$(daemon_pid)"
	path_unit_fires killed
}

# path_unit_fires VALUE checks that the path unit fires when another host writes VALUE.
path_unit_fires() {
	await has conf.path SubState waiting
	await has plain.path SubState waiting
	echo "$1" >/run/host2/conf.new
	mv /run/host2/conf.new /run/host2/conf
	await prints "$1" on cat /run/conf
	await prints "$1" on cat /run/plain
}

test_after_reboot() {
	fails prints 'ordering cycle' on journalctl --boot
	path_unit_fires booted
	on systemctl disable --now conf.path plain.path
}

test_crash() {
	on systemd-run --unit no-restart --property RequiresMountsFor=/locks lockfs run /locks/no-restart sleep infinity
	await is_held no-restart
	job_starts_again on kill -KILL "$(daemon_pid)"
	await has no-restart ActiveState active
	on systemctl stop no-restart
	hold
	on systemd-run --unit bystander --collect sh -c 'cd /locks && exec sleep infinity' # keeps the dead mount busy
	await prints /locks on readlink "/proc/$(show bystander MainPID)/cwd"
	job_starts_again on kill -KILL "$(daemon_pid)"
	await fails is_held held
	has holder LoadState not-found # the default fence has terminated it
	has bystander ActiveState active
	on systemctl stop bystander
}

test_hang() {
	on systemctl reload lockfs
	job_starts_again on kill -STOP "$(daemon_pid)"
	prints 'Watchdog timeout' on journalctl --unit lockfs
}

reboot_machine() {
	local before
	before=$(init_pid)
	on systemctl reboot || true # the reboot may kill the command
	await fails kill -0 "$before"
	await on systemctl is-active multi-user.target
}

test_reboot() {
	job_finishes reboot_machine
	await job_works
	has job NRestarts 0
}

test_no_majority() {
	on mkdir /etc/systemd/system/job.service.d
	printf '[Unit]\nAfter=multi-user.target\n' >"$root/etc/systemd/system/job.service.d/late.conf"
	mkdir "$root/etc/systemd/system/wait-for-lockfs.service.d"
	printf '[Unit]\nJobTimeoutSec=10\n' >"$root/etc/systemd/system/wait-for-lockfs.service.d/short.conf"
	kill -STOP $(cat "$dir"/peers/*.pid)
	await prints 'not ready: ' show lockfs StatusText
	prints 'majority' on lockfs reload
	prints 'the previous version is still running' install_version present
	reboot_machine
	has lockfs ActiveState activating
	prints 'still waiting for its cluster' install_version present
	has job ActiveState inactive
	kill -CONT $(cat "$dir"/peers/*.pid)
	await has job ActiveState active
	rm -r "$root"/etc/systemd/system/{wait-for-lockfs,job}.service.d
}

test_removal() {
	job_finishes on apt remove lockfs
	has lockfs ActiveState inactive
	install_version present
	has lockfs UnitFileState enabled
	on apt purge lockfs
	[ ! -e "$root/var/lib/lockfs" ]
	[ -z "$(find "$root/etc/systemd" -name lockfs.service)" ]
}

# The remaining steps use invitations to form two-host clusters. The machine has the address
# 10.0.0.1. The other host, the peer, has its own network namespace and no systemd.

# on_peer ARGUMENT… runs lockfs on the peer.
on_peer() { LOCKFS_CONFIG=$dir/peers/invited.toml nsenter --net=/run/netns/peer "$dir/peers/lockfs" "$@"; }

# new_peer terminates the daemons outside the machine, and gives the peer its settings and no data.
new_peer() {
	local daemons="^$dir/peers/lockfs mount "
	kill -TERM $(pgrep --full "$daemons") # umount would not stop them: the machine has copies of their mounts
	await fails pgrep --full "$daemons"
	rm -rf "$dir"/peers/invited*
	printf '%s\n' "name = 'peer'" "data-dir = '$dir/peers/invited'" "session-ttl = '20s'" >"$dir/peers/invited.toml"
}

start_peer() {
	on_peer mount /run/host2 >>"$dir/peers/2.log" 2>&1 &
	await on_peer ready
}

test_invite() {
	on systemctl disable job
	ip netns add peer
	ip link add eth0 type veth peer name eth0 netns peer
	ip address add 10.0.0.1/24 dev eth0
	ip link set eth0 up
	ip -n peer -batch - <<<$'address add 10.0.0.2/24 dev eth0\nlink set eth0 up\nlink set lo up'
	new_peer
	install_version present
	on bash -c "$(sed -n 's/^host1$ sudo //p' $cluster_page)"
	start_holder
	await prints holds on cat /locks/held
	local before
	before=$(daemon_pid)
	on lockfs invite >"$dir/invitation"
	is_new_daemon "$before"
	on_peer join --no-start <"$dir/invitation"
	start_peer
	keeps_daemon on lockfs invite
	release
	on apt purge lockfs
	[ -z "$(find "$root/etc" -name 'lockfs.*')" ]
}

join_peer() { on_peer invite | on lockfs join "$@"; }

# test_failed_join gives the service a setting that keeps the daemon from starting.
test_failed_join() {
	new_peer
	start_peer
	install_version present
	on mkdir /run/systemd/system/lockfs.service.d
	on sh -c 'printf "[Service]\nEnvironment=LOCKFS_VOTERS=2\n" >/run/systemd/system/lockfs.service.d/x.conf; systemctl daemon-reload'
	prints 'the daemon has failed: mount LOCKFS_VOTERS "2": expected an odd number' join_peer
	has lockfs UnitFileState disabled
	[ "$(ls "$root/etc/lockfs")" = lockfs.toml ]
	on rm -r /run/systemd/system/lockfs.service.d
	on systemctl daemon-reload
}

test_join() {
	on systemctl start lockfs
	on touch /locks/own
	keeps_daemon exits 65 join_peer
	on rm /locks/own
	echo shared >/run/host2/value
	prints '10.0.0.2:7420' join_peer
	prints shared on cat /locks/value
	keeps_daemon join_peer
	reboot_machine
	await prints shared on cat /locks/value
}

# test_late_address boots a machine that gets its IP address late. Its services must wait for the
# daemon, including one that is merely ordered after multi-user.target.
test_late_address() {
	local before
	printf '%s\n' '[Unit]' After=multi-user.target '[Service]' Type=oneshot 'ExecStart=cp /locks/value /run/late' '[Install]' \
		WantedBy=multi-user.target >"$root/etc/systemd/system/late.service"
	on systemctl enable late today
	before=$(init_pid)
	on systemctl stop lockfs
	ip address del 10.0.0.1/24 dev eth0
	on systemctl reboot || true # the reboot may kill the command
	await fails kill -0 "$before"
	await prints 'no such address: 10.0.0.1' show lockfs StatusText
	prints 'lockfs.cluster.toml' on lockfs status
	on systemctl start --no-block job old
	ip address add 10.0.0.1/24 dev eth0
	await prints shared on cat /run/late
	await job_works
	await is_held old
	await is_held today
	has lockfs NRestarts 0
	on systemctl disable --now late today
	on systemctl stop job old
}

# test_changed_address changes the machine's address, first while it is running and then across a
# reboot.
test_changed_address() {
	ip address del 10.0.0.1/24 dev eth0
	ip address add 10.0.0.11/24 dev eth0
	await prints 'no longer has the address 10.0.0.1:' show lockfs StatusText
	on sed -i 's/"10.0.0.1"/"10.0.0.11"/' /etc/lockfs/lockfs.cluster.toml
	on systemctl restart lockfs
	await on_peer ready
	on systemctl stop lockfs
	ip address del 10.0.0.11/24 dev eth0
	ip address add 10.0.0.1/24 dev eth0
	on systemctl start --no-block lockfs
	await prints 'no such address: 10.0.0.11' on lockfs ready
	on sed -i 's/"10.0.0.11"/"10.0.0.1"/' /etc/lockfs/lockfs.cluster.toml
	on systemctl restart lockfs
}

# test_once_per has cron, a timer and the peer all request the same job. It must run exactly once in
# each of two minutes. The crontab line comes from the README, with a shorter period.
test_once_per() {
	local job=/usr/local/bin/backup output
	printf '#!/bin/sh\necho "${CALLER:-cron} $(date +%%R)" >>/run/backups\n' | install /dev/stdin "$root$job"
	sed -n 's/^0 3 \(.*--once-per\) 1d\(.*\)/* * \1 1m\2/p' README.md | sed s,/usr/local/bin/lockfs,/usr/bin/lockfs, | grep . | on crontab -
	await prints cron on cat /run/backups
	output=$(on_peer run --once-per 1m /run/host2/backup echo twice)
	[ -z "$output" ]
	on crontab -r
	on systemd-run --unit backup --on-calendar '*:*:0/5' --timer-property AccuracySec=1 --setenv CALLER=timer lockfs run --once-per 1m /locks/backup -- $job
	await prints timer on cat /run/backups
	on systemctl stop backup.timer
	[ "$(on cat /run/backups | cut -d' ' -f2 | uniq | wc -l)$(on cat /run/backups | wc -l)" = 22 ]
}

# test_outages checks that a timer's job and the single-service recipe survive each kind of outage.
test_outages() {
	local invocations peer holder
	install /dev/stdin "$root/usr/local/bin/job" <<<$'#!/bin/sh\nuntil [ -e /run/finish ]; do sleep 0.2; done'
	printf '[Install]\nWantedBy=multi-user.target\n' >"$root/etc/systemd/system/single.service"
	install -D -m 644 examples/single-service/outage.conf "$root/etc/systemd/system/single.service.d/outage.conf"
	on systemctl daemon-reload
	on systemctl start single
	on systemd-run --unit long --on-active 1 --timer-property AccuracySec=1 --property Wants=lockfs.service --property After=lockfs.service \
		lockfs run --once-per 1d --max-outage 10m /locks/long -- /usr/local/bin/job
	await holds_both
	invocations=$(show single InvocationID)$(show long InvocationID)
	peer=$(pgrep --oldest --full "^$dir/peers/lockfs mount ")

	survives 1 'on kill -KILL $(daemon_pid)' true
	survives 2 'on systemctl stop lockfs' 'on systemctl start lockfs'
	survives 3 'ip -n peer link set eth0 down' 'ip -n peer link set eth0 up'
	survives 4 "kill -STOP $peer" "kill -CONT $peer"

	[ "$(show single InvocationID)$(show long InvocationID)" = "$invocations" ]

	# The reaper must outlive run. Otherwise the restarted service waits for its own lock to expire.
	holder=$(on lockfs ls /locks/single | grep -o '[a-z0-9]*:[0-9][0-9]*' | head -n 1)
	on kill -KILL "$(show single MainPID)"
	await eval "on lockfs ls /locks/single | grep -v '$holder ' | grep -v run-reaper | grep -q ' held '"
	on systemctl stop single
	on touch /run/finish
	await prints ' ok ' on lockfs jobs /locks/long
	await fails is_held long
	await fails is_held single
}

holds_both() { [ "$(on lockfs ls /locks | grep -cE '^/(single|long) +EX +held ')" = 2 ]; }

# have_said COUNT TEXT succeeds once the two jobs have logged TEXT at least 2×COUNT times in total.
have_said() { [ "$(on journalctl --unit single --unit long | grep -c "$2")" -ge $((2 * $1)) ]; }

# survives NUMBER BEGIN END starts an outage in which both jobs lose their locks, and then ends it.
survives() {
	eval "$2"
	await have_said "$1" 'cut off from the cluster'
	eval "$3"
	await have_said "$1" 'the lock is back'
	await holds_both
	is_held single
	is_held long
}

# test_reboot_in_turn follows the recipe for rolling reboots. The peer sees the slot as taken until
# the machine is healthy again.
test_reboot_in_turn() {
	local before recipe=examples/reboot
	cp $recipe/*.{service,timer} "$root/root"
	printf '#!/bin/sh\ntouch /run/asked; test -e /run/healthy\n' | install /dev/stdin "$root/usr/local/bin/healthy"
	on bash -ec "cd /root; $(grep -E '^(cp|systemctl) ' $recipe/README.md)"
	before=$(init_pid)
	on bash -c "$(grep '^touch ' $recipe/README.md)" || true # the reboot may kill the command
	await fails kill -0 "$before"
	await on test -e /run/asked
	exits 1 on_peer run --nonblock --slots 1 /run/host2/reboot true
	on touch /run/healthy
	await has reboot-done ActiveState active
	await on_peer run --nonblock --slots 1 /run/host2/reboot true
	on systemctl disable --now reboot-done.service reboot-in-turn.timer
}

test_witness() {
	local before
	on lockfs leave
	await fails has lockfs ActiveState active
	join_peer --witness --reset
	fails on mountpoint /locks
	before=$(daemon_pid)
	on systemctl reload lockfs
	is_new_daemon "$before"
	reboot_machine
	await on lockfs ready
	await prints witness on_peer hosts /run/host2
}
