#!/usr/bin/env bash
# picture.sh PROGRAM PNG: takes a screenshot of the status page for the README. make picture runs
# it, as root. It starts three daemons, some scheduled jobs, and processes that wait for each other.
# They all run in their own namespaces, so they have no network access and exit with this script.
set -euo pipefail
if [ $$ != 1 ]; then
	command -v chromium >/dev/null || { echo "needs: apt install chromium" >&2; exit 1; }
	exec timeout 180 unshare --mount --net --pid --fork --mount-proc --kill-child "$0" "$@"
fi
program=$(realpath "$1") picture=$(realpath -m "$2")
ip link set lo up
mount -t tmpfs tmpfs /run
cd /run

# start_host N FLAG…: starts the daemon of hostN with the mount ./hostN, and waits until it is
# ready. The session is long, so that a busy machine does not lose it while the browser starts.
start_host() {
	local line
	mkdir "host$1"
	read -r line < <("$program" mount --name "host$1" --bind "127.0.0.$1:7420" --data-dir "data$1" \
		--session-ttl 10m --log-level error "${@:2}" "host$1")
	[ "$line" = ready ]
}

# start_run NAME HOST PATH [OPTION…]: starts a command called NAME under a lock on PATH, and returns
# once the lock is listed as held or requested.
start_run() {
	ln -s "$(command -v sleep)" "$1"
	"$program" run --quiet "${@:4}" "$2$3" "./$1" 1000 &
	until "$program" ls --json "host1$3" | grep -w "$1" >/dev/null; do sleep 0.1; done
}

# run_job NAME PERIOD CODES: runs a job once for each digit of CODES, which is its exit code. The
# hosts take turns, and emptying the file stands in for the start of the next period.
run_job() {
	local i
	for ((i = 0; i < ${#3}; i++)); do
		local file=host$((i % 3 + 1))/jobs/$1 code=0
		true >"$file"
		"$program" run --once-per "$2" "$file" sh -c "exit ${3:i:1}" || code=$?
		[ "$code" = "${3:i:1}" ]
	done
}

start_host 1 --http 127.0.0.1:7480
start_host 2 --join 127.0.0.1
start_host 3 --join 127.0.0.1
until [ "$("$program" hosts --data-dir data1 | grep -c -e ' leader ' -e ' voter ')" = 3 ]; do
	sleep 0.1
done

mkdir host1/db host1/jobs
touch host1/db/orders
sync host2 host3
run_job backup 1d 000000000000000000000000000003
run_job invoices 1w 00000000000
run_job sync-users 1h 000000000110000000000100000000
start_run migrate host1 /db/orders
start_run export host2 /db/orders --shared
start_run report host3 /db/orders --shared

# The browser must not raise its priority above that of the daemons.
HOME=/run setpriv --bounding-set -sys_nice chromium --headless --no-sandbox --disable-gpu \
	--disable-dev-shm-usage --no-first-run --user-data-dir=/run/chromium --hide-scrollbars \
	--disable-lcd-text --window-size=1100,880 --virtual-time-budget=500 --screenshot=picture.png \
	--dump-dom http://127.0.0.1:7480/ >page.html 2>chromium.log || { cat chromium.log >&2; exit 1; }
if ! grep -q '>1 problem<' page.html || ! grep -q '>2 requests are waiting\.<' page.html; then
	echo "the page did not show one problem and two waits; is the machine too busy?" >&2
	exit 1
fi
cp picture.png "$picture"
