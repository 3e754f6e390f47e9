#!/usr/bin/env bash
# make quick: the checks that are worth running after every edit. It installs nothing, and needs only
# Go and FUSE. Go reuses the results of the packages that haven't changed.
set -eu
cd "$(dirname "$0")/../.."

unformatted=$(gofmt -l cluster cmd fs lockd tests)
if [ -n "$unformatted" ]; then
	printf 'run gofmt -w on:\n%s\n' "$unformatted" >&2
	exit 1
fi
go build -o build/lockfs ./cmd/lockfs
go vet ./...
# The comparison with the last release has to build it first, so it is left to make test.
go test -short -skip '^TestReleased' ./lockd/{queue,quota,expiry,job,state/...} \
	./lockd/internal/{intrusive,table,pending} ./cluster/relay
go test -count=1 ./tests/layout # Go doesn't see which files it reads
LOCKFS_BIN=build/lockfs examples/demo.sh >build/demo.log 2>&1 || { tail -n 30 build/demo.log; exit 1; }
echo "ok  	the demo, on three hosts with real mounts"
