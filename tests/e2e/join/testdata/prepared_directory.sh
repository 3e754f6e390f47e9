# A daemon refuses a data directory that a script has set up wrongly after join --no-start, and its
# advice works.
boot 1 2 3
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

# refuses_directory HOST TEXT COMMAND checks that a command fails with a message, and leaves the
# data directory as it is.
refuses_directory() {
	local list="ls -ldi --full-time $data $data/*; cat $data/lock" before
	before=$(ssh "$1" "$list")
	refuses 66 "$2" "$1" "$3"
	diff <(echo "$before") <(ssh "$1" "$list")
}

echo "- install -d gives the directory to the daemon's user, but not the lock file"
ssh host2 "$join; chown -R 65534 /etc/lockfs; install -d -o 65534 -m 700 $data; install $program /run/lockfs-program"
as_user='setpriv --reuid 65534 --regid 65534 --clear-groups /run/lockfs-program'
refuses_directory host2 "chown -R 65534 $data" "cd /; timeout 60 $as_user mount --data-dir $data --config $config"
ssh host2 "chown -R 65534 $data"
refuses 64 'would create a second cluster' host2 "cd /; timeout 60 $as_user mount --data-dir $data --mkdir /run/locks"
joins host2 "cd /; $as_user"

echo "- ln -s puts its link inside the directory"
ssh host3 "$join; mkdir -m 700 /run/disk; ln -s /run/disk $data"
advice='move the directory away, create the link again, and repeat lockfs join'
refuses_directory host3 "$advice" "timeout 60 lockfs mount --config $config"
refuses_directory host3 "$advice" "lockfs join --witness --no-start --config $config invitation"
ssh host3 "rmdir /run/disk" # it is still empty
ssh host3 "mv $data $data.old; mkdir -m 700 /run/disk; ln -s /run/disk $data; $join"
refuses 64 "pass --config $config" host3 'timeout 60 lockfs mount --mkdir /run/locks'
joins host3 lockfs
ssh host3 "test -L $data -a -f /run/disk/lockfs.db"
