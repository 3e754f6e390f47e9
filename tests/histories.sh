#!/usr/bin/env bash
# make histories: lets the fuzzer guide random logs through lockd/state, at each format level. Then
# it lists the statements that none of these logs has reached.
#
#   tests/histories.sh NEWEST OLDER    the time for the newest level, and for each older one; 0: none
set -eu
cd "$(dirname "$0")/../lockd/state"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
targets=$(go test -list '^FuzzHistories' | grep ^Fuzz | sort -r)
time=$1
for target in $targets; do
	[ "$time" = 0 ] || go test -run '^$' -fuzz "^$target\$" -fuzztime "$time" -fuzzminimizetime 0
	time=$2
done

# The fuzzer keeps its logs in Go's cache. Plain tests read them from testdata.
go test -c -coverpkg=.,./internal/... -o "$work/test"
mkdir "$work/testdata"
ln -s "$(go env GOCACHE)/fuzz/$(go list)" "$work/testdata/fuzz"
(cd "$work" && ./test -test.run '^FuzzHistories' -test.coverprofile cover)
awk -F'[:., ]' 'NR > 1 && $NF == 0 {sub(/.*\//, "", $2); print $2 ".go", $4}' "$work/cover" | sort -k1,1 -k2,2n |
	awk '$1 != file {printf "%s%s:", file ? "\n" : "", $1; file = $1} {printf " %s", $2} END {print ""}'
