#!/usr/bin/env bash
# make test-runtimes: runs the packages' suites and the table of guarantees under each runtime that
# the manual lists. It needs root and micromamba.
#
# The tests call python3 and node, so most rounds put other programs of those names on the PATH. The
# rounds for Java set JAVA_HOME. Arguments select rounds, as in `run.sh pypy-bun`.
set -eu
cd "$(dirname "$0")/../../.."
# shellcheck source=tests/scripts/tools.bash
. tests/scripts/tools.bash

if [ "$(id -u)" != 0 ] || ! command -v micromamba >/dev/null; then
	echo "make test-runtimes needs root and micromamba" >&2
	exit 1
fi
apt_install fuse3 attr iproute2 util-linux gcc libc6-dev libc-l10n junit5
export DO_NOT_TRACK=1 DENO_NO_UPDATE_CHECK=1 DENO_DIR=$tools/deno-cache
bin=$tools/runtimes
mkdir -p "$bin"

# wrap NAME PATH [FLAG…]: makes the command NAME run a program.
wrap() {
	printf '#!/bin/sh\nexec "%s" %s "$@"\n' "$2" "${*:3}" >"$bin/$1"
	chmod +x "$bin/$1"
}

# provide NAME PACKAGE PROGRAM [FLAG…]: makes the command NAME run a program from conda-forge.
provide() {
	local directory=runtime-${2/=/-}
	conda_install "$directory" "$3" "$2"
	wrap "$1" "$tools/$directory/bin/$3" "${@:4}"
}

# provide_bun uses Bun's own build, because conda-forge's 1.3.11 crashes in any worker.terminate().
provide_bun() {
	local package prefix=$tools/runtime-bun
	package=@oven/bun-linux-$(uname -m | sed s/x86_64/x64/)
	local program=$prefix/node_modules/$package/bin/bun
	install_node
	[ -x "$program" ] ||
		npm install --prefix "$prefix" --loglevel=error --ignore-scripts --no-audit --no-fund "$package@1.3.14"
	wrap node "$program"
	wrap js-test "$program" test --timeout 120000
}

# test_java VERSION: runs Java's tests with a JDK from conda-forge, and the machine's python3 and node.
test_java() {
	conda_install "runtime-openjdk-$1" javac "openjdk=$1"
	install_node
	local -x JAVA_HOME=$tools/runtime-openjdk-$1/lib/jvm
	go test -count=1 -run . ./tests/e2e/javaunit
	go test -count=1 -timeout 0 ./tests/e2e/apps \
		-run '^Test(Java.*|Guarantees|DaemonRestart|DrainDeposesOnlyLeaders)$'
}

rounds=(newest free-threaded pypy-bun oldest-deno java-21 java-25)
[ $# -gt 0 ] || set -- "${rounds[@]}"
for round; do
	echo "== $round"
	case $round in
	java-21 | java-25)
		test_java "${round#java-}"
		continue
		;;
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
		provide_bun
		;;
	oldest-deno)
		# Deno needs the second flag only because the package is not in node_modules here.
		provide python3 python=3.9 python3
		provide node deno=2.8 deno run --allow-all --unstable-detect-cjs
		provide js-test deno=2.8 deno test --allow-all --unstable-detect-cjs --no-check
		;;
	*)
		echo "no round $round; there are: ${rounds[*]}" >&2
		exit 2
		;;
	esac
	PATH=$bin:$PATH LOCKFS_TEST_JS_RUNNER=js-test go test -count=1 -timeout 0 ./tests/e2e/apps \
		-run '^Test(PythonSuite|PythonCoordination|PythonTasks|NodeSuite|NodeCoordination|NodeUsesAHealthyMountBesideAFrozenOne|NodeGetsALateFirstLock|NodeWorkerLosesItsLocksWhenTerminated|NodeLocksThroughAReadOnlyMount|PythonFollowsDirectories|NodeFollowsDirectories|NodeMemberAndFollowerOutlastOutages|DirectoryFollowersSeeEachKindOfChange|DirectoryFollowersExplainWhatTheyCannotFollow|SlotWaitersPassADeadHost|Guarantees|DaemonRestart|DrainDeposesOnlyLeaders)$'
done
