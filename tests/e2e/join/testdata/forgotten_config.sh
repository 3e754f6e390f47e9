# A host that was told to join creates no cluster when it starts without its settings.
boot 1 2 3 4
start host1
ssh host1 lockfs invite >invitation
config=/etc/lockfs/own.toml
join="touch $config; lockfs join --no-start --config $config invitation"
mount='lockfs mount --mkdir /run/locks'

# is_refused HOST [FLAGS] checks that a daemon does not start, and names the file that it lacks.
is_refused() { refuses 64 "pass --config $config" "$1" "timeout 60 $mount ${2:-}"; }

# run_daemon HOST FLAGS starts a daemon without systemd, and waits until it is ready.
run_daemon() {
	ssh "$1" "$mount $2" >"$1-own.log" 2>&1 &
	await grep -qsx ready "$1-own.log"
}

echo "- without the file, or with another one"
ssh host2 "$join"
is_refused host2
is_refused host2 '--config /etc/lockfs/lockfs.toml'

echo "- a join that is rolled back leaves the mark as it was"
for host in host2 host3; do
	echo "join = '10.0.0.1:1'" >>$host/etc/lockfs/lockfs.toml
	exits 75 ssh $host lockfs join --timeout 1s invitation
	sed -i '$d' $host/etc/lockfs/lockfs.toml
done
is_refused host2
start host3

echo "- a host whose own cluster was set aside starts over only with --reset"
ssh host3 "systemctl stop lockfs; $join"
is_refused host3
run_daemon host3 --reset
[ "$(status host3 cluster)" != "$(status host1 cluster)" ]

echo "- the data directory of another user is left for that user to create"
ssh host4 "install -d -o 65534 /var/lib/user; export LOCKFS_DATA_DIR=/var/lib/user/data; $join"
fails ssh host4 test -e /var/lib/user/data

echo "- a clone has the mark too, and joins as a host of its own"
ssh host2 tar -C /var/lib -c lockfs | ssh host4 tar -C /var/lib -x
is_refused host4
run_daemon host2 "--config $config"
run_daemon host4 "--config $config"
await counts 2 'host[24]' host1
