# Each thing that goes wrong is named with its cure, and leaves the host as it was.
boot 1 2

# add_setting HOST LINE and remove_setting HOST change the last line of the operator's file.
add_setting() { echo "$2" >>"$1/etc/lockfs/lockfs.toml"; }
remove_setting() { sed -i '$d' "$1/etc/lockfs/lockfs.toml"; }

echo "- invite"
refuses 69 'systemctl enable --now lockfs' host1 'lockfs invite'
refuses 65 'there is no invitation' host2 'ssh host1 lockfs invite | lockfs join'
start host1
ssh host1 ip address add 192.168.7.1/24 dev eth0
refuses 64 '10.0.0.1 (eth0), 192.168.7.1 (eth0); pass the one' host1 'lockfs invite'
refuses 75 'this host is unchanged' host1 'lockfs invite --address 10.0.0.9'
add_setting host1 "bind = '127.0.0.1'"
refuses 64 'bind: other machines cannot reach 127.0.0.1' host1 'lockfs invite'
remove_setting host1
ssh host1 lockfs invite --address 192.168.7.1 >invitation
refuses 69 'another address with lockfs invite --address' host2 'lockfs join invitation'
ssh host1 lockfs invite --address 10.0.0.1 >invitation

echo "- join, before it changes anything"
refuses 65 'truncated' host2 'head -c 150 invitation | lockfs join'
refuses 64 'cannot be passed as an argument' host2 'lockfs join $(cat invitation)'
refuses 65 'the name host1 is taken' host2 'lockfs join --name host1 invitation'
refuses 75 'this machine has no such address' host2 'lockfs join --address 10.0.0.9 invitation'
ssh host2 touch /run/no-systemd
exits 69 ssh host2 lockfs join invitation 2>said
prints 'pass --no-start' cat said
ssh host2 rm /run/no-systemd

# closed HOST PROTOCOL PORT TEXT checks the message for a port to which a host cannot send.
closed() {
	local -A number=([tcp]=6 [udp]=17)
	ssh "$1" ip rule add ipproto "${number[$2]}" dport "$3" blackhole
	refuses 69 "$4" host2 'lockfs join invitation'
	ssh "$1" ip rule delete ipproto "${number[$2]}" dport "$3" blackhole
}
closed host2 tcp 7420 'no connection to TCP port 10.0.0.1:7420'
closed host2 tcp 7421 'no connection to TCP port 10.0.0.1:7421'
closed host2 udp 7421 'no answer from UDP port 10.0.0.1:7421'
closed host1 tcp 7420 'TCP port 10.0.0.2:7420 of this host'
closed host1 tcp 7421 'TCP port 10.0.0.2:7421 of this host'

echo "- a host with a tree"
start host2
ssh host2 'echo mine >/run/locks/value'
refuses 65 'has its own tree' host2 'lockfs join invitation'
ssh host2 systemctl stop lockfs
refuses 65 'has its own tree' host2 'lockfs join invitation'

echo "- the tree is back after a daemon that was not admitted, or has failed"
start host2
before=$(describe host2 | grep -v MainPID)
add_setting host2 "join = '10.0.0.2:1'"
exits 75 ssh host2 lockfs join --reset --timeout 1s invitation 2>said
prints 'join takes precedence over the hosts of the invitation' cat said
prints 'this host is unchanged' cat said
remove_setting host2
await ssh host2 lockfs ready
diff <(echo "$before") <(describe host2 | grep -v MainPID)
ssh host2 'systemctl stop lockfs; systemctl disable lockfs; mount -t tmpfs none /run; ln -s /proc /run/locks'
exits 69 ssh host2 lockfs join --reset invitation 2>said
prints 'the daemon has failed: mount /run/locks: the mount would hide /proc' cat said
prints UnitFileState=disabled describe host2
ssh host2 umount /run
start host2
[ "$(ssh host2 cat /run/locks/value)" = mine ]

echo "- the first host of another cluster"
ssh host2 'rm /run/locks/value; lockfs invite >other'
refuses 65 'this host belongs to the cluster' host2 'lockfs join invitation'
refuses 69 'a daemon that join cannot stop' host2 'lockfs join --reset --no-start invitation'

echo "- a daemon that waits keeps its data, since the cluster may admit it at any moment"
boot 9
ssh host9 lockfs join --no-start invitation
add_setting host9 "join = '10.0.0.9:1'"
ssh host9 systemctl start --no-block lockfs
await grep -qs 'waiting to join' host9.log
remove_setting host9
ssh host9 lockfs join invitation
fails ssh host9 'ls -d /var/lib/lockfs/old-*'

echo "- without systemd"
ssh host2 systemctl stop lockfs
ssh host2 'touch /run/no-systemd; lockfs join --reset --no-start invitation; rm /run/no-systemd'
changes_nothing host2 ssh host2 lockfs join --no-start invitation
counts 0 host2 host1
start host2
counts 1 host2 host1
prints old-2 describe host2

echo "- a host stays in the cluster of its settings"
add_setting host2 "cluster-id = '$(printf %032d 0)'"
refuses 65 'but the cluster-id setting names' host2 'lockfs reload'
ssh host2 systemctl stop lockfs
fails start host2
prints 'but the cluster-id setting names' tail -n 1 host2.log
