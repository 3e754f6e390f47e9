# Two hosts join at the same time, so both run the first invite. The network has IPv6 alone.
boot 1 2 3
for n in 1 2 3; do ssh host$n "ip -4 address flush dev eth0; ip address add fd00::$n/64 dev eth0 nodad"; done
start host1
ssh host2 'ssh host1 lockfs invite | lockfs join' 2>said2 &
second=$!
ssh host3 'ssh host1 lockfs invite | lockfs join' 2>said3 || { cat said3; false; }
wait $second || { cat said2; false; }
[ "$(cat said2 said3 | grep -c 'stored a new secret')" = 1 ]
await counts 3 ' (leader|voter) +alive +\[fd00::' host1

echo "- the first host loses its data, and joins its cluster again instead of making another one"
cluster=$(status host1 cluster)
ssh host1 'systemctl stop lockfs; rm -r /var/lib/lockfs; systemctl start --no-block lockfs'
await prints waiting status host1 state
prints 'belongs to the cluster' ssh host1 lockfs init --timeout 0
await ssh host2 lockfs leave --force host1
await ssh host1 'ssh host2 lockfs invite | lockfs join'
[ "$(status host1 cluster)" = "$cluster" ]
