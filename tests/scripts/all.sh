#!/usr/bin/env bash
# make test: installs the test dependencies, then builds, lints and runs the tests, including those
# on real mounts, the examples and the demo. It works on a fresh Debian system, as root and with Go
# installed. A skipped test counts as a failure. The last line of output gives the totals.
#
#   tests/scripts/all.sh            run all steps
#   tests/scripts/all.sh STEP…      run only these steps; their names are at the end of this file
set -u
cd "$(dirname "$0")/../.." || exit 1
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8
export PATH=$PATH:/usr/local/go/bin:/root/go/bin:$PWD/build/tools
. tests/scripts/tools.bash
# All steps use the same flags, so each dependency is compiled only twice: with and without the race
# detector. Debug information is not needed, and the linter already runs go vet.
GOFLAGS="$(go env GOFLAGS) -trimpath -gcflags=all=-dwarf=false -vet=off -p=$(nproc)"
# These packages have no hot loops that matter for the tests, and compile faster without inlining.
for tree in github.com/lockfs/lockfs/{cmd,cluster,tests} \
	github.com/{BurntSushi,hashicorp,miekg,prometheus,rogpeppe,spf13} go.etcd.io golang.org/x/{net,text} google.golang.org/grpc \
	archive crypto/{tls,x509} database encoding/{asn1,xml} go html image mime net/http text vendor/golang.org/x/{net,text}; do
	GOFLAGS+=" '-gcflags=$tree/...=-l -dwarf=false'"
done
export GOFLAGS CGO_ENABLED=0 GORACE=atexit_sleep_ms=0

mkdir -p build/tests
out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT
passed=0 failed=0 skipped=0
declare -A beside
only=" $* "

is_wanted() { [ "$only" = "  " ] || [[ $only == *" $1 "* ]]; }

# step NAME COMMAND…: runs a command that counts as one test, and prints its output if it fails.
step() {
	local name=$1 began=$SECONDS
	shift
	is_wanted "$name" || return 0
	if "$@" >"$out/$name.log" 2>&1; then
		passed=$((passed + 1))
		printf 'ok    %-14s %4d s\n' "$name" $((SECONDS - began))
	else
		failed=$((failed + 1))
		printf 'FAIL  %-14s %4d s\n' "$name" $((SECONDS - began))
		tail -n 200 "$out/$name.log"
	fi
}

# beside NAME COMMAND…: runs a step or a set of tests in the background. `joined NAME` waits for it,
# prints its output and adds its counts to the totals.
beside() {
	local name=$1
	shift
	(passed=0 failed=0 skipped=0; "$@"; echo $passed $failed $skipped >"$out/$name.counts") >"$out/$name.shown" 2>&1 &
	beside[$name]=$!
}

joined() {
	local p f s
	wait "${beside[$1]}"
	cat "$out/$1.shown"
	read -r p f s <"$out/$1.counts"
	passed=$((passed + p)) failed=$((failed + f)) skipped=$((skipped + s))
}

# compiling COMMAND…: runs a command with settings that minimize the compiler's CPU time: a single
# thread and infrequent garbage collection. Compiling takes about half of the total time.
compiling() { GOMAXPROCS=1 GOGC=400 "$@"; }

# tests NAME ARGUMENTS…: runs go test with these arguments, and counts each test and subtest
# separately. The output and duration of every test are saved in build/tests/NAME.json.
tests() {
	local name=$1 began=$SECONDS status p f s
	shift
	is_wanted "$name" || return 0
	compiling go test -json -count=1 -timeout 20m -exec 'env -u GOGC -u GOMAXPROCS CGO_ENABLED=0' "$@" >"build/tests/$name.json" 2>&1
	status=$?
	go run ./tests/scripts/tally <"build/tests/$name.json" >"$out/$name.log"
	read -r p f s < <(tail -n 1 "$out/$name.log") || p=0 f=1 s=0
	[ $status = 0 ] || [ "$f" -gt 0 ] || f=1
	passed=$((passed + p)) failed=$((failed + f)) skipped=$((skipped + s))
	if [ "$f$s" = 00 ]; then
		printf 'ok    %-14s %4d s  %d tests\n' "$name" $((SECONDS - began)) "$p"
	else
		printf 'FAIL  %-14s %4d s  %d passed, %d failed, %d skipped\n' "$name" $((SECONDS - began)) "$p" "$f" "$s"
		sed '$d' "$out/$name.log"
	fi
}

# race_tests is like tests, but with the race detector. That needs cgo, although binaries that the
# tests build do not. The detector is slow, so -short makes the tests do less than in make race.
race_tests() { CGO_ENABLED=1 tests "$1" -race -short "${@:2}"; }

packages() {
	apt_install make gcc libc6-dev git fuse3 attr sqlite3 ocfs2-tools-dev comerr-dev libdlm-dev inotify-tools util-linux iproute2 procps \
		python3 python3-pip python3-setuptools python3-wheel perl ruby dash bindfs chromium curl jq || return 1
	install_node || return 1
	[ -e /dev/fuse ] || modprobe fuse || mknod /dev/fuse c 10 229 || return 1
	grep -q ' /sys/fs/fuse/connections ' /proc/mounts || mount -t fusectl fusectl /sys/fs/fuse/connections || return 1
	[ -x build/tools/prometheus ] || unpack_prometheus || return 1
	go version
}

# unpack_prometheus extracts prometheus and promtool from the Debian package. Installing the package
# would start a server.
unpack_prometheus() {
	mkdir -p build/tools || return 1
	(cd build/tools && apt-get download -q -o APT::Sandbox::User=root prometheus && dpkg-deb --fsys-tarfile prometheus_*.deb |
		tar -x --strip-components=3 ./usr/bin/prometheus ./usr/bin/promtool && rm prometheus_*.deb)
}

clean() {
	local left
	left=$(git status --porcelain) && [ -z "$left" ] || { echo "left behind in the checkout: $left"; return 1; }
	left=$(mounts | grep -vxF "$mounted") || return 0
	echo "mounts left behind: $left"
	return 1
}

mounts() { grep ' fuse\.lockfs ' /proc/mounts | cut -d' ' -f2; }

# compile [-race] PACKAGE…: compiles packages and their tests ahead of time. Otherwise concurrent
# steps that need the same package would each compile it.
compile() { compiling go list -export -test -deps "$@" >/dev/null; }

# The pure packages (see tests/layout) have no goroutines. All other packages run under the race
# detector, except those under tests/.
pure='/lockd/(queue|state|internal/(intrusive|table|pending|steps|sim)|expiry)(/|$)'
raced=$(go list ./lockd/... ./fs/... ./cluster/... ./cmd/... | grep -vE "$pure")
simulated="^($(sed -n 's/^func \(Test\w*\).*/\1/p' cluster/sim_*_test.go | paste -sd'|')|TestDamagedMessagesCostOnlyThemselves)\$"

# Run the CPU-bound steps first: compilation, and the tests that don't use a real clock.
beside compile step compile compile ./...
step packages packages # mostly waits for the network
CGO_ENABLED=1 beside compile-race step compile-race compile -race $raced
joined compile
step build make build
export LOCKFS_TEST_PROGRAMS=$out # see tests/support/released
before=$(git status --porcelain) mounted=$(mounts)
# The linters run at idle priority, so they can safely overlap with the timing-sensitive tests.
beside lint step lint env GOGC=400 chrt --idle 0 make lint
tests pure -short ./tests/{support/released,layout,scripts/tally} $(go list ./lockd/... | grep -E "$pure")
LOCKFS_CLUSTER_SEEDS=12 tests simulated -short -run "$simulated" ./cluster ./cluster/internal/gossip
joined compile-race
beside race-lockd race_tests race-lockd ./tests/support/faketime $(grep -E '/lockfs/lockd(/|$)' <<<"$raced")
race_tests race-cmd $(grep -E '/(cmd|fs)(/|$)' <<<"$raced")
joined race-lockd

# Then run the tests that use a real clock, which mostly wait. The longest start first. Tests in
# package cluster check for leaked goroutines, so each process runs only one of them at a time.
first_half='^Test[A-L]'
beside race-cluster-1 race_tests race-cluster-1 -run "$first_half" -skip "$simulated" ./cluster
beside race-cluster-2 race_tests race-cluster-2 -skip "$first_half|$simulated" ./cluster
chmod 755 "$out" && cp build/lockfs "$out" && export LOCKFS_TEST_BINARY=$out/lockfs # other users run it too
longest=(e2e/{cli,cluster,recovery,run,chaos,fence})
others=$(go list ./tests/... | grep -vE "/tests/($(IFS='|' && echo "${longest[*]}")|support/released|layout|scripts/tally|support/faketime)\$")
beside hosts tests hosts -short -p 3 -parallel 4 "${longest[@]/#/./tests/}" $others
joined race-cluster-1
race_tests race-parts -p 1 -skip "$simulated" $(grep /lockfs/cluster/ <<<"$raced")
joined race-cluster-2
joined lint # the linters must not scan the mounts that the next steps create in the checkout
step examples env LOCKFS_BIN=build/lockfs examples/run.sh
joined hosts
step demo env LOCKFS_BIN=build/lockfs make demo
[ -n "$before" ] || step clean clean

if [ $failed -gt 0 ] || [ $skipped -gt 0 ]; then
	printf 'FAIL: %d passed, %d failed, %d skipped in %d s\n' $passed $failed $skipped $SECONDS
	printf '%d passed, %d failed\n' $passed $((failed + skipped))
	exit 1
fi
printf '%d passed, %d failed\n' $passed $failed
