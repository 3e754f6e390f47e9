#!/usr/bin/env bash
# make demo: a guided tour of lockfs that prints each command and checks its output. It starts three
# hosts on this machine, each with its own daemon, loopback address and mount, in a temporary
# directory. It needs no input, cleans up afterward, and fails if any step gives an unexpected
# result. After changing it, run tests/scripts/demo-transcript.sh --update.
#
# The shells A, B and C are bash processes on hosts a, b and c, and receive one command at a time.
#
#   A 'command'          runs a command in A to completion, and prints its output
#   starts A 'command'   starts a command in A without waiting for it
#   waits A              checks that this command is still blocked after half a second
#   goes_on A            waits for this command to finish
#   shows TEXT           checks that the last output contains TEXT; `shows_not` checks the opposite, `status N` the exit code
set -u
here=$(cd "$(dirname "$0")" && pwd)
. "$here/mount.bash"
if ! obstacle=$(lockfs_check_machine 2>&1); then
	echo "The demo cannot run here, but $here/demo-transcript.txt shows what it prints." >&2
	echo "$obstacle" >&2
	exit 77 # make test-all counts this exit code as a skip
fi

bold= plain=
[ -t 1 ] && bold=$'\e[1m' plain=$'\e[0m'
title() { printf '\n%s== %s%s\n' "$bold" "$*" "$plain"; }
note() { printf '   %s\n' "$*"; }
fail() {
	printf '\nUnexpected result: %s\n' "$*"
	exit 1
}

declare -A shell_in shell_out shell_pid
new_shell() { # NAME HOST
	mkfifo "$lockfs_dir/$1.in" "$lockfs_dir/$1.out"
	(cd "$lockfs_dir/$2/locks" && exec bash --norc --noprofile <"$lockfs_dir/$1.in" >"$lockfs_dir/$1.out" 2>&1) &
	shell_pid[$1]=$!
	local in out
	exec {in}>"$lockfs_dir/$1.in" {out}<"$lockfs_dir/$1.out"
	rm "$lockfs_dir/$1.in" "$lockfs_dir/$1.out"
	shell_in[$1]=$in shell_out[$1]=$out
}

# A shell must not inherit the pipes of another one, or their input would never end.
starts() { # NAME COMMAND
	printf '%s$ %s%s%s\n' "$1" "$bold" "$2" "$plain"
	printf '%s\nprintf "\\n:done %%d\\n" $?\n' "$2" >&"${shell_in[$1]}"
}

ends() { # NAME [SECONDS]: prints the output of the command until it ends
	local line
	output= code=
	while IFS= read -r -t "${2:-60}" -u "${shell_out[$1]}" line; do
		case $line in
		":done "*) code=${line#:done } && break ;;
		*) output+=$line$'\n' ;;
		esac
	done
	[ -n "$code" ] || fail "the command in shell $1 did not finish: $output"
	while [[ $output == *$'\n' ]]; do output=${output%$'\n'}; done
	[ -z "$output" ] || printf '%s\n' "$output"
}

end_shell() { # NAME
	printf 'exit\n' >&"${shell_in[$1]}"
	wait "${shell_pid[$1]}"
}

A() { starts A "$1" && ends A; }
B() { starts B "$1" && ends B; }
C() { starts C "$1" && ends C; }
D() { starts D "$1" && ends D; }
waits() { # NAME
	local line
	if IFS= read -r -t 0.5 -u "${shell_out[$1]}" line; then fail "$1 should be blocked, but printed: $line"; fi
	note "($1 is blocked)"
}
goes_on() { note "($1 continues)" && ends "$@"; }

shows() { [[ $output == *"$1"* ]] || fail "the output should contain '$1'"; }
shows_not() { [[ $output != *"$1"* ]] || fail "the output should not contain '$1'"; }
status() { [ "$code" = "$1" ] || fail "exit code $code instead of $1"; }

began=$SECONDS
title "Build lockfs and start three hosts: a creates the cluster, b and c join it"
lockfs_up 3 || fail "the hosts did not start"
for host in a b c; do note "lockfs mount ${lockfs_args[$host]} --data-dir …/$host/data …/$host/locks"; done
for host in a b c; do new_shell ${host^} $host; done
A 'until [ "$(cat .lockfs/hosts/* | grep -cE "^role=(leader|voter)")" = 3 ]; do sleep 0.1; done; grep role= .lockfs/hosts/*'
A 'mkdir db; touch db/orders; cd db; ls -l' && shows orders
note "Other hosts see a change a moment later, or immediately if they lock the file first."
for shell in B C; do $shell 'until cd db 2>/dev/null; do :; done; until flock orders true 2>/dev/null; do :; done; ls -l' && shows orders; done

title "Mutual exclusion across hosts, using the standard flock(1)"
A 'exec 9<orders; flock 9' && status 0
B 'flock -n orders true; echo "flock exits $?"' && shows "flock exits 1"
starts B 'flock orders echo "B has the lock"'
waits B
A 'exec 9<&-'
goes_on B && shows "B has the lock"
note "Opening the file works too: O_RDWR takes an exclusive (EX) lock. Each grant, on any host, gets a higher fencing token."
A 'exec 9<>orders; lockfs token 9' && one=$output
starts B 'exec 9<>orders; lockfs token 9'
waits B
C 'cd ../.lockfs; until ls waiting/db/orders/*@b:* held/db/orders/*@a:* >/dev/null 2>&1; do :; done; ls held/db/orders waiting/db/orders; cd ../db' && shows "EX@a" && shows "001.EX@b"
A 'exec 9>&-'
goes_on B
[ "$output" -gt "$one" ] || fail "the token did not increase"
B 'exec 9>&-'

title "The six lock modes: A holds one mode (row) while B, on another host, requests another (column)"
expected='NL CR CW PR PW EX
NL: yes yes yes yes yes yes
CR: yes yes yes yes yes -
CW: yes yes yes - - -
PR: yes yes - yes - -
PW: yes yes - - - -
EX: yes - - - - -'
table='NL CR CW PR PW EX'
for held in nl cr cw pr pw ex; do
	row=
	A "exec 9<orders@$held" >/dev/null
	for wanted in nl cr cw pr pw ex; do
		for _ in 1 2 3; do # retry, because a host with a slow disk may release its cached lock too late
			B "lockfs run -n -m $wanted orders true" >/dev/null
			[ "$code" = 1 ] || break
		done
		case $code in 0) row+=" yes" ;; 1) row+=" -" ;; *) fail "exit code $code" ;; esac
	done
	table+=$'\n'${held^^}:$row
	A 'exec 9<&-' >/dev/null
done
note 'A runs "exec 9<orders@MODE", and B runs "lockfs run -n -m MODE orders true".'
while read -r first rest; do
	[ "$first" = NL ] && rest="NL $rest" first=
	printf '   %-5s' "$first"
	printf '%-5s' $rest
	echo
done <<<"$table"
[ "$table" = "$expected" ] || fail "the compatibility table is wrong"

title "Values: write a lock file on one host and read it on another"
A 'echo v41 > orders'
B 'flock -s orders cat orders' && shows v41
A 'exec 9<>orders'
note "A holds EX, but B can still read the value, because cat takes no lock and never waits."
B 'cat orders' && shows v41
A 'lockfs value 9 --set v42; exec 9>&-'
C 'flock -s orders cat orders; echo; getfattr --only-values -n user.lockfs.generation orders; echo' && shows v42

title "Conversion: A changes the mode of its lock without releasing it"
A 'exec 9<>orders'
B 'flock -n -s orders true; echo "flock exits $?"' && shows "flock exits 1"
A 'lockfs convert 9 pr' && status 0
B 'exec 8<orders@pr; flock -n -s orders echo "B reads too"' && shows "B reads too"
A 'lockfs convert 9 ex -n; echo "convert exits $?"' && shows "convert exits 1"
B 'exec 8<&-'
A 'lockfs convert 9 ex -w 60; echo "convert exits $?"' && shows "convert exits 0"

title "Blocking notices: A learns that another host is waiting, and releases its lock"
starts B 'lockfs run -q -m pr orders -- echo "B reads"'
A 'lockfs notices 9 -w 30' && shows "blocking mode=EX wanted=PR" && shows "path=/db/orders"
A 'exec 9>&-'
goes_on B && shows "B reads"

title "Hierarchy: a lock on a directory covers the files in it"
A 'exec 9<../db@ex' && status 0
B 'flock -n -s orders true; echo "flock exits $?"' && shows "flock exits 1"
starts B 'flock -s orders echo "B has the lock"'
waits B
A 'exec 9<&-'
goes_on B && shows "B has the lock"

title "Deadlock: A and B each wait for the other's lock, so the newer request fails"
A 'exec 9<>orders' && status 0
B 'exec 9<>invoices' && status 0
starts A 'flock invoices echo "A has both locks"'
waits A
B 'lockfs notices 9 -w 30' && shows blocking
B 'flock orders true' && status 65
B 'lockfs deadlocks' && shows /db/orders && shows /db/invoices
B 'exec 9>&-'
goes_on A && shows "A has both locks"
A 'exec 9>&-'

title "Kill a holder: its lock is released immediately, and the value is marked invalid in case a write was incomplete"
new_shell D a
D 'cd db; exec 9<>orders; echo "my pid is $$"'
starts B 'exec 9<>orders; getfattr --only-values -n user.lockfs.valid orders; echo'
waits B
A "kill -9 ${output##* }" && { wait "${shell_pid[D]}"; } 2>/dev/null
goes_on B && shows 0
B 'lockfs value 9 --set v43; exec 9>&-; getfattr --only-values -n user.lockfs.valid orders; echo' && shows 1

title "Kill the leader: the other hosts keep their locks and waiting requests"
A 'until grep -l role=leader ../.lockfs/hosts/*; do :; done'
leader=${output##*/} others=()
for host in a b c; do [ $host = $leader ] || others+=(${host^}); done
X=${others[0]} Y=${others[1]}
$X 'exec 9<>orders; lockfs value 9 --set v44'
starts $Y 'flock orders cat orders'
waits $Y
end_shell ${leader^}
note "Killing the daemon on host $leader with SIGKILL."
lockfs_kill $leader
$X "until l=\$(grep -l role=leader ../.lockfs/hosts/*) && [ \${l##*/} != $leader ]; do sleep 0.05; done; grep role= ../.lockfs/hosts/*"
$X 'lockfs value 9 --set v45; exec 9>&-; echo "$? after the commit through the new leader"' && shows "0 after"
goes_on $Y && shows v45
note "Restarting the daemon on host $leader."
lockfs_start $leader || fail "the daemon did not start"
new_shell ${leader^} $leader
${leader^} 'cd db; flock -s orders cat orders' && shows v45

title "Kill a host that holds a lock: the lock is released when the host's session expires"
$X 'exec 9<>orders; lockfs value 9 --set v46; lockfs token 9' && one=$output
starts $Y 'exec 9<>orders; lockfs token 9'
waits $Y
host=${X,}
note "Killing the daemon on host $host with SIGKILL."
lockfs_kill $host
killed=$EPOCHREALTIME
{ wait "${shell_pid[$X]}"; } 2>/dev/null && fail "shell $X has outlived its lock"
note "Shell $X cannot notice that its lock is lost, so lockfs has terminated it."
goes_on $Y
[ "$output" -gt "$one" ] || fail "the token did not increase"
note "Failover took $(((${EPOCHREALTIME/./} - ${killed/./}) / 1000)) ms with --session-ttl 8s."
$Y 'cat <&9; echo; getfattr --only-values -n user.lockfs.valid orders; echo; exec 9>&-' && shows v46 && shows 0
lockfs_start $host || fail "the daemon did not start"
new_shell $X $host
$X 'cd db; echo v47 > orders; flock -s orders cat orders' && shows v47

title "Shut down: on SIGTERM, each daemon waits for its locks to be released, then unmounts"
for name in A B C; do end_shell $name; done
dir=$lockfs_dir
lockfs_down || fail "a daemon did not exit cleanly"
[ ! -e "$dir" ] || fail "$dir still exists"
! grep -q " $dir" /proc/mounts || fail "a mount still exists"
printf '\nAll steps passed in %d s. All temporary files have been removed.\n' $((SECONDS - began))
