# What the scripts share. Each one is the first process of its namespaces, so all ends with it.
# program is the path of lockfs, and dir a directory for the script. Machine N is called hostN, has
# the address 10.0.0.N, and the files of the package. Its daemon mounts /run/locks.
set -eEu
top=$(cd ../../.. && pwd)
. "$top/tests/system/packages/common.bash"
mkdir "$dir/bin"
ln -s "$program" "$dir/bin/lockfs"
export PATH=$dir/bin:$PWD/testdata/bin:$PATH dir
cd "$dir"
trap 'echo "${BASH_SOURCE[0]:-}:$LINENO: this has failed: $BASH_COMMAND; called from lines ${BASH_LINENO[*]}"' ERR
trap '[ $? = 0 ] || tail -n 25 "$dir"/*.log' EXIT
# This namespace has copies of the mounts of other tests, whose daemons lockfs status would find
# too.
awk '$3 == "fuse.lockfs" {print $2}' /proc/mounts | while read -r point; do umount --lazy --no-canonicalize "$point" || true; done # one may have ended
ip link add name switch type bridge
ip link set switch up

# boot N… makes these machines.
boot() {
	local n
	for n; do
		mkdir -p "host$n/etc/lockfs"
		cp /etc/{passwd,group} "host$n/etc"
		cp "$top/examples/systemd/lockfs.toml" "host$n/etc/lockfs"
		read -r _ < <(exec unshare --mount --net --uts sh -ec "hostname host$n; mount --bind host$n/etc /etc; mount -t tmpfs none /run
			mount -t tmpfs none /var/lib; ip link set lo up; echo \$\$ >host$n.pid; echo; exec sleep infinity")
		ip link add "port$n" type veth peer name eth0 netns "$(<"host$n.pid")"
		ip link set "port$n" master switch up
		ssh "host$n" "ip address add 10.0.0.$n/24 dev eth0 && ip link set eth0 up"
	done
}

# start HOST starts the service, and waits until the daemon is ready.
start() { ssh "$1" systemctl enable --now lockfs; }

# status HOST KEY prints a line of lockfs status without its key.
status() { ssh "$1" lockfs status | sed -n "s/^$2  *//p"; }

# describe HOST prints what join and invite may change on a machine.
describe() {
	ssh "$1" 'sha256sum /etc/lockfs/*; echo /var/lib/lockfs/old-*; systemctl show lockfs; lockfs status 2>&1 | sed -n "/^cluster/p"'
}

# changes_nothing HOST COMMAND… checks that a machine is the same after a command, with the same
# daemon.
changes_nothing() {
	local before
	before=$(describe "$1")
	"${@:2}" || return # set -e is off if the caller tests the result
	diff <(echo "$before") <(describe "$1")
}

# refuses CODE TEXT HOST COMMAND checks that a command fails with a message, and changes nothing.
refuses() {
	changes_nothing "$3" exits "$1" ssh "$3" "{ $4; } 2>$dir/said" || { cat said; false; }
	prints "$2" cat said
}

# hold HOST starts a process that holds a lock on the file held, until release.
hold() {
	rm -f holds releases
	mkfifo holds releases
	ssh "$1" "exec 9<>/run/locks/held; echo >$dir/holds; read _ <$dir/releases; lockfs value 9 --set released" &
	holder=$!
	read -r _ <holds
}

# release HOST checks from another host that the holder has had its lock all the time.
release() {
	exits 99 ssh "$1" flock --nonblock --conflict-exit-code 99 /run/locks/held true
	echo >releases
	wait $holder
	[ "$(ssh "$1" flock /run/locks/held cat /run/locks/held)" = released ]
}

# counts N PATTERN HOST succeeds if so many lines of lockfs hosts match.
counts() { [ "$(ssh "$3" lockfs hosts | grep -cE "$2" || true)" = "$1" ]; }

# block_of START prints the block of the pages on membership and security whose first line starts so.
block_of() { sed -n "/^$1/,/^\`\`\`/p" "$top"/cmd/manual/{membership,security}.md | sed '$d' | grep .; }
eval "$(block_of 'round() ')"
