# Steps for run.sh that follow the manual's restore procedure word for word. Meanwhile, timers on
# every machine keep starting jobs, which in turn start the daemon.

# block_of STEP prints the commands for one step of the procedure, adapted to run as root.
block_of() {
	sed -n '/^## Restore$/,/^### /p' cmd/manual/recovery.md | sed -n "/^$1\. /,/^$(($1 + 1))\. /p" |
		sed -n '/```sh/,/```$/{/```/d; s/sudo //g; s/ &&$//; s/RESTORED/10.77.0.2/; p}' | grep .
}

show() { on "$1" systemctl show --value --property "$3" "$2"; } # HOST UNIT PROPERTY
has() { [ "$(show "$1" "$2" "$3")" = "$4" ]; }                   # HOST UNIT PROPERTY VALUE
has_settled() { fails has "$1" lockfs ActiveState activating || fails has "$1" lockfs StatusText ''; }
has_fired() { fails has "$1" wants.timer LastTriggerUSecMonotonic "$2" || has "$1" wants.timer ActiveState failed; }

# follow STEP HOST… runs a step's commands, slowly enough that the timers fire after each one.
follow() {
	local commands n command fired
	commands=$(block_of "$1")
	for n in "${@:2}"; do
		while read -r -u 3 command; do
			on $n bash -o pipefail -c "cd /shared && $command"
			fired=$(show $n wants.timer LastTriggerUSecMonotonic)
			await has_fired $n "$fired"
			await has_settled $n
		done 3<<<"$commands"
	done
}

# add_timer HOST NAME DEPENDENCY COMMAND… runs a command every second.
add_timer() {
	on "$1" systemd-run --unit "$2" --on-calendar '*:*:*' --timer-property AccuracySec=1ms --property "$3" \
		--property StartLimitIntervalSec=0 --property LogLevelMax=notice "${@:4}"
}

test_timers() {
	local n
	install /dev/stdin $shared/jobs <<-'END'
		#!/bin/sh
		lockfs run -q /locks/tick sh -c 'grep ^cluster= /locks/.lockfs/status >>/shared/clusters'
		for job in $(cat /shared/monthly); do
			lockfs run -q --once-per month "/locks/$job" sh -c "echo $job >>/shared/runs"
		done
	END
	touch $shared/monthly
	for n in $hosts; do
		add_timer $n jobs RequiresMountsFor=/locks /shared/jobs
		add_timer $n wants Wants=lockfs.service true # as for --max-outage
	done
}

# back_up runs one monthly job before it saves a snapshot, and another one afterward. The snapshot
# knows the second job, but not that run.
back_up() {
	local job
	rm -f $shared/locks.snap
	: >$shared/clusters
	on 2 lockfs run --once-per month "/locks/$1-lost" true
	on 2 lockfs jobs --reset "/locks/$1-lost"
	for job in saved lost; do
		[ $job = saved ] || on 2 lockfs snapshot save /shared/locks.snap
		echo "$1-$job" >>$shared/monthly
		await prints ' ok ' on 2 lockfs jobs "/locks/$1-$job"
	done
}

has_run() { [ "$(grep -cx "$1" $shared/runs)" = "$2" ]; } # JOB COUNT
is_listed() { on 2 lockfs hosts | grep -E "^host$1 .* $2 "; }

# check_restore NAME checks that no job ran in the old cluster after the first job ran in the new
# one, and that the run that is missing from the snapshot is repeated only once that is allowed.
check_restore() {
	local n
	for n in $hosts; do on $n systemctl start jobs.timer wants.timer; done # step 5
	await is_one_cluster
	await prints 'the cluster was restored' on 2 lockfs run --once-per month "/locks/$1-lost" true
	has_run "$1-lost" 1
	on 2 lockfs jobs --reset "/locks/$1-lost"
	await has_run "$1-lost" 2
	has_run "$1-saved" 1
	[ "$(uniq $shared/clusters | wc -l)" = 2 ]
	[ "$(tail -n 1 $shared/clusters)" = "$(on 2 grep ^cluster= /locks/.lockfs/status)" ]
	is_listed 5 transient
}

test_restore() {
	printf '%s\n' '[Unit]' RequiresMountsFor=/locks '[Service]' 'ExecStart=lockfs run /locks/kept sleep infinity' |
		on 3 tee /etc/systemd/system/kept.service
	on 3 systemctl stop holder
	on 3 systemctl start kept
	back_up playbook
	follow 1 $hosts
	follow 2 2
	follow 3 3 4 5
	check_restore playbook
	await has 3 kept ActiveState active
	on 3 systemctl stop kept
	play --extra-vars lockfs_session_ttl=20s
	changed 0
}

# test_invite starts over with invitations. host4 is a witness, and host5 is transient.
test_invite() {
	local n flags=([3]= [4]=--witness [5]=--transient)
	for n in $hosts; do
		on $n systemctl stop wants.timer jobs.timer
		on $n sh -c 'systemctl stop lockfs && rm -r /etc/lockfs/* /var/lib/lockfs'
	done
	: >$shared/monthly
	for n in $hosts; do on $n touch /etc/lockfs/lockfs.toml; done
	on 2 systemctl start lockfs
	for n in 3 4 5; do on $n sh -c "ssh 10.77.0.2 lockfs invite | lockfs join ${flags[n]}"; done
	for n in $hosts; do on $n systemctl reset-failed; done
	test_timers
	await is_one_cluster
}

# test_missed_host restores the cluster while host3 is partitioned, so that it misses step 1.
test_missed_host() {
	back_up invited
	ip link set port3 down
	follow 1 2 4 5
	follow 2 2
	follow 3 4 5
	ip link set port3 up
	await has 3 lockfs ExecMainStatus 65
	follow 1 3
	follow 3 3
	check_restore invited
	is_listed 4 witness
}
