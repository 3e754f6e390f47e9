# Functions for the tests that install lockfs: tests/packages, tests/systemd and tests/kubernetes.
# The script that reads this file runs in the root of the checkout, and sets dir for the logs.
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 PATH=$PATH:/usr/sbin:/sbin:/usr/local/go/bin

# step NAME COMMAND… runs a step in a subshell, which ends at the first command that fails. The
# output of a step that fails is shown, and the script ends.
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

# fails COMMAND… succeeds if the command does not.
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

# prints TEXT COMMAND… succeeds if a command prints a text, whatever its exit code.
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

# set_maintainer makes the author of the last commit the maintainer of the packages that a test
# builds, so that the test needs no settings of git.
set_maintainer() {
	DEBFULLNAME=$(git log -1 --format=%an) && DEBEMAIL=$(git log -1 --format=%ae) && export DEBFULLNAME DEBEMAIL
}

# build_versions writes what make dist writes to $dir/present, and that of an earlier commit to
# $dir/earlier. That version has no watchdog, and its idle container cannot take the mounts back.
build_versions() {
	set_maintainer
	OUT=$dir/present cmd/packaging/build.sh "$arch"
	[ ! -e "$dir/earlier/SHA256SUMS" ] || return 0
	rm -rf "$dir/source"
	git clone --quiet --shared --no-checkout . "$dir/source"
	git -C "$dir/source" checkout --quiet 3591802
	OUT=$dir/earlier "$dir/source/cmd/packaging/build.sh" "$arch"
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

# debian_server prints the address of the package server that this machine uses for Debian itself.
debian_server() {
	apt-get indextargets --format '$(ORIGIN) $(REPO_URI)' 'Created-By: Packages' |
		awk '$1 == "Debian" && !/security/ {print $2; exit}' | grep .
}

# on_page PAGE START prints the first command of a page that starts so, for this architecture.
on_page() {
	sed -e ':a; /\\$/{N; s/\\\n//; ba}' "$1" | sed -n "s/_amd64/_$arch/; /^\(sudo \)\?$2\( \|$\)/{s/sudo //g;p;q}" | grep .
}

# enter_cgroup NAME moves this shell into a new control group, in the hierarchies that systemd uses.
# What it starts then leaves the other groups of this machine alone.
enter_cgroup() {
	local top
	for top in $(cgroup_tops); do mkdir "$top/$1" && echo 0 >"$top/$1/cgroup.procs" || return 1; done
}

# remove_cgroup NAME removes that group and those in it, after their processes have ended.
remove_cgroup() {
	local top
	for top in $(cgroup_tops); do [ ! -d "$top/$1" ] || await find "$top/$1" -depth -type d -delete; done
}

cgroup_tops() { awk '$3 == "cgroup2" || $3 == "cgroup" && $4 ~ /name=systemd/ {print $2}' /proc/mounts; }
