#!/usr/bin/env bash
# make test: builds and lints lockfs, and runs its tests, the examples and the demo, one step after
# another. As root on Debian, it first installs the programs that they need.
#
# Whatever this machine cannot run is skipped, and listed at the end with the reason.
#
#   tests/scripts/all.sh              run all steps
#   tests/scripts/all.sh STEP…        run only these steps
#   NO_SKIPS=1 tests/scripts/all.sh   fail if anything is skipped, as CI does
set -u
cd "$(dirname "$0")/../.." || exit 1
. tests/scripts/tools.bash
. tests/scripts/results.bash

steps=(install build lint unit race e2e examples demo clean)

umask 022 # some tests compare file modes, or share files with other users
export LC_ALL=C.UTF-8
export PATH=$PATH:/usr/local/go/bin:/usr/sbin:/sbin:$tools
command -v go >/dev/null || {
	echo "make test needs Go, but there is no go on the PATH; see https://go.dev/doc/install" >&2
	exit 1
}
# Compile as make dist does, so that the tests run the binary that users get.
GOFLAGS="$(go env GOFLAGS) -trimpath"
export GOFLAGS CGO_ENABLED=0

step_install() { check install install_test_programs; }

# All later steps use one copy of the binary, in a place where every user can run it.
step_build() {
	check build make build || finish
	install -m 755 build/lockfs "$programs/lockfs" || exit 1
	export LOCKFS_TEST_BINARY=$programs/lockfs LOCKFS_BIN=$programs/lockfs
}

step_lint() {
	local language
	for language in $(tests/scripts/lint.sh --list); do
		check "lint-$language" tests/scripts/lint.sh "$language"
	done
}

# The race detector has nothing to find in packages without goroutines. It is too slow for cluster
# and gossip, of which make race runs all tests, and step_race only a sample.
without_race='/lockd/(queue|state|expiry|internal/(intrusive|table|pending|steps|sim))(/|$)|/lockfs/cluster(/internal/gossip)?$'

# Without -e, one broken package would make go list print none of them.
step_unit() {
	local packages
	mapfile -t packages < <(
		go list -e ./lockd/... ./cluster/... | grep -E "$without_race"
		go list -e ./tests/... | grep -v /tests/e2e/
	)
	LOCKFS_CLUSTER_SEEDS=12 go_test unit "${packages[@]}"
}

step_race() {
	local packages
	mapfile -t packages < <(go list -e ./lockd/... ./fs/... ./cluster/... ./cmd/... | grep -vE "$without_race")
	if ! command -v "$(go env CC)" >/dev/null; then
		record skip "the race detector" "needs a C compiler"
		go_test race "${packages[@]}"
		return
	fi
	local -x CGO_ENABLED=1 GORACE=atexit_sleep_ms=0
	go_test race -race "${packages[@]}" ./tests/support/faketime
	go_test race-cluster -race -run 'Handover|Leader.*Leaves|Snapshot|Relayed.*Replace' ./cluster
}

# A package runs four tests at a time, each with up to five daemons. That keeps two cores busy.
step_e2e() { go_test e2e -p $((($(nproc) + 1) / 2)) ./tests/e2e/...; }

step_examples() { check examples examples/run.sh; }

step_demo() { check demo examples/demo.sh; }

step_clean() { check clean nothing_is_left_behind; }

list_files_and_mounts() {
	list_sources
	grep ' fuse\.lockfs ' /proc/mounts | cut -d' ' -f2
}

nothing_is_left_behind() { diff <(echo "$files_and_mounts") <(list_files_and_mounts); }

for step; do
	[[ " ${steps[*]} " == *" $step "* ]] || {
		echo "there is no step $step; the steps are: ${steps[*]}" >&2
		exit 2
	}
done
[ $# -gt 0 ] || set -- "${steps[@]}"

programs=$(mktemp -d) || exit 1
trap 'rm -rf "$programs"' EXIT
chmod 755 "$programs"
export LOCKFS_TEST_PROGRAMS=$programs # see tests/support/released
files_and_mounts=$(list_files_and_mounts)

number=0
for step; do
	number=$((number + 1))
	printf '== %s (step %d of %d, at %d:%02d)\n' "$step" $number $# $((SECONDS / 60)) $((SECONDS % 60))
	"step_$step"
done
finish
