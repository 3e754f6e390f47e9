# Steps for run.sh, which defines `on`. Each step continues from the state that the previous one
# left.
#
# There are three writers: the service named job, a PostgreSQL client, and a virtual machine guest.
# $shared/PROGRAM gets a line "TIME HOST" for each write. All three run on the same machine, and
# each failure moves them to the other one.
programs='job postgresql guest'

run_steps() {
	local name old=2 new=3
	for name in boot libvirt service postgresql; do step $name eval "set -x; set_up_$name"; done
	for name in cut_off daemon_killed daemon_stopped; do
		step $name eval "set -x; fail_over $name"
		cat "$dir/$name.txt"
		read -r old new <<<"$new $old"
	done
	step virtlockd eval 'set -x; stop_virtlockd'
	cat "$dir/virtlockd.txt"
}

# type_block HOST RECIPE COMMENT runs the code block in a recipe's README that starts with COMMENT.
type_block() {
	local block
	block=$(sed -n "/^# $3\$/,/^\`\`\`\$/p" "examples/$2/README.md" | grep -v '^```')
	on "$1" env password=secret "primary=10.77.0.$((5 - $1))" bash -exc "cd /examples/$2; $block"
}

has_voters() { [ "$(on 2 lockfs hosts | grep -cE ' (voter|leader) ')" = 3 ] && on 2 lockfs ready && on 3 lockfs ready; }
sql() { on "$1" runuser -u postgres -- psql -AtX -c "$2"; }               # HOST STATEMENT
writes() { [ "$(grep -c " host$2\$" "$shared/$1")" -ge "${3:-1}" ]; }     # PROGRAM HOST [TIMES]
put() { on "$1" install -D -m "${3:-644}" /dev/stdin "$2"; }              # HOST FILE [MODE]

set_up_boot() {
	local n program
	for program in $programs synchronous; do install -m 666 /dev/null "$shared/$program"; done
	for n in 2 3; do
		await on $n systemctl is-active multi-user.target
		on $n systemctl enable --now --no-block lockfs
	done
	await prints 'waiting to join' on 2 systemctl status lockfs
	await on 2 lockfs init
	await has_voters
}

# The job leaves its process group and ignores SIGTERM. It closes the lock's descriptor, because
# otherwise each sleep would block on exit while the daemon is stopped.
set_up_service() {
	local n
	type_block 2 single-service 'on one host'
	for n in 2 3; do
		put $n /usr/local/bin/job 755 <<-'END'
			#!/bin/bash
			eval "exec $LOCKFS_FD>&-"
			exec setsid --fork --wait bash -c 'trap "" TERM; while echo $EPOCHREALTIME $HOSTNAME >>/shared/job; do sleep 0.05; done'
		END
		printf '%s\n' '[Service]' Type=notify User=nobody ExecStart=/usr/local/bin/job '[Install]' WantedBy=multi-user.target |
			put $n /etc/systemd/system/job.service
		type_block $n single-service 'on each host'
		await writes job 2
	done
}

# Each machine has two clients. One commits synchronously with the standby, and a failover must lose
# none of its commits. The other does not wait for the standby, so it keeps writing for as long as
# the old primary runs.
set_up_postgresql() {
	local n
	for n in 2 3; do type_block $n postgresql 'on both hosts'; done
	type_block 2 postgresql 'on the first primary'
	sql 2 'create table writes (line text)'
	make_standby 3
	for n in 2 3; do
		put $n /usr/local/bin/client 755 <<-'END'
			#!/bin/bash
			insert="insert into writes values (extract(epoch from clock_timestamp()) || ' $HOSTNAME') returning line"
			while sleep 0.5; do
				echo "set synchronous_commit = $1; $insert \watch 0.05" | psql -AtXq 2>/dev/null | grep --line-buffered host >>/shared/$2
			done
		END
		on $n systemd-run --uid postgres client local postgresql
		on $n systemd-run --uid postgres client on synchronous
	done
}

make_standby() { # HOST
	type_block "$1" postgresql 'on the standby'
	type_block $((5 - $1)) postgresql 'on the primary'
	await prints 'streaming|sync' sql $((5 - $1)) 'select state, sync_state from pg_stat_replication'
}

# The guest is a boot sector that writes the disk's second sector on every timer tick. Each machine
# has its own copy of the disk so that, as with a SAN, QEMU's file locks do not reach the other
# machine.
set_up_libvirt() {
	local n disk=/var/lib/libvirt/images/web
	type_block 2 libvirt 'on one host'
	for n in 2 3; do
		# A container lacks the devices that namespaces needs, and may not raise the limit for
		# max_core.
		on $n sh -c 'printf "%s\n" "namespaces = []" "max_core = 0" "cgroup_controllers = []" >>/etc/libvirt/qemu.conf'
		type_block $n libvirt 'on each host'
		await has_voters
		{
			printf '\x31\xc0\x8e\xc0\xfb'                                     # ES = 0; allow interrupts
			printf '\xb8\x01\x03\xb9\x02\x00\xba\x80\x00\xbb\x00\x7c\xcd\x13' # let the BIOS write
			printf '\xf4\xeb\xef'                                             # halt; write again
			head -c 488 /dev/zero
			printf '\x55\xaa'
		} | put $n $disk
		on $n truncate --size 1M $disk
		on $n virsh define /dev/stdin <<-END
			<domain type='qemu'><name>web</name><uuid>5d0c1e7e-8a44-4f0b-9c55-0b6f3a1d2e10</uuid>
			<memory unit='MiB'>16</memory><os><type arch='x86_64'>hvm</type></os><devices>
			<disk type='file'><driver name='qemu' type='raw'/><source file='$disk'/><target dev='hda'/></disk>
			<controller type='usb' model='none'/><memballoon model='none'/></devices></domain>
		END
		watch_disk $n $disk &
		[ $n = 2 ] || prints 'resource busy' on $n virsh start web
		type_block $n libvirt 'on each host of the guest'
		await writes guest 2
	done
}

# watch_disk HOST FILE logs each change of FILE's mtime as a write by the guest. The initial mtime
# does not count.
watch_disk() {
	local file=/run/machine$1/root$2 last now
	set +x
	last=$(stat -c %.6Y "$file")
	while sleep 0.1; do
		now=$(stat -c %.6Y "$file")
		[ "$now" = "$last" ] || echo "$now host$1" >>$shared/guest
		last=$now
	done
}

cut_off() { ip link set "port$old" down; }
daemon_killed() { on $old systemctl kill --kill-whom main --signal KILL lockfs; }
daemon_stopped() { on $old systemctl kill --kill-whom main --signal STOP lockfs; }

# fail_over FAULT injects a fault into the active machine, checks the failover, and then repairs
# that machine.
fail_over() {
	local program began lost
	await_work $programs synchronous
	began=$EPOCHREALTIME
	"$1"
	for program in $programs; do await writes "$program" $new 30; done

	ip link set "port$old" up
	on $old systemctl kill --kill-whom main --signal CONT lockfs || true # systemd may have killed it
	await has_voters
	on $old systemctl start guest@web
	await prints waiting on $new lockfs ls /locks/job
	refuses_as_former_primary
	count_overlaps "$began" $programs >"$dir/$1.txt"
	lost=$(grep -cvxFf <(sql $new 'select line from writes') <(grep " host$old\$" $shared/synchronous)) || true
	echo "        postgresql: $lost of $(grep -c " host$old\$" $shared/synchronous) acknowledged commits are lost" >>"$dir/$1.txt"
	cat "$dir/$1.txt"
	fails grep -v ': 0 ' "$dir/$1.txt"
	make_standby $old
}

# await_work PROGRAM… waits until the programs are writing on the old machine. It also keeps that
# machine from restarting its guest, which could win the race against the failover.
await_work() {
	local program
	on $old systemctl stop guest@web
	[ $old = 2 ] || move_guest
	for program; do : >"$shared/$program"; done
	for program; do await writes "$program" $old 20; done
}

# move_guest puts QEMU into machine.slice, which libvirt does only if cgroup controllers are
# available. Without them, moving it on just one machine tests both cgroups that the recipe names.
move_guest() {
	on $old sh -c 'pid=$(cat /run/libvirt/qemu/web.pid) cgroup=/sys/fs/cgroup/machine.slice/web
		grep machine.slice /proc/$pid/cgroup || { mkdir -p $cgroup && echo $pid >$cgroup/cgroup.procs; }'
}

# refuses_as_former_primary checks that the old primary refuses to start even when the lock is free.
refuses_as_former_primary() {
	on $new systemctl stop postgresql-failover
	await prints ExecMainStatus=78 on $old systemctl show --property ExecMainStatus postgresql-failover
	on $new systemctl start postgresql-failover
	await sql $new 'select 1'
}

stop_virtlockd() {
	local began
	await_work guest
	began=$EPOCHREALTIME
	on $old systemctl stop virtlockd
	await writes guest $new 30
	count_overlaps "$began" guest | tee "$dir/virtlockd.txt"
	fails grep -v ': 0 ' "$dir/virtlockd.txt"
}

# count_overlaps TIME PROGRAM… prints how many of the old machine's writes came after the new
# machine's first one, along with timings relative to TIME.
count_overlaps() {
	local program
	for program in "${@:2}"; do
		sort -n "$shared/$program" | awk -v program="$program" -v old="host$old" -v began="$1" '
			$2 == old { last = $1; if (first) overlaps++ }
			$2 != old && !first { first = $1 }
			END { printf "%18s: %d overlapping writes; the last old one at %.1f s, the first new one at %.1f s\n",
				program, overlaps, last - began, first - began }'
	done
}
