#!/usr/bin/env bash
# picture.sh PROGRAM PNG: photographs the status page for the README; make picture runs it, as root.
# It starts three daemons and some jobs that wait for each other. All of them run in namespaces of
# their own, so they reach no network, and they end with this script.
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

# start_job NAME HOST MODE PATH [MODE PATH]: starts a process of that name which takes these locks,
# one after the other, and keeps them. It returns when the last lock is listed as held or awaited.
start_job() {
	local name=$1 host=$2
	shift 2
	ln -s "$BASH" "$name"
	"./$name" -c 'while [ $# -gt 0 ]; do exec {fd}<"$0$2@$1"; shift 2; done; kill -STOP $$' \
		"$host" "$@" &
	until "$program" ls "host1${*: -1}" | grep -w "$name" >/dev/null; do sleep 0.1; done
}

start_host 1 --http 127.0.0.1:7480
start_host 2 --join 127.0.0.1
start_host 3 --join 127.0.0.1
until [ "$("$program" hosts --data-dir data1 | grep -c -e ' leader ' -e ' voter ')" = 3 ]; do
	sleep 0.1
done

mkdir host1/db host1/jobs
touch host1/db/orders host1/jobs/nightly
sync host2 host3
start_job migrate host1 ex /db/orders
start_job backup host2 ex /jobs/nightly pr /db/orders
start_job report host3 pr /db/orders
start_job cleanup host3 ex /jobs/nightly

# The browser must not raise its priority above that of the daemons.
HOME=/run setpriv --bounding-set -sys_nice chromium --headless --no-sandbox --disable-gpu \
	--disable-dev-shm-usage --no-first-run --user-data-dir=/run/chromium --hide-scrollbars \
	--disable-lcd-text --window-size=940,470 --virtual-time-budget=500 --screenshot=picture.png \
	--dump-dom http://127.0.0.1:7480/ >page.html 2>chromium.log || { cat chromium.log >&2; exit 1; }
if ! grep -q '>Ready<' page.html || ! grep -q '>3 requests are waiting\.<' page.html; then
	echo "the page did not show a ready host with three waits; is the machine too busy?" >&2
	exit 1
fi
cp picture.png "$picture"
