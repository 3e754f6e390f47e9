#!/usr/bin/env bash
# make scale: measures how lockfs scales with many hosts, files and waiting processes on this
# machine. It needs root. It prints the measurements, and fails if a correctness check fails.
#
#   tests/benchmarks/scale/run.sh [hosts|files|waiters|model]…
#
# hosts:   starts HOSTS (60) daemons on loopback addresses, three of them voters. Measures memory,
#          idle CPU, passing a lock from host to host, and failover after the leader is killed.
# files:   creates FILES (1000000) files on one host, 100,000 per directory. Measures time, memory,
#          a directory listing, a second host catching up, and a restart.
# waiters: queues WAITERS (10000) processes on three hosts for one lock, which each gets once.
# model:   measures the leader's load in clusters of SAMPLES (15 30 60) hosts, and extrapolates from
#          the first two to 1,000 and 10,000 hosts (see model/model.go). It does this for the commit
#          BEFORE (3864c28), which has no relays, and for the current version.
set -u
cd "$(dirname "$0")/../../.." || exit 1
bin=${LOCKFS_BIN:-build/lockfs} hosts=${HOSTS:-60} files=${FILES:-1000000} waiters=${WAITERS:-10000} samples=${SAMPLES:-15 30 60} net=${NET:-127.88.0}
[ "$(id -u)" = 0 ] && [ -e /dev/fuse ] || { echo "needs root and /dev/fuse" >&2; exit 1; }
bin=$(realpath "$bin") dir=$(mktemp -d)
export LOCKFS_PROTECT_MOUNT_POINT=false # so that the directory can be removed
declare -A pid
wrong=0

clear() {
	local p
	for p in "${pid[@]}"; do kill -9 "$p" 2>/dev/null; done
	awk -v d="$dir/" 'index($2, d) == 1 {print $2}' /proc/mounts | xargs -r -n 1 umount -l
	rm -rf "$dir"
}
trap clear EXIT
trap 'exit 1' INT TERM

now() { date +%s%N; }
since() { echo $((($(now) - $1) / 1000000)); } # ms
rss() { awk '/^VmRSS/ {print $2}' "/proc/${pid[$1]}/status"; } # KiB
fail() { echo "WRONG: $*" >&2; wrong=1; }

# host N [FLAG…] starts host N; await N waits until it is ready.
host() {
	local n=$1
	shift
	mkdir -p "$dir/m$n"
	"$bin" mount --name "h$n" --data-dir "$dir/d$n" --bind "$net.$n:7420" --gossip "$net.$n:7421" --voters 3 "$@" "$dir/m$n" \
		>"$dir/out$n" 2>"$dir/log$n" &
	pid[$n]=$!
	disown
}
await() {
	local n=$1 end=$((SECONDS + 600))
	until grep -qs ready "$dir/out$n"; do
		kill -0 "${pid[$n]}" 2>/dev/null && [ $SECONDS -lt $end ] || { tail -n 5 "$dir/log$n" >&2; fail "host $n does not start"; exit 1; }
		sleep 0.05
	done
}
status() { sed -n "s/^$2=//p" "$dir/m$1/.lockfs/status"; } # HOST KEY

cluster() { # HOSTS
	local n
	host 1
	await 1
	for n in $(seq 2 "$1"); do host "$n" --join "$net.1:7421,$net.2:7421,$net.3:7421"; done
	for n in $(seq 2 "$1"); do await "$n"; done
}

hosts() {
	local n began sum=0 cpu leader=1
	began=$(now)
	cluster "$hosts"
	echo "hosts: $hosts ready after $(since "$began") ms"
	for n in $(seq "$hosts"); do sum=$((sum + $(rss "$n"))); done
	echo "hosts: resident memory of one, mean: $((sum / hosts / 1024)) MiB"
	ticks() { cat $(printf '/proc/%s/stat ' "${pid[@]}") | awk '{s += $14 + $15} END {print s}'; }
	sleep 5
	cpu=$(ticks)
	sleep 20
	cpu=$(($(ticks) - cpu))
	echo "hosts: idle, all of them: $((cpu * 1000 / 20 / $(getconf CLK_TCK)))/1000 of a core"
	echo 0 >"$dir/m1/counter"
	began=$(now)
	for n in $(seq "$hosts"); do
		"$bin" run "$dir/m$n/counter" -- sh -c 'echo $(($("$0" value "$LOCKFS_FD") + 1)) | "$0" value "$LOCKFS_FD" --set -' "$bin" ||
			fail "no lock on host $n"
	done
	echo "hosts: one lock on each host after the other, with what starts the commands: $(($(since "$began") / hosts)) ms each"
	[ "$(cat "$dir/m2/counter")" = "$hosts" ] || fail "the hosts have counted to $(cat "$dir/m2/counter")"
	"$bin" bench W6 W8 --processes 2 --rounds 3 --for 2s "$dir/m$((hosts - 1))" "$dir/m$hosts" || fail "bench"
	for n in $(seq "$hosts"); do [ "$(status "$n" role)" = leader ] && leader=$n; done
	began=$(now)
	kill -9 "${pid[$leader]}"
	touch "$dir/m$hosts/after" || fail "no new name after the leader was killed"
	echo "hosts: leader killed, a new name on another host after $(since "$began") ms"
	for n in $(seq "$hosts"); do
		[ "$n" = "$leader" ] || flock -w 60 "$dir/m$n/counter" true || fail "no lock on host $n after the leader was killed"
	done
}

files() {
	local began before i per=100000 dirs makers=()
	dirs=$(((files + per - 1) / per))
	host 1
	await 1
	before=$(rss 1)
	began=$(now)
	for i in $(seq "$dirs"); do mkdir "$dir/m1/d$i"; done
	for i in $(seq "$dirs"); do # concurrently, since the kernel serializes creates within a directory
		seq -f "$dir/m1/d$i/f%.0f" "$per" | xargs -P 4 -n 5000 sh -c 'for f; do : >"$f" || exit 255; done' sh &
		makers+=($!)
	done
	for i in "${makers[@]}"; do wait "$i" || fail "a file is not made"; done
	echo "files: $((dirs * per)) made in $(($(since "$began") / 1000)) s, $(((dirs * per) / ($(since "$began") / 1000 + 1))) a second"
	echo "files: memory of the daemon: $(((($(rss 1) - before) * 1024) / (dirs * per))) bytes a file"
	began=$(now)
	[ "$(ls -f "$dir/m1/d1" | wc -l)" = $((per + 2)) ] || fail "the listing is not whole"
	echo "files: ls -f of a directory of $per: $(since "$began") ms"
	began=$(now)
	ls -l "$dir/m1/d1" | tail -n 1 >/dev/null
	echo "files: ls -l of it: $(since "$began") ms"
	began=$(now)
	host 2 --join "$net.1:7421"
	await 2
	echo "files: a second host ready after $(since "$began") ms, memory $(($(rss 2) / 1024)) MiB"
	[ "$(ls -f "$dir/m2/d$dirs" | wc -l)" = $((per + 2)) ] || fail "the second host's listing is not whole"
	kill -9 "${pid[1]}" "${pid[2]}"
	while kill -0 "${pid[1]}" || kill -0 "${pid[2]}"; do sleep 0.05; done 2>/dev/null
	umount -l "$dir/m1" "$dir/m2"
	began=$(now)
	host 1
	host 2 --join "$net.1:7421"
	await 1
	await 2
	echo "files: both killed and started again: ready after $(since "$began") ms; disk $(du -sm "$dir/d1" | cut -f1) MiB, memory $(($(rss 1) / 1024)) MiB"
	[ "$(ls -f "$dir/m1/d$dirs" | wc -l)" = $((per + 2)) ] || fail "the listing is not whole after a restart"
}

waiters() {
	local n began end per=$(((waiters + 2) / 3)) crowds=()
	host 1 --session-ttl 60s # starting this many processes delays everything else
	await 1
	for n in 2 3; do host "$n" --join "$net.1:7421" --session-ttl 60s; await "$n"; done
	echo 0 >"$dir/count"
	exec 9<>"$dir/m1/lock" || fail "no lock"
	began=$(now)
	for n in 1 2 3; do
		(
			for _ in $(seq "$per"); do flock -w 1200 "$dir/m$n/lock" sh -c 'read -r n <"$0"; echo $((n + 1)) >"$0"' "$dir/count" & done
			wait
		) 9>&- &
		crowds+=($!)
	done
	end=$((SECONDS + 600))
	until [ $(($(status 1 waiting) + $(status 2 waiting) + $(status 3 waiting))) -ge $((3 * per)) ]; do
		[ $SECONDS -lt $end ] || { fail "only $(status 1 waiting), $(status 2 waiting) and $(status 3 waiting) wait"; break; }
		sleep 0.2
	done
	echo "waiters: $((3 * per)) processes wait for one lock after $(since "$began") ms"
	began=$(now)
	exec 9>&-
	wait "${crowds[@]}"
	began=$(since "$began")
	echo "waiters: each had it after $began ms, $((began * 1000 / (3 * per))) us a grant with the command that it is for"
	[ "$(cat "$dir/count")" = $((3 * per)) ] || fail "$((3 * per)) processes have counted to $(cat "$dir/count")"
}

# sample HOSTS measures the load on the leader (host 1) in a cluster of that size, and prints one
# line of input for model.go.
sample() {
	local n=$1 i began at idle small large latency relay relay_at entries
	cpu() { cat "/proc/${pid[$1]}"/task/*/schedstat | awk '{s += $1} END {printf "%.6f", s / 1e9}'; } # HOST: its CPU time so far, in s
	spent() { # CPU time in s, bytes written and log entries of the leader so far
		echo "$(cpu 1)" "$(awk '/^wchar/ {print $2}' "/proc/${pid[1]}/io")" "$(status 1 log-last)"
	}
	per() { awk -v was="$1" -v is="$2" -v n="$3" 'BEGIN {split(was, a); split(is, b); printf "%.9f %.0f", (b[1] - a[1]) / n, (b[2] - a[2]) / n}'; }
	cluster "$n"
	sleep 5
	at=$(spent)
	sleep 20
	idle=$(per "$at" "$(spent)" 20)
	relay=$(for i in $(seq 2 $((n - 1))); do echo "0$(status "$i" followers) $i"; done | sort -n | awk 'END {print $2}')
	at=$(spent) relay_at=$(cpu "$relay")
	latency=$("$bin" bench W6 --processes 1 --rounds 1 --for 5s --json "$dir/m$n" | grep -o '"p50_ns":[0-9]*' | head -n 1 | cut -d: -f2)
	i=$(spent)
	entries=$((${i##* } - ${at##* }))
	small=$(per "$at" "$i" "$entries") relay=$(per "$relay_at" "$(cpu "$relay")" "$entries")
	head -c 65536 /dev/zero >"$dir/value"
	cat "$dir/value" >"$dir/m$n/large"
	at=$(spent)
	for i in $(seq 100); do cat "$dir/value" >"$dir/m$n/large"; done
	large=$(per "$at" "$(spent)" 100)
	[ "$(status 1 role)" = leader ] || { fail "host 1 has not led all the time"; return 1; }
	began=$(now)
	kill -9 "${pid[1]}"
	touch "$dir/m$n/after" || fail "no new name after the leader was killed"
	echo "$n $idle $small $large ${latency}e-9 $(since "$began")e-3 ${relay% *}"
}

# predict [FLAG…] takes the samples and runs the model with these flags.
predict() {
	local n lines
	lines=$(for n in $samples; do (dir=$(mktemp -d); trap clear EXIT; sample "$n") || exit; done) || { fail "no samples"; return; }
	echo "$lines" >&2
	go run ./tests/benchmarks/scale/model "$@" <<<"$lines" || fail "model"
}

model() {
	local before=${BEFORE:-3864c28} costs
	git archive "$before" | tar -x -C "$dir" && go build -C "$dir" -buildvcs=false -o before ./cmd/lockfs || { fail "cannot build $before"; return; }
	echo "model: without relays ($before)"
	bin=$dir/before predict
	costs=($(go test -run '^$' -bench Leader ./lockd/expiry | awk '$6 == "cpu-ns/session" {print $5}'))
	[ ${#costs[@]} = 2 ] || { fail "no costs of sessions"; return; }
	echo "model: with relays; a session adds ${costs[0]} ns to a round of renewals, and ${costs[1]} ns to any other entry"
	predict -renewal "${costs[0]}e-9" -entry "${costs[1]}e-9"
}

for what in "${@:-hosts files waiters model}"; do
	for part in $what; do
		(trap clear EXIT; "$part"; exit $wrong) || exit 1
		dir=$(mktemp -d)
	done
done
