#!/usr/bin/env bash
# make proto: regenerates the .pb.go files. The generators are pinned, so an unchanged .proto file
# produces the committed code. protoc-gen-go has the version of the protobuf library in go.mod.
set -eu
cd "$(dirname "$0")/../.."
. tests/scripts/tools.bash
protoc_version=3.21.12 # Debian 12 and 13 have it
grpc_version=v1.6.2

command -v protoc >/dev/null || apt_install protobuf-compiler
if [ "$(protoc --version)" != "libprotoc $protoc_version" ]; then
	echo "make proto needs protoc $protoc_version, but found $(protoc --version); put that version first on the PATH" >&2
	exit 1
fi
GOBIN=$tools go install google.golang.org/protobuf/cmd/protoc-gen-go
GOBIN=$tools go install "google.golang.org/grpc/cmd/protoc-gen-go-grpc@$grpc_version"
PATH=$tools:$PATH go generate -run protoc ./cluster/... ./lockd/...
