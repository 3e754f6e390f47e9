# Machines that are made from one image never become two clusters, and never replace each other.
boot 1 2 3 4 5

# copy FROM TO gives a machine the data directory and the settings of one whose daemon is stopped.
copy() {
	ssh "$1" tar -C / -c var/lib/lockfs etc/lockfs | ssh "$2" 'rm -rf /var/lib/lockfs; tar -C / -x'
}

start host1
ssh host1 systemctl stop lockfs
for n in 2 3 4; do copy host1 "host$n"; done

echo "- copies of a lone host join by invitation, whether they run or not"
start host1
start host2
ssh host1 lockfs invite >invitation
changes_nothing host1 ssh host1 lockfs join invitation
ssh host2 lockfs join invitation
ssh host3 lockfs join invitation
counts 3 alive host1
hold host1
release host2

echo "- a copy with files needs --reset"
start host4
ssh host4 touch /run/locks/mine
refuses 65 'has its own tree' host4 'lockfs join invitation'
ssh host4 systemctl stop lockfs

# is_known_as_copy succeeds once host4 has found out that it is a copy. It normally waits then. If
# it reaches the original's leader before its own check has finished, it is refused and exits.
is_known_as_copy() {
	prints 'copies of one data directory' status host4 waits-for ||
		grep -q '^lockfs: mount: the cluster refuses this host: .* is a copy of the other' host4.log
}

# waits_as_copy ADDRESS starts host4 as configuration management would, with one address to join.
waits_as_copy() {
	cp host1/etc/lockfs/lockfs.secret host4/etc/lockfs
	printf '%s\n' "bind = '10.0.0.4'" "join = '$1'" "secret-file = '/etc/lockfs/lockfs.secret'" \
		"cluster-id = '$(status host2 cluster)'" >host4/etc/lockfs/lockfs.cluster.toml
	ssh host4 systemctl start --no-block lockfs
	await is_known_as_copy
	fails ssh host4 mountpoint -q /run/locks
	ssh host4 systemctl stop lockfs
}

echo "- a copy waits if --join leads to its original, or to the cluster of that"
waits_as_copy 10.0.0.1
waits_as_copy 10.0.0.2
ssh host1 lockfs ready

echo "- the copy of a member joins with --reset, and its original stays"
ssh host3 systemctl stop lockfs
copy host3 host5
refuses 65 'belongs to the host host3 at' host5 'lockfs join invitation'
start host3
refuses 65 'a copy of the one on the host host3' host5 'lockfs join --name host3 invitation'
ssh host5 lockfs join --reset invitation
await counts 4 alive host1
hold host3
release host5

echo "- copies that are reset one after the other end in one cluster"
for n in 1 2 3 5; do ssh host$n systemctl stop lockfs; done
for n in 1 2; do copy host4 host$n; done
for n in 1 2 4; do
	printf '%s\n' "bind = '10.0.0.$n'" "join = ['10.0.0.1', '10.0.0.2', '10.0.0.4']" "secret-file = '/etc/lockfs/lockfs.secret'" \
		>host$n/etc/lockfs/lockfs.cluster.toml
	ssh host$n systemctl start --no-block lockfs
done
for n in 1 2; do
	for copy in $n 4; do await prints 'copies of one data directory' status host$copy join-error; done
	ssh host$n 'systemctl stop lockfs; rm -rf /var/lib/lockfs/*; systemctl start --no-block lockfs'
	[ $n = 2 ] || await prints 'still have copies' status host1 waits-for
done
for n in 1 2 4; do await ssh host$n lockfs ready; done
await counts 3 alive host4
hold host1
release host4

echo "- copies of a host that had invited become one cluster when their address is removed"
for n in 1 2 4; do ssh host$n 'systemctl stop lockfs; rm -rf /var/lib/lockfs/* /etc/lockfs/*.cluster.toml /etc/lockfs/*.secret'; done
start host1
ssh host1 lockfs invite >/dev/null
ssh host1 systemctl stop lockfs
sed -i '/^bind /d' host1/etc/lockfs/lockfs.cluster.toml
for n in 2 4; do
	copy host1 host$n
	start host$n
done
ssh host2 lockfs invite | ssh host4 lockfs join --reset
counts 2 alive host2
hold host2
release host4
