#!/usr/bin/env bash
# make lint: runs golangci-lint on all code. Compiling the linter takes minutes, so it comes from
# conda-forge if this machine has micromamba.
set -u
cd "$(dirname "$0")/.." || exit 1
version=2.12.2
prefix=$PWD/build/tools/linter-$version
# The linter's cache keeps findings with their full paths, and applies the exclusions afterwards by
# reading those files. With a shared cache, a checkout that is gone makes this one fail.
export GOLANGCI_LINT_CACHE=$PWD/build/tools/linter-cache

if [ ! -x "$prefix/bin/golangci-lint" ] && command -v micromamba >/dev/null; then
	micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "golangci-lint=$version" ||
		echo "conda-forge did not deliver golangci-lint $version, so it is compiled" >&2
fi
if [ -x "$prefix/bin/golangci-lint" ]; then
	exec "$prefix/bin/golangci-lint" run ./...
fi
exec go run "github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v$version" run ./...
