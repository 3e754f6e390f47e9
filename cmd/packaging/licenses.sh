#!/usr/bin/env bash
# Prints the license and NOTICE files of Go and of every module in a lockfs binary, for make dist.
# Each has the address of its source code, as the MPL requires. The only network access is to the
# Go module proxy.
#
#   cmd/packaging/licenses.sh BINARY   BINARY must be built from this checkout, with this Go
#
# It fails if a module has no recognizable license, or one that nfpm.yaml does not declare.
set -euo pipefail
shopt -s inherit_errexit
[ $# = 1 ] || { echo "usage: $0 BINARY" >&2; exit 2; }
binary=$(realpath "$1")
cd "$(dirname "$0")/../.."
export LC_ALL=C CGO_ENABLED=0
go_licenses=github.com/google/go-licenses/v2@v2.0.1
work=$(mktemp -d)
trap 'chmod -R u+w "$work"; rm -rf "$work"' EXIT

main() {
	local declared module version files
	go version -m "$binary" >"$work/build-info"
	declared=$(sed -n 's/^license: //p' cmd/packaging/nfpm.yaml)
	run_go_licenses check --allowed_licenses="${declared// AND /,}"
	run_go_licenses save --save_path="$work/saved"

	echo "The lockfs binary contains the following software, without modifications. To get the"
	echo "source code of a module, follow its address, or run: go mod download MODULE@VERSION"
	version=$(go env GOVERSION)
	print_heading "Go ${version#go}" "https://go.dev/dl/$version.src.tar.gz"
	print_files "$(go env GOROOT)" LICENSE PATENTS

	awk '$1 == "dep" {print $2, $3}' "$work/build-info" | while read -r module version; do
		mapfile -t files < <(list_license_files "$work/saved/$module")
		[ ${#files[@]} -gt 0 ] || { echo "$0: found no license file for $module" >&2; exit 1; }
		print_heading "$module $version" "https://pkg.go.dev/$module@$version"
		print_files "$work/saved/$module" "${files[@]}"
	done
}

# run_go_licenses COMMAND FLAG… examines the packages that lockfs imports on the binary's
# architecture. The tool needs GOROOT to recognize the standard library. It warns about every
# assembly file, so its output is shown only if it fails.
run_go_licenses() {
	local arch
	arch=$(sed -n 's/^\tbuild\tGOARCH=//p' "$work/build-info")
	GOROOT=$(go env GOROOT) go run -exec "env GOARCH=$arch" "$go_licenses" "$@" ./cmd/lockfs >"$work/log" 2>&1 && return
	cat "$work/log" >&2
	echo "$0: go-licenses $1 failed; each module needs a license that cmd/packaging/nfpm.yaml declares" >&2
	return 1
}

# list_license_files DIR leaves out the source code that go-licenses saves for modules under the MPL.
list_license_files() {
	find "$1" -type f -regextype posix-extended -iregex '.*/(LICEN[CS]E|COPYING|NOTICE)[^/]*' -printf '%P\n' | sort
}

# print_heading TITLE ADDRESS
print_heading() {
	local rule='================================================================================'
	printf '\n%s\n' "$rule"
	printf '%s\n' "$1" "Source: $2" "$rule"
}

# print_files DIR FILE…
print_files() {
	local file
	for file in "${@:2}"; do
		printf '\n--- %s\n\n' "$file"
		cat "$1/$file"
	done
}

main
