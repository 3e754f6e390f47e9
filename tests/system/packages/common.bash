# Shared functions for the tests that install lockfs, such as tests/system/packages,
# tests/system/systemd and tests/system/kubernetes. The sourcing script must run in the root of the
# checkout, and set dir to the directory for logs.
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 PATH=$PATH:/usr/sbin:/sbin:/usr/local/go/bin

# step NAME COMMAND… runs a step in a subshell that exits at the first failing command. If the step
# fails, it prints the step's output and exits the script.
step() {
	local began=$SECONDS status
	(set -e; "${@:2}") >"$dir/$1.log" 2>&1
	status=$? # within an if, the shell would ignore set -e
	if [ $status = 0 ]; then
		printf 'ok    %-14s %4d s\n' "$1" $((SECONDS - began))
		return
	fi
	printf 'FAIL  %-14s %4d s\n' "$1" $((SECONDS - began))
	tail -n 60 "$dir/$1.log"
	exit 1
}

# fails COMMAND… succeeds if COMMAND fails.
fails() { ! "$@"; }

# exits CODE COMMAND… succeeds if the command has this exit code.
exits() {
	local code=0
	"${@:2}" || code=$?
	[ $code = "$1" ]
}

# await COMMAND… repeats a command until it succeeds. It fails after five minutes.
await() {
	local - end=$((SECONDS + 300)) output
	set +x
	until output=$("$@" 2>&1); do
		[ $SECONDS -lt $end ] || { echo "this does not succeed: $*"$'\n'"$output"; return 1; }
		sleep 0.2
	done
}

# prints TEXT COMMAND… succeeds if COMMAND prints TEXT, whatever its exit code.
prints() {
	local - output
	set +x
	output=$("${@:2}" 2>&1) || true
	echo "$output"
	[[ $output == *"$1"* ]]
}

# install_packages NAME… installs the Debian packages that this machine lacks.
install_packages() {
	[ "$(dpkg-query --show --showformat '${db:Status-Status}\n' "$@" 2>&1 | sort -u)" != installed ] || return 0
	apt-get update -q && apt-get install -q -y --no-install-recommends "$@"
}

# set_maintainer uses the last commit's author as the maintainer of the packages that a test builds,
# so that the test needs no git configuration.
set_maintainer() {
	DEBFULLNAME=$(git log -1 --format=%an) && DEBEMAIL=$(git log -1 --format=%ae) && export DEBFULLNAME DEBEMAIL
}

last_release_commit() { grep -oE '[0-9a-f]{40}' tests/support/released/released.go | tail -n 1; }

# build_versions puts the output of make dist in $dir/present for this checkout, and in $dir/earlier
# for the last release.
build_versions() {
	local commit
	commit=$(last_release_commit)
	set_maintainer
	OUT=$dir/present cmd/packaging/build.sh "$arch"
	[ ! -e "$dir/earlier/$commit" ] || return 0
	rm -rf "$dir/source" "$dir/earlier"
	git clone --quiet --shared --no-checkout . "$dir/source"
	git -C "$dir/source" checkout --quiet "$commit"
	OUT=$dir/earlier "$dir/source/cmd/packaging/build.sh" "$arch"
	touch "$dir/earlier/$commit"
	rm -rf "$dir/source"
}

# make_debian ARCHIVE PACKAGES makes a fresh Debian with these packages, unless the archive exists.
make_debian() {
	local from keyring=/usr/share/keyrings/debian-archive-keyring.gpg
	[ ! -e "$1" ] || return 0
	install_packages mmdebstrap || return 1
	from=$(debian_server) || { apt-get update -q && from=$(debian_server); } || return 1
	mmdebstrap --format=tar --variant=minbase --include="$2" --dpkgopt=force-unsafe-io \
		bookworm "$1.new" "deb [signed-by=$keyring] $from bookworm main" && mv "$1.new" "$1"
}

# debian_server prints the URL of this machine's Debian mirror.
debian_server() {
	apt-get indextargets --format '$(ORIGIN) $(REPO_URI)' 'Created-By: Packages' |
		awk '$1 == "Debian" && !/security/ {print $2; exit}' | grep .
}

# on_page PAGE START prints the first command in PAGE that starts with START, adapted to this
# machine's architecture.
on_page() {
	sed -e ':a; /\\$/{N; s/\\\n//; ba}' "$1" | sed -n "s/_amd64/_$arch/; /^\(sudo \)\?$2\( \|$\)/{s/sudo //g;p;q}" | grep .
}

# enter_cgroup NAME moves this shell into a new cgroup in each hierarchy that systemd uses, so that
# the processes it starts do not affect this machine's other cgroups.
enter_cgroup() {
	local top
	for top in $(cgroup_tops); do mkdir "$top/$1" && echo 0 >"$top/$1/cgroup.procs" || return 1; done
}

# remove_cgroup NAME removes the cgroup NAME and its descendants, once their processes have exited.
remove_cgroup() {
	local top
	for top in $(cgroup_tops); do [ ! -d "$top/$1" ] || await find "$top/$1" -depth -type d -delete; done
}

cgroup_tops() { awk '$3 == "cgroup2" || $3 == "cgroup" && $4 ~ /name=systemd/ {print $2}' /proc/mounts; }
