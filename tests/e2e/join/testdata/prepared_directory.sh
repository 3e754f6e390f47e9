# A script may prepare the data directory after join --no-start, and the directory keeps its mark.
boot 1 2 3 4
start host1
ssh host1 lockfs invite >invitation
config=/etc/lockfs/own.toml
join="touch $config; lockfs join --witness --no-start --config $config invitation"
data=/var/lib/lockfs

# joins HOST COMMAND starts a daemon with its settings, and waits until it is a member.
joins() {
	ssh "$1" "$2 mount --data-dir $data --config $config" >"$1-own.log" 2>&1 &
	await grep -qsx ready "$1-own.log"
	await counts 1 "$1" host1
}

echo "- install -d gives it to the daemon's user"
ssh host2 "$join; chown -R 65534 /etc/lockfs; install -d -o 65534 -m 700 $data; install $program /run/lockfs-program"
as_user='setpriv --reuid 65534 --regid 65534 --clear-groups /run/lockfs-program'
refuses 64 'would create a second cluster' host2 "cd /; timeout 60 $as_user mount --data-dir $data --mkdir /run/locks"
joins host2 "cd /; $as_user"

echo "- ln -s moves it to another disk"
ssh host3 "$join; mkdir -m 700 /run/disk; ln -s /run/disk $data"
refuses 64 "pass --config $config" host3 'timeout 60 lockfs mount --mkdir /run/locks'
joins host3 lockfs
ssh host3 "test -L $data -a -f /run/disk/lockfs.db"

echo "- a relative link works too, also if join is repeated"
ssh host4 "$join; mkdir -m 700 /var/lib/disk; ln -s disk $data"
ssh host4 "$join; test -L $data"
refuses 64 "pass --config $config" host4 'timeout 60 lockfs mount --mkdir /run/locks'
joins host4 lockfs
