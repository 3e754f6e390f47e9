# Installs the programs that the tests and linters need. Source it at the top of the checkout.
# Programs that don't come from apt go to build/tools.
tools=$PWD/build/tools
export PATH=$tools/nodejs/bin:$PATH
mkdir -p "$tools"
# Some npm packages contain Go files. A go.mod hides them from `go list ./...`.
[ -e "$tools/go.mod" ] || echo 'module tools' >"$tools/go.mod"

# cannot_run REASON: fails with the exit code that make test counts as a skip.
cannot_run() {
	echo "$1" >&2
	return 77
}

# apt_install PACKAGE…: installs any of the packages that are missing, which requires root.
apt_install() {
	local missing=() package
	for package; do
		dpkg -s "$package" 2>/dev/null | grep -q '^Status: .* installed$' || missing+=("$package")
	done
	[ ${#missing[@]} -gt 0 ] || return 0
	if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
		cannot_run "needs root and apt to install: ${missing[*]}"
		return
	fi
	apt-get update -q
	DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "${missing[@]}" ||
		cannot_run "apt could not install: ${missing[*]}"
}

# conda_install DIR PROGRAM PACKAGE…: installs conda-forge's packages in build/tools/DIR, unless
# PROGRAM is there already. It fails on a machine without micromamba.
conda_install() {
	[ -x "$tools/$1/bin/$2" ] ||
		{ command -v micromamba >/dev/null && micromamba create --quiet --yes --prefix "$tools/$1" --channel conda-forge "${@:3}"; }
}

# install_node puts node and npm on the PATH: the machine's own if that is version 20 or later, else
# conda-forge's, else Debian's. Debian 12 has version 18, on which the tests and linters also run.
install_node() {
	command -v npm >/dev/null && has_recent_node && return
	conda_install nodejs npm nodejs=20 || apt_install nodejs npm || return
	hash -r
}

# Debian's npm depends on hundreds of packages, and make test does not need it.
install_node_without_npm() {
	has_recent_node && return
	conda_install nodejs node nodejs=20 || apt_install nodejs || return
	hash -r
}

has_recent_node() {
	command -v node >/dev/null && node -e 'process.exit(parseInt(process.versions.node) >= 20 ? 0 : 1)'
}

# install_basic_programs installs what make test needs, except for Node.js, and prepares FUSE.
install_basic_programs() {
	[ "$(id -u)" != 0 ] || prepare_fuse
	apt_install fuse3 attr inotify-tools iproute2 procps python3 strace
}

# install_test_programs installs what make test-all needs.
install_test_programs() {
	install_basic_programs || return
	apt_install make gcc libc6-dev git sqlite3 ocfs2-tools-dev comerr-dev libdlm-dev \
		util-linux perl ruby dash busybox zsh ksh mksh bindfs curl jq vim rsync libglib2.0-bin \
		python3-pip python3-setuptools python3-wheel python3-gevent python3-eventlet \
		python3-fastapi python3-uvicorn || return
	apt_install default-jdk-headless junit5 libc-l10n || return
	install_node || return
	[ -d "$tools/job-queue/node_modules/p-queue" ] ||
		npm install --prefix "$tools/job-queue" --loglevel=error --ignore-scripts --no-audit --no-fund p-queue@8.1.0 || return
	unpack_prometheus || return
	apt_install systemd libpcre2-8-0 || return
	unpack_server nginx || return
	apt_install liblua5.3-0 libopentracing-c-wrapper0 || return
	unpack_server haproxy || return
	apt_install chromium
}

# In a container these commands may fail. The tests that need FUSE are then skipped, and say why.
prepare_fuse() {
	[ -e /dev/fuse ] || modprobe fuse || mknod /dev/fuse c 10 229
	mountpoint -q /sys/fs/fuse/connections || mount -t fusectl fusectl /sys/fs/fuse/connections
}

# unpack_prometheus extracts prometheus and promtool from the Debian package. Installing the package
# would start a server.
unpack_prometheus() (
	command -v prometheus && command -v promtool && return
	cd "$tools" || return
	apt-get download -q -o APT::Sandbox::User=root prometheus || cannot_run "cannot download Debian's package prometheus" || return
	dpkg-deb --fsys-tarfile prometheus_*.deb | tar -x --strip-components=3 ./usr/bin/prometheus ./usr/bin/promtool || return
	rm prometheus_*.deb
)

# unpack_server NAME does the same for a package with a program /usr/sbin/NAME.
unpack_server() (
	command -v "$1" && return
	cd "$tools" || return
	apt-get download -q -o APT::Sandbox::User=root "$1" || cannot_run "cannot download Debian's package $1" || return
	dpkg-deb --fsys-tarfile "$1"_*.deb | tar -x --strip-components=3 "./usr/sbin/$1" || return
	rm "$1"_*.deb
)

# list_sources [PATTERN…]: lists the project's files whose paths match a pattern, by default all. It
# does not use git, so that it also works in a source archive.
list_sources() {
	local pattern
	for pattern in "${@:-*}"; do
		find . -type d \( -name .git -o -name build -o -name 'demo.*' -o -name __pycache__ -o -name node_modules -o -name .venv -o -name target \) -prune \
			-o -type f -path "./$pattern" -print
	done | cut -c3- | sort
}
