#!/usr/bin/env bash
# make dist: builds a release in build/dist. It writes SHA256SUMS, the Java package's jar and, for
# each architecture, an archive, a .deb, an .rpm, a container image and the two libdlm packages.
# Builds are reproducible: a commit yields the same bytes in any directory at any time, given the
# same compilers and maintainer.
#
#   cmd/packaging/build.sh [ARCH…]   as in GOARCH (default: amd64 arm64)
#   OUT=DIR                          write to DIR instead, replacing its contents
#   RELEASE=N                        the package revision for this version (default: 1)
#   DEBFULLNAME=NAME                 the maintainer of the packages (default: git's user.name)
#   DEBEMAIL=ADDRESS                 the maintainer's address (default: git's user.email)
#
# It needs git, GNU tar and Go. The packages also need a maintainer, and the libdlm packages need
# make, readelf, and gcc for their architecture. The jar needs a JDK. It builds what it can, and
# lists what it skipped.
set -eu
cd "$(dirname "$0")/../.."
export LC_ALL=C TZ=UTC CGO_ENABLED=0 GOFLAGS=-trimpath GOAMD64=v1 GOARM64=v8.0 RELEASE=${RELEASE:-1}
# An older Go may have known vulnerabilities, so ignore a setting that prefers this machine's own.
GOTOOLCHAIN=$(cat cmd/packaging/go-toolchain)
export GOTOOLCHAIN
umask 022
nfpm=github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0
out=$(realpath -m "${OUT:-build/dist}")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

main() {
	local arch skipped=() status=0
	[ $# -gt 0 ] || set -- amd64 arm64
	MAINTAINER=$(maintainer)
	export MAINTAINER
	[ -n "$MAINTAINER" ] || skipped+=("all .deb and .rpm packages, which need a maintainer: set DEBFULLNAME and DEBEMAIL, or git's user.name and user.email")
	SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
	export SOURCE_DATE_EPOCH
	build "" "$work/lockfs"
	name=$("$work/lockfs" version | cut -d' ' -f2)
	# Between releases, each commit gets its own version, so that a later commit's package counts as
	# an upgrade.
	VERSION=$name
	[[ $name != *-dev ]] || VERSION=$name.$(date -d "@$SOURCE_DATE_EPOCH" +%Y%m%d%H%M%S)
	export VERSION

	rm -rf "$out"
	mkdir -p "$out"
	for arch; do
		release "$arch"
		if ! compiler "$arch" >/dev/null; then
			skipped+=("lockfs-libdlm for $arch, which needs a C compiler; on Debian: apt install $(compiler_packages "$arch")")
		elif [ -n "$MAINTAINER" ]; then
			release_libdlm "$arch"
		fi
	done
	cmd/packaging/java.sh "$out" 2>"$work/log" || status=$?
	case $status in
	0) ;;
	77) skipped+=("the Java package, because $(cat "$work/log")") ;;
	*) cat "$work/log" >&2; return 1 ;;
	esac
	(cd "$out" && sha256sum -- * >"$work/sums" && mv "$work/sums" SHA256SUMS && cat SHA256SUMS)
	[ ${#skipped[@]} = 0 ] || printf 'skipped %s\n' "${skipped[@]}" >&2
}

# maintainer prints the name and email address of whoever builds the packages, if both are known. As
# with Debian's own tools, DEBEMAIL may have the form "NAME <ADDRESS>".
maintainer() {
	local name=${DEBFULLNAME:-} address=${DEBEMAIL:-} both='^(.*[^ ]) *<(.+)>$'
	if [[ $address =~ $both ]]; then
		name=${name:-${BASH_REMATCH[1]}} address=${BASH_REMATCH[2]}
	fi
	name=${name:-$(git config --default '' user.name)}
	address=${address:-$(git config --default '' user.email)}
	[ -z "$name" ] || [ -z "$address" ] || echo "$name <$address>"
}

# build ARCH FILE compiles the binary for ARCH, or for this machine if ARCH is empty.
build() { GOARCH=$1 go build -buildvcs=true -ldflags="-s -w" -o "$2" ./cmd/lockfs; }

# machine converts a GOARCH name to the name that gcc and uname use.
machine() { sed 's/amd64/x86_64/; s/arm64/aarch64/' <<<"$1"; }

is_native() { [ "$(uname -m)" = "$(machine "$1")" ]; }

# compiler prints the C compiler for an architecture. It fails if the compiler or its C library is
# missing.
compiler() {
	local cc
	cc=$(command -v "$(machine "$1")-linux-gnu-gcc" || { is_native "$1" && command -v gcc; }) &&
		"$cc" -E - <<<'#include <pthread.h>' >/dev/null 2>&1 && echo "$cc"
}

# compiler_packages prints the Debian packages that provide the C compiler for an architecture.
compiler_packages() {
	if is_native "$1"; then echo gcc libc6-dev; else echo "gcc-$(machine "$1" | tr _ -)-linux-gnu libc6-dev-$1-cross"; fi
}

# release builds the archive, the packages and the container image for one architecture.
release() {
	local arch=$1 base=lockfs_${name}_$1 doc=$work/$1/usr/share/doc/lockfs
	export ARCH=$arch
	stage "$arch" "$work/$arch"
	tar --create --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" --exclude=./lib \
		--transform="s,^\.,lockfs-$name,S" --directory="$work/$arch/usr" . | gzip -n >"$out/$base.tar.gz"
	if [ -n "$MAINTAINER" ]; then
		package "$arch" "$out/$base.deb"
		package "$arch" "$out/$base.rpm"
	fi
	go run ./cmd/packaging/image --arch "$arch" --name "lockfs:$name" --time "$SOURCE_DATE_EPOCH" --out "$out/$base.image.tar" \
		--license "$doc/copyright" --license "$doc/third-party-licenses.txt" "$work/$arch/usr/bin/lockfs"
}

# release_libdlm builds the libdlm packages for one architecture. The library is installed outside
# the loader's search path, because a program that shares locks with users of the kernel's DLM must
# not switch to lockfs just because a package was installed.
release_libdlm() {
	local base=lockfs-libdlm_${name}_$1
	local usr=$work/$base/usr
	MAKEFLAGS='' make --silent libdlm LIBDLM="$usr/lib/lockfs" CC="$(compiler "$1")" CPPFLAGS=-D_FORTIFY_SOURCE=2 CFLAGS=-fstack-protector-strong \
		LDFLAGS='-s -Wl,-z,relro,-z,now'
	chmod 644 "$usr"/lib/lockfs/*.3
	install -D -m 644 -t "$usr/include/lockfs" fs/libdlm/libdlm.h
	install -D -m 644 -t "$usr/share/doc/lockfs-libdlm" fs/libdlm/README.md
	install -m 644 LICENSE "$usr/share/doc/lockfs-libdlm/copyright"
	install -m 644 cmd/packaging/libdlm.yaml "$work/$base/nfpm.yaml"
	changelog lockfs-libdlm "$work/$base"
	GLIBC=$(readelf --version-info "$usr/lib/lockfs/libdlm.so.3" | sed -n 's/.*Name: GLIBC_\([0-9.]*\) .*/\1/p' | sort -V | tail -n 1 | grep .)
	export GLIBC ARCH=$1
	package "$base" "$out/$base.deb"
	package "$base" "$out/$base.rpm"
}

# changelog PACKAGE DIR writes the changelog that every Debian package requires.
changelog() {
	printf '%s (%s-%s) unstable; urgency=medium\n\n  * Built from commit %s.\n\n -- %s  %s\n' "$1" "${VERSION/-/\~}" "$RELEASE" \
		"$(git rev-parse --short=12 HEAD)" "$MAINTAINER" "$(date -R -d "@$SOURCE_DATE_EPOCH")" | gzip -9n >"$2/changelog.gz"
}

# package DIR FILE builds a package from $work/DIR. FILE's extension selects the format.
package() {
	find "$work/$1" -exec touch --no-dereference --date="@$SOURCE_DATE_EPOCH" {} +
	(cd "$work/$1" && go run "$nfpm" package --config nfpm.yaml --packager "${2##*.}" --target "$2") >"$work/log" || { cat "$work/log" >&2; return 1; }
}

# stage ARCH DIR lays out, in DIR, the files that the packages install and nfpm's own inputs.
stage() {
	local usr=$2/usr page
	mkdir -p "$usr"/{bin,sbin,include,lib/systemd/system,lib/systemd/system-generators,share/doc/lockfs,share/man/man1,share/man/man8} \
		"$usr"/share/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
	build "$1" "$usr/bin/lockfs"
	ln -s ../bin/lockfs "$usr/sbin/mount.lockfs"
	install -m 644 fs/ioc/lockfs.h "$usr/include"
	sed 's,/usr/local/bin/,/usr/bin/,' examples/systemd/lockfs.service >"$usr/lib/systemd/system/lockfs.service"
	install -m 644 examples/systemd/{locks.mount,wait-for-lockfs.service} "$usr/lib/systemd/system"
	install -D -m 644 examples/systemd/lockfs.preset "$usr/lib/systemd/system-preset/90-lockfs.preset"
	install -m 755 examples/systemd/lockfs-path-generator "$usr/lib/systemd/system-generators"

	"$work/lockfs" man "$2/man"
	for page in "$2"/man/*; do gzip -9n <"$page" >"$usr/share/man/man${page##*.}/${page##*/}.gz"; done
	"$work/lockfs" completion bash >"$usr/share/bash-completion/completions/lockfs"
	"$work/lockfs" completion zsh >"$usr/share/zsh/site-functions/_lockfs"
	"$work/lockfs" completion fish >"$usr/share/fish/vendor_completions.d/lockfs.fish"

	# Keep the manual's directory structure, so that its relative links still work.
	git ls-files -z '*.md' cmd/manual/images examples | tar --create --null --files-from=- | tar --extract --no-same-owner --no-same-permissions --directory="$usr/share/doc/lockfs"
	# The other licenses need their own file, because Debian forbids the full text of a common license
	# in the copyright file.
	cmd/packaging/licenses.sh "$usr/bin/lockfs" >"$usr/share/doc/lockfs/third-party-licenses.txt"
	printf '\n%s\n' 'For the other software in the lockfs binary, see third-party-licenses.txt in this directory.' |
		cat LICENSE - >"$usr/share/doc/lockfs/copyright"

	install -m 644 examples/systemd/lockfs.toml cmd/packaging/{nfpm.yaml,lintian-overrides,needrestart.conf} "$2"
	changelog lockfs "$2"
	cp -r cmd/packaging/scripts "$2"
}

main "$@"
