#!/usr/bin/env bash
# Tests the output of `make dist`. It prints a line for each step and stops at the first failure.
#
#   run.sh          make test-packages: all steps. Needs root on Debian, podman and runc. Follows
#                   the installation page: it installs the packages in a fresh Debian below
#                   build/packages, in its own namespaces, runs the image in a container, and runs
#                   go install on this commit.
#   run.sh quick    make test-dist: only the steps for this architecture that install nothing except
#                   missing compilers and Maven.
#   LIMIT=SECONDS   timeout for the steps in the fresh Debian (default: 900)
set -u
cd "$(dirname "$0")/../../.." || exit 1
. tests/system/packages/common.bash
page=cmd/manual/install.md
containers_page=cmd/manual/containers.md
dir=$PWD/build/packages
arch=$(go env GOHOSTARCH) && commit=$(git rev-parse --short=12 HEAD) || exit 1
built=(amd64 arm64)
[ "${1:-}" != quick ] || built=("$arch")

main() {
	mkdir -p "$dir" && set_maintainer || exit 1
	step compiler install_compiler
	step java install_java_tools
	step fresh_machine check_fresh_machine
	step build build_first
	step reproducible build_elsewhere
	step contents check_contents
	step program check_programs
	step archive check_archive
	step make check_make
	step licenses check_licenses
	step libdlm check_libdlm
	step jar check_jar
	step maven check_maven
	[ "${1:-}" != quick ] || return 0
	step lintian check_lintian
	step next build_next
	step debian make_debian "$dir/root.tar" attr,dnf,fuse3,iproute2,mount,rpm
	step installed run_inside
	step container with_podman container
	step go install_with_go
}

# install_compiler installs what libdlm for arm64 needs on another architecture.
install_compiler() {
	command -v aarch64-linux-gnu-gcc || install_packages gcc-aarch64-linux-gnu libc6-dev-arm64-cross
}

install_java_tools() {
	install_packages default-jdk-headless maven junit5 libsurefire-java \
		libmaven-{resources,compiler,jar,source,javadoc,install,deploy}-plugin-java
}

# check_fresh_machine builds without a working C compiler and JDK, and then without a maintainer.
check_fresh_machine() {
	local out=$dir/partial
	mkdir -p "$dir/no-gcc" && ln -sf /bin/false "$dir/no-gcc/$(uname -m)-linux-gnu-gcc" || return 1
	mkdir -p "$dir/no-jdk/bin" && ln -sf /bin/false "$dir/no-jdk/bin/javac" || return 1
	kinds() { sed -E 's/.*  ([a-z-]+)(_.*_[a-z0-9]+|-[0-9.]*[0-9])/\1/' "$out/SHA256SUMS" | paste -sd' '; }
	PATH=$dir/no-gcc:$PATH JAVA_HOME=$dir/no-jdk OUT=$out prints "skipped lockfs-libdlm for $arch" \
		cmd/packaging/build.sh "$arch" >"$out.log" &&
		grep 'skipped the Java package' "$out.log" &&
		[ "$(kinds)" = 'lockfs.deb lockfs.image.tar lockfs.rpm lockfs.tar.gz' ] || return 1
	DEBFULLNAME='' DEBEMAIL='' GIT_CONFIG=/dev/null OUT=$out prints 'set DEBFULLNAME and DEBEMAIL' cmd/packaging/build.sh "$arch" &&
		[ "$(kinds)" = 'lockfs.jar lockfs.image.tar lockfs.tar.gz' ] && rm -r "$out"
}

build_first() { OUT=$dir/first cmd/packaging/build.sh "${built[@]}"; }

# build_elsewhere checks that builds are reproducible. It builds a copy of this checkout in another
# directory, as another user might, and compares the checksums.
build_elsewhere() {
	copy=$(mktemp -d) || return 1 # not local, for the trap
	trap 'rm -rf "$copy"' EXIT
	tar --create --exclude=./build . | tar --extract --directory="$copy" || return 1
	(umask 077 && TZ=Asia/Tokyo CFLAGS=-g GOAMD64=v3 GOARM64=v9.0 OUT=$dir/elsewhere "$copy/cmd/packaging/build.sh" "$arch") || return 1
	diff <(grep -E "_$arch\.|\.jar$" "$dir/first/SHA256SUMS") "$dir/elsewhere/SHA256SUMS" && rm -rf "$dir/elsewhere"
}

# list_package prints the permissions, owners and names of the files of a .deb.
list_package() { dpkg-deb --contents "$1" | awk '{sub(/^l.*/, "l", $1); print $1, $2, $6, $7, $8}' | sed 's/ *$//'; }

# check_machine ARCH FILE checks the architecture of a program or library.
check_machine() {
	local machine
	machine=$(readelf --file-header "$2" | sed -n 's/^ *Machine: *//p')
	case $1:$machine in
	amd64:*X86-64 | arm64:AArch64) ;;
	*) echo "$2 should be for $1, and is for $machine"; return 1 ;;
	esac
}

# check_contents compares the files that the .deb installs with the expected list, and checks the
# image's names.
check_contents() {
	local list package=("$dir"/first/lockfs_*_"$arch".deb) image=("$dir"/first/*_"$arch".image.tar)
	list=$(list_package "${package[0]}") || return 1
	echo "$list"
	diff <(grep -vE ' \./usr/share/(man|doc)/.' <<<"$list") tests/system/packages/contents || return 1
	! grep -vE '^(drwxr-xr-x|-rw-r--r--|-rwxr-xr-x|l) root/root ' <<<"$list" || return 1
	grep -q ' \./usr/share/man/man1/lockfs-run\.1\.gz$' <<<"$list" || return 1
	grep -q ' \./usr/share/doc/lockfs/examples/scripts/cron-once\.sh$' <<<"$list" || return 1
	[ "$(dpkg-deb --info "${package[0]}" conffiles | sort | xargs)" = "/etc/lockfs/lockfs.toml /etc/needrestart/conf.d/lockfs.conf" ] || return 1
	[ "$(dpkg-deb --field "${package[0]}" Maintainer)" = "$DEBFULLNAME <$DEBEMAIL>" ] || return 1
	# The page on containers must name the image file, and the Kubernetes manifest the image.
	grep -F "oci-archive:$(basename "${image[0]/$arch/amd64}")" "$containers_page" || return 1
	tar --to-stdout -xf "${image[0]}" index.json | grep -F "\"$(awk '$1 == "image:" {print $2; exit}' examples/kubernetes/lockfs.yaml)\""
}

# check_programs inspects the binary in each architecture's archive, and runs the one for this
# machine.
check_programs() {
	local a program
	for a in "${built[@]}"; do
		program=$dir/lockfs-$a
		tar --to-stdout -xzf "$dir"/first/*_"$a".tar.gz --wildcards '*/bin/lockfs' >"$program" && chmod +x "$program" || return 1
		check_machine "$a" "$program" || return 1
		check_static "$program" || return 1
	done
	"$dir/lockfs-$arch" version | grep -F "($commit"
}

check_static() {
	local headers
	headers=$(readelf --program-headers "$1") || return 1
	! grep -E 'INTERP|DYNAMIC' <<<"$headers" || { echo "$1 is dynamically linked"; return 1; }
}

# check_archive unpacks the archive as the installation page does, and runs its mount helper.
check_archive() {
	local prefix=$dir/archive
	rm -rf "$prefix"
	mkdir -p "$prefix/bin"
	ln -s bin "$prefix/sbin" # as on systems that have merged the two
	tar -xzf "$dir"/first/*_"$arch".tar.gz --directory="$prefix" --strip-components=1 --keep-directory-symlink
	[ -L "$prefix/sbin" ] || { echo "the archive has replaced the link sbin"; return 1; }
	[ "$prefix/sbin/mount.lockfs" -ef "$prefix/bin/lockfs" ] || { echo "the archive lacks sbin/mount.lockfs"; return 1; }
	prints 'mount -t lockfs' "$prefix/sbin/mount.lockfs" --help
	rm -rf "$prefix"
}

# check_make checks that make builds a static binary even where cgo is on, as it is by default on a
# machine with a C compiler.
check_make() { CGO_ENABLED=1 MAKEFLAGS='' make build && check_static build/lockfs; }

# check_licenses checks that the archive has the license and NOTICE files of Go and of each module in
# its binary, and that the .deb and the image have the same files.
check_licenses() {
	local doc=share/doc/lockfs root=$dir/licenses kind layer module version source
	local licenses=$root/archive/$doc/third-party-licenses.txt image=("$dir"/first/*_"$arch".image.tar)
	rm -rf "$root"
	mkdir -p "$root"/{archive,deb,image}
	tar -xzf "$dir"/first/*_"$arch".tar.gz --directory="$root/archive" --strip-components=1
	dpkg-deb --extract "$dir"/first/lockfs_*_"$arch".deb "$root/deb"
	layer=$(tar --to-stdout -xf "${image[0]}" manifest.json | grep -oP '"Layers":\["\K[^"]+')
	tar --to-stdout -xf "${image[0]}" "$layer" | tar -xz --directory="$root/image"
	for kind in deb image; do
		cmp "$licenses" "$root/$kind/usr/$doc/third-party-licenses.txt"
		contains_files "$(<"$root/$kind/usr/$doc/copyright")" LICENSE
	done
	contains_files "$(<"$root/archive/$doc/copyright")" LICENSE

	version=$(cat cmd/packaging/go-toolchain)
	contains_files "$(section_of "$licenses" "Go ${version#go}")" "$(GOTOOLCHAIN=$version go env GOROOT)/LICENSE"
	go version -m "$root/archive/bin/lockfs" | awk '$1 == "dep" {print $2, $3}' | grep . >"$root/modules"
	shopt -s nullglob
	while read -r module version; do
		grep -x "Source: https://.*/$module@$version" "$licenses"
		source=$(go list -m -f '{{.Dir}}' "$module")
		contains_files "$(section_of "$licenses" "$module $version")" "$source"/{LICENSE,COPYING,NOTICE}*
	done <"$root/modules"
	rm -rf "$root"
}

# section_of FILE TITLE prints a section of third-party-licenses.txt.
section_of() {
	awk -v title="$2" '/^Source: https:/ {is_inside = (previous == title)} is_inside {print} {previous = $0}' "$1"
}

# contains_files TEXT FILE… succeeds if there is a file, and TEXT contains the whole of each.
contains_files() {
	local file
	[ $# -gt 1 ] || { echo "there is no license file to compare"; return 1; }
	for file in "${@:2}"; do
		[[ $1 == *"$(<"$file")"* ]] || { echo "the text of $file is missing"; return 1; }
	done
}

# check_libdlm inspects each architecture's libdlm package, and builds the program `counter` against
# the native one. The arm64 library must compile even where it is not packaged.
check_libdlm() {
	local a package usr=$dir/libdlm-$arch/usr
	rm -rf "$dir"/libdlm-*
	for a in "${built[@]}"; do
		package=("$dir"/first/lockfs-libdlm_*_"$a".deb)
		diff <(list_package "${package[0]}") tests/system/packages/libdlm-contents || return 1
		dpkg-deb --field "${package[0]}" Depends | grep -Ex 'libc6 \(>= 2\.[0-9]+\)' || return 1
		dpkg-deb --extract "${package[0]}" "$dir/libdlm-$a" && check_machine "$a" "$dir/libdlm-$a/usr/lib/lockfs/libdlm.so.3" || return 1
	done
	[ -d "$dir/libdlm-arm64" ] || make libdlm CC=aarch64-linux-gnu-gcc LIBDLM="$dir/libdlm-arm64" || return 1
	cc -pthread -I"$usr/include/lockfs" -o "$dir/counter" tests/e2e/libdlm/testdata/counter.c -L"$usr/lib/lockfs" -ldlm
}

# check_jar runs a program with the jar as a module.
check_jar() {
	local jar=("$dir"/first/lockfs-*.jar)
	cat >"$dir/Use.java" <<-'END'
		public class Use {
			public static void main(String[] args) {
				io.github.lockfs.Locks.in(java.nio.file.Path.of(args[0])).tryLock("key");
			}
		}
	END
	prints 'NotMountedException' java --module-path "${jar[0]}" --add-modules io.github.lockfs "$dir/Use.java" "$dir/keys" &&
		[ ! -e "$dir/keys" ] && jar --list --file "${jar[0]}" | grep -x META-INF/LICENSE
}

# check_maven builds and tests a copy of the Java package with Debian's plugins, installs it, and
# publishes it to a repository in a directory.
check_maven() {
	local work=$dir/maven repository suffix
	local surefire=(/usr/share/maven-repo/org/apache/maven/surefire/surefire-junit-platform/[0-9]*)
	rm -rf "$work" && mkdir "$work" && cp -rL /usr/share/maven-repo "$work/local" || return 1
	cp -r --parents fs/java fs/client/testdata/keys.json "$work" && rm -rf "$work/fs/java/target" || return 1
	# Maven refuses to deploy offline, so it gets a mirror that is a directory instead.
	cat >"$work/settings.xml" <<-END
		<settings><mirrors><mirror><id>debian</id><mirrorOf>*</mirrorOf><url>file://$work/local</url></mirror></mirrors></settings>
	END
	mvn --batch-mode --settings "$work/settings.xml" --file "$work/fs/java/pom.xml" -Dmaven.repo.local="$work/local" \
		-Dsurefire.version="${surefire[0]##*/}" -DaltDeploymentRepository="test::file://$work/published" deploy || return 1
	grep -q 'Tests run: [1-9]' "$work"/fs/java/target/surefire-reports/*.KeysTest.txt || return 1
	for repository in local published; do
		for suffix in .pom .jar -sources.jar -javadoc.jar; do
			ls "$work/$repository"/io/github/lockfs/lockfs/*/lockfs-*[0-9]"$suffix" || return 1
		done
	done
	rm -rf "$work"
}

check_lintian() { install_packages lintian && lintian --fail-on error "$dir"/first/*.deb; }

# build_next packages the same version once more, for an upgrade.
build_next() { OUT=$dir/next RELEASE=2 cmd/packaging/build.sh "$arch"; }

# run_inside runs the script `inside` in the fresh Debian. Its processes and mounts go away when it
# exits.
run_inside() {
	local root=$dir/root
	rm -rf "$root" && mkdir "$root" && tar --extract --directory="$root" --exclude='./dev/*' <"$dir/root.tar" || return 1
	install -m 755 tests/system/packages/inside "$root/inside" && cp -r "$dir/first" "$dir/next" "$dir/counter" "$root" || return 1
	on_page "$page" apt >"$root/apt-install" && on_page "$page" dnf >"$root/dnf-install" || return 1
	timeout -k 10 "${LIMIT:-900}" unshare --mount --net --pid --fork --kill-child --propagation private \
		sh -c 'mount --bind "$0" "$0" && exec chroot "$0" /inside' "$root" || return 1
	rm -rf "$root"
}

# podman wraps podman(1) to keep all its storage in $work. The options for run are needed on
# machines that restrict what a container may configure.
podman() {
	local options=()
	[ "$1" != run ] || options=(--runtime runc --ulimit nofile=1024:1024 --ulimit nproc=1024:1024)
	command podman --root "$work/storage" --runroot "$work/runroot" --tmpdir "$work/tmp" --cgroup-manager cgroupfs --events-backend file \
		"$1" "${options[@]}" "${@:2}"
}

# with_podman runs a script that starts containers. The script gets its own network namespace, and
# shares its mounts only with the containers. Its PID namespace ends the cleanup process that podman
# starts in the background, which could otherwise write to $work while that is being removed.
with_podman() {
	work=$(mktemp -d) packages=$dir || return 1 # not local, for the trap
	trap 'rm -rf "$work"' EXIT
	export work packages
	export -f podman
	mkdir "$work/tmp" && on_page "$containers_page" mkdir >"$work/command" || return 1
	timeout -k 10 300 unshare --mount --net --pid --fork --mount-proc --kill-child --propagation private \
		bash -c 'mount --make-rshared / && ip link set lo up && exec "$0"' "tests/system/packages/$1"
}

# install_with_go installs this commit from a module proxy in a local directory, the same way `go
# install` would fetch it from the network.
install_with_go() {
	local command proxy nested
	module=github.com/lockfs/lockfs cache=$(go env GOMODCACHE) work=$(mktemp -d) || return 1 # not local, for the trap
	trap 'chmod -R u+w "$cache/$module"*; rm -rf "$work" "$cache"/{,cache/download/}"$module"*' EXIT
	version=v0.0.0-$(TZ=UTC git log -1 --date=format-local:%Y%m%d%H%M%S --format=%cd "$commit")-$commit
	proxy=$work/proxy/$module/@v
	mapfile -t nested < <(git ls-files '*/go.mod' | sed 's,/go.mod,,; s,^,:!,')
	mkdir -p "$proxy" && cp go.mod "$proxy/$version.mod" && touch "$proxy/list" &&
		git archive --format=zip --prefix="$module@$version/" --output="$proxy/$version.zip" "$commit" . "${nested[@]}" &&
		git log -1 --format="{\"Version\": \"$version\", \"Time\": \"%cI\"}" "$commit" >"$proxy/$version.info" &&
		cp "$proxy/$version.info" "$proxy/../@latest" && command=$(on_page "$page" 'CGO_ENABLED=0 go') || return 1
	(cd "$work" && GOBIN=$work GONOSUMDB=$module GOPROXY="file://$work/proxy,$(go env GOPROXY)" sh -c "$command") || return 1
	check_static "$work/lockfs" && "$work/lockfs" version | grep -F "($commit, "
}

main "$@"
