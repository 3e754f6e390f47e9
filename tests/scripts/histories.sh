#!/usr/bin/env bash
# make histories: fuzzes lockd/state with random logs at each format level, and then lists the
# statements that none of the logs reached.
#
#   tests/scripts/histories.sh NEWEST OLDER    fuzz time for the newest and for each older level;
#                                              0 skips
set -eu
cd "$(dirname "$0")/../../lockd/state"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
targets=$(go test -list '^FuzzHistories' | grep ^Fuzz | sort -r)
time=$1
for target in $targets; do
	[ "$time" = 0 ] || go test -run '^$' -fuzz "^$target\$" -fuzztime "$time" -fuzzminimizetime 0
	time=$2
done

# The fuzzer keeps its corpus in Go's cache, but an ordinary test run reads it from testdata.
go test -c -coverpkg=.,./internal/... -o "$work/test"
mkdir "$work/testdata"
ln -s "$(go env GOCACHE)/fuzz/$(go list)" "$work/testdata/fuzz"
(cd "$work" && ./test -test.run '^FuzzHistories' -test.coverprofile cover)
awk -F'[:., ]' 'NR > 1 && $NF == 0 {sub(/.*\//, "", $2); print $2 ".go", $4}' "$work/cover" | sort -k1,1 -k2,2n |
	awk '$1 != file {printf "%s%s:", file ? "\n" : "", $1; file = $1} {printf " %s", $2} END {print ""}'
