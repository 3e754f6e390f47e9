# A cluster that was set up with invitations moves a voter that its quorum needs, and then starts
# afresh.
boot 1 2 3
set_uuid() { ssh host2 "mkdir -p /sys/class/dmi/id; echo $1 >/sys/class/dmi/id/product_uuid"; }
ssh host2 mount -t tmpfs class /sys/class
set_uuid 00000000-0000-4000-8000-00000000000a
start host1
for host in host2 host3; do ssh $host 'ssh host1 lockfs invite | lockfs join'; done
await counts 3 ' (leader|voter) +alive' host2
ssh host2 'echo kept >/run/locks/value'

echo "- the voter waits until the setting confirms its move"
for host in host3 host2; do ssh $host systemctl stop lockfs; done
set_uuid 00000000-0000-4000-8000-00000000000b
ssh host2 'ip address del 10.0.0.2/24 dev eth0; ip address add 10.0.0.12/24 dev eth0'
sed -i '/^bind /s/10.0.0.2/10.0.0.12/' host2/etc/lockfs/lockfs.cluster.toml
ssh host2 systemctl start --no-block lockfs
await grep -q -- --moved=00000000-0000-4000-8000-00000000000b host2.log
fails ssh host2 lockfs ready
ssh host2 "$(block_of 'sudo sed -i .*moved')"
[ "$(ssh host2 cat /run/locks/value@pr)" = kept ]

echo "- the whole cluster starts afresh"
old_cluster=$(status host1 cluster)
for host in host1 host2; do ssh $host systemctl stop lockfs; done
forget=$(sed -n '/^## Start a whole cluster afresh/,/^```$/{/^sudo /p}' "$top/cmd/manual/recovery.md" | grep .)
for host in host1 host2 host3; do ssh $host "$forget"; done
for host in host1 host2 host3; do ssh $host systemctl start --no-block lockfs; done
for host in host1 host2 host3; do await ssh $host lockfs ready; done
await counts 3 ' (leader|voter) +alive' host3
[ "$(status host3 cluster)" != "$old_cluster" ]
fails ssh host2 test -e /run/locks/value
