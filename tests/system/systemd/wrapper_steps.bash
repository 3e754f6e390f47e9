# Steps for run.sh that put lockfs run and lockfs register in front of server.py, in the unit named
# served. The server runs as nobody, because root may notify in the name of any process.
# shellcheck disable=SC2154 # run.sh sets root
served=/srv/served

# serve WRAPPER SETTING… starts the unit without waiting for it.
serve() {
	on systemctl stop served || true # it may not exist yet
	on systemctl reset-failed served || true
	rm -rf "$root$served"
	install -d -m 777 "$root$served"
	install -m 644 tests/system/systemd/server.py "$root$served"
	mkfifo -m 666 "$root$served/orders"
	printf '%s\n' '[Service]' User=nobody "WorkingDirectory=$served" "ExecStart=$1 python3 server.py" \
		'ExecReload=kill -HUP $MAINPID' KillMode=mixed LimitCORE=0 "${@:2}" | on tee /run/systemd/system/served.service
	on systemctl daemon-reload
	on systemctl start --no-block served
}

has_logged() { grep -q "^$1" "$root$served/log"; }
last_logged() { sed -n "s/^$1 //p" "$root$served/log" | tail -n 1; }
send_order() { await has_logged listening && timeout 60 tee "$root$served/orders" <<<"$1"; }
order() { send_order "$1" && await has_logged "done: $1"; }

test_wrappers() {
	local wrapper run='lockfs run /locks/served/lock --' register='lockfs register --stop-delay 0 /locks/served/member 1 --'
	on install -d -o nobody /locks/served
	# env shows that these are systemd's own rules.
	for wrapper in env "$run" "$register" "$register $run"; do
		check_notifications "$wrapper"
		check_helpers "$wrapper"
		check_descriptor_store "$wrapper"
		check_watchdog "$wrapper" mixed
		check_watchdog "$wrapper" control-group
	done
	check_health_check main ''
	check_health_check all checked
}

check_notifications() { # WRAPPER
	local main
	serve "$1" Type=notify
	order 'notify STATUS=loading'
	has served StatusText loading
	has_logged 'started by systemd'
	order 'helper READY=1'
	has served ActiveState activating
	order 'notify READY=1'
	has served ActiveState active

	on systemctl reload served
	await has_logged reloaded
	order 'notify RELOADING=1'
	await has served ActiveState reloading
	order 'notify READY=1'
	has served ActiveState active

	main=$(show served MainPID)
	order 'hand-over old'
	order 'notify STATUS=successor'
	has served StatusText successor
	[ "$1" = env ] || has served MainPID "$main"
	on systemctl reload served
	await has_logged "reloaded $(last_logged successor)"
	fails has_logged 'the worker got'

	order 'notify STOPPING=1'
	has served ActiveState deactivating
	on kill "$(show served MainPID)"
	await has served ActiveState inactive # exit code 143 would be a failure
}

check_helpers() { # WRAPPER
	local main
	serve "$1" Type=notify NotifyAccess=all
	order 'helper READY=1'
	has served ActiveState active
	main=$(show served MainPID)
	order 'hand-over new'
	[ "$1" = env ] || has served MainPID "$main"
	send_order 'exit 7'
	await has served ActiveState failed
	has served ExecMainStatus 7
}

check_descriptor_store() { # WRAPPER
	serve "$1" NotifyAccess=main FileDescriptorStoreMax=1 Restart=on-failure
	send_order 'store-and-exit treasure'
	await has_logged 'restored treasure'
}

check_watchdog() { # WRAPPER KILL-MODE
	local fed
	serve "$1" Type=notify WatchdogSec=3 "KillMode=$2"
	order 'notify READY=1'
	fed=$(show served WatchdogTimestampMonotonic)
	await fails has served WatchdogTimestampMonotonic "$fed"
	has served ActiveState active
	send_order hang
	await has served ActiveState failed
	has served Result watchdog
	has served ExecMainStatus 6 # SIGABRT
}

# check_health_check runs the check as root, whose systemd-notify speaks in the name of its parent.
check_health_check() { # ACCESS STATUS
	serve "lockfs register --stop-delay 0 --check 'systemd-notify --status checked' /locks/served/checked 1 --" User=root "NotifyAccess=$1"
	await prints checked on lockfs watch --once --members /locks/served
	has served StatusText "$2"
	on systemctl stop served
}

# test_standby waits for a lock for longer than the unit's timeouts.
test_standby() {
	local type invocation
	for type in notify simple; do
		on systemd-run --unit rival --collect --uid nobody lockfs run /locks/served/lock sleep infinity
		await is_held served/lock
		serve 'lockfs run /locks/served/lock --' "Type=$type" TimeoutStartSec=3 WatchdogSec=3
		await prints 'waiting for the lock' show served StatusText
		invocation=$(show served InvocationID)
		on kill -HUP "$(show served MainPID)"
		sleep 4
		if [ $type = notify ]; then has served ActiveState activating; else has served ActiveState active; fi

		on systemctl stop rival
		order 'notify READY=1'
		has served ActiveState active
		has served StatusText ''
		has served InvocationID "$invocation"
		on systemctl stop served
		has served Result success
	done
	on rm -r /locks/served /run/systemd/system/served.service
}
