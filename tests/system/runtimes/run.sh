#!/usr/bin/env bash
# make test-runtimes: runs the packages' suites and the table of guarantees under each runtime that
# the manual lists. It needs root and micromamba.
#
# The tests call python3 and node, so each round puts other programs of those names on the PATH.
# Arguments select rounds, as in `run.sh pypy-bun`.
set -eu
cd "$(dirname "$0")/../../.."
# shellcheck source=tests/scripts/tools.bash
. tests/scripts/tools.bash

if [ "$(id -u)" != 0 ] || ! command -v micromamba >/dev/null; then
	echo "make test-runtimes needs root and micromamba" >&2
	exit 1
fi
apt_install fuse3 attr iproute2 util-linux
export DO_NOT_TRACK=1 DENO_NO_UPDATE_CHECK=1 DENO_DIR=$tools/deno-cache
bin=$tools/runtimes
mkdir -p "$bin"

# provide NAME PACKAGE PROGRAM [FLAG…]: makes the command NAME run a program from conda-forge.
provide() {
	local directory=runtime-${2/=/-}
	conda_install "$directory" "$3" "$2"
	printf '#!/bin/sh\nexec "%s" %s "$@"\n' "$tools/$directory/bin/$3" "${*:4}" >"$bin/$1"
	chmod +x "$bin/$1"
}

[ $# -gt 0 ] || set -- newest free-threaded pypy-bun oldest-deno
for round; do
	case $round in
	newest)
		provide python3 python=3.14 python3
		provide node nodejs=26 node
		provide js-test nodejs=26 node
		;;
	free-threaded)
		provide python3 python-freethreading=3.14 python3
		provide node nodejs=22 node
		provide js-test nodejs=22 node
		;;
	pypy-bun)
		provide python3 pypy3.9 pypy3
		provide node bun=1.3 bun
		provide js-test bun=1.3 bun test --timeout 120000
		;;
	oldest-deno)
		# Deno needs the second flag only because the package is not in node_modules here.
		provide python3 python=3.9 python3
		provide node deno=2.8 deno run --allow-all --unstable-detect-cjs
		provide js-test deno=2.8 deno test --allow-all --unstable-detect-cjs --no-check
		;;
	*)
		echo "no round $round; there are: newest free-threaded pypy-bun oldest-deno" >&2
		exit 2
		;;
	esac
	echo "== $round"
	PATH=$bin:$PATH LOCKFS_TEST_JS_RUNNER=js-test go test -count=1 -timeout 0 ./tests/e2e/apps \
		-run '^Test(PythonSuite|PythonCoordination|PythonTasks|NodeSuite|NodeCoordination|NodeUsesAHealthyMountBesideAFrozenOne|NodeGetsALateFirstLock|PythonFollowsDirectories|NodeFollowsDirectories|DirectoryFollowersSeeEachKindOfChange|DirectoryFollowersExplainWhatTheyCannotFollow|SlotWaitersPassADeadHost|Guarantees|DaemonRestart|DrainDeposesOnlyLeaders)$'
done
