#!/usr/bin/env bash
# make bench-peers: compares lockfs with other lock services (see doc.go). It installs them, which
# needs root on Debian, builds everything, and writes the results to build/peers. Example arguments:
# -short, -parts loopback,packages,members,trips,network,network-packages, -only SERVICE,…,
# -workloads W1,W3, -rounds N, -for 2s, -warm-up 30s, -limit 40m, -sync-delay 5ms,
# -network-delay 40ms, -baseline NAME=/path/to/lockfs.
set -u
here=$(cd "$(dirname "$0")" && pwd)
top=$here/../../..
out=$top/build/peers
mkdir -p "$out" || exit 1
out=$(cd "$out" && pwd)

# Keep the packages from starting their services on installation. The benchmark starts its own
# servers, and stops only those.
want=(fuse3)
command -v redis-server >/dev/null || want+=(redis-server)
[ -e /usr/share/java/zookeeper.jar ] || want+=(zookeeper)
[ -e /usr/share/java/curator-recipes.jar ] || want+=(libcurator-recipes-java)
command -v javac >/dev/null || want+=(default-jdk-headless)
/usr/bin/python3 -c 'import kazoo, redis' 2>/dev/null || want+=(python3-kazoo python3-redis)
if [ ${#want[@]} -gt 1 ]; then
	[ "$(id -u)" = 0 ] && command -v apt-get >/dev/null || { echo "needs: apt install ${want[*]}" >&2; exit 1; }
	policy=/usr/sbin/policy-rc.d
	[ -e $policy ] && policy= || { printf '#!/bin/sh\nexit 101\n' >$policy && chmod 755 $policy; }
	{ apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "${want[@]}"; } >"$out/install.log" 2>&1
	status=$?
	[ -z "$policy" ] || rm -f $policy
	[ $status = 0 ] || { tail -n 20 "$out/install.log" >&2; exit 1; }
fi

if command -v node >/dev/null && [ ! -d "$out/node_modules/redlock" ]; then
	npm install --prefix "$out" --loglevel=error --ignore-scripts --no-audit --no-fund redlock@5.0.0-beta.2 ioredis@6.2.0 etcd3@1.1.2 || exit 1
fi

mapfile -t java_sources < <(find "$top/fs/java/src/main" -name '*.java' ! -name module-info.java)
javac -cp /usr/share/java/curator-recipes.jar -d "$out/java" "${java_sources[@]}" "$here/clients/Keys.java" || exit 1

# lockfs may need newer dependencies than this go.mod lists. Let Go update a copy, so that the
# checkout stays clean.
cd "$here" && cp go.mod "$out/go.mod" && cp go.sum "$out/go.sum" || exit 1
go=(-mod=mod -modfile="$out/go.mod")
go vet "${go[@]}" . && go test "${go[@]}" . && go build "${go[@]}" -o "$out/peers" . || exit 1
(cd "$top" && go build -o "$out/lockfs" ./cmd/lockfs && go build -o "$out/loopback" ./tests/benchmarks/gofuse-loopback) || exit 1

# peers stops its servers and unmounts, even after SIGINT or SIGTERM. After SIGKILL, its children
# die with it, but the mounts and data directories are left for this script to remove.
"$out/peers" -checkout "$top" -bin "$out" -dir "$out" -out "$out" "$@" &
peers=$!
trap 'kill -TERM $peers 2>/dev/null' INT TERM
clear() {
	local mount
	while read -r _ mount _; do
		case $mount in "$out"/peers.*) umount -l "$mount" 2>/dev/null ;; esac # a daemon may be doing it too
	done </proc/mounts
	rm -rf "$out"/peers.*
}
wait $peers
status=$?
while kill -0 $peers 2>/dev/null; do # a signal has interrupted the wait
	wait $peers
	status=$?
done
clear
exit $status
