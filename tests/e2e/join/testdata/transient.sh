# The page's line for a transient host, on a machine that gets the name and address of an earlier one.
boot 1 2
start host1
join_line=$(sed -n 's/^worker\$ //p' "$top/cmd/manual/membership.md" | grep .)

refuses 64 'a transient host does not vote' host2 "$join_line --witness"
ssh host2 "$join_line" >out
grep '^host2  *nonvoter .* transient ' out
changes_nothing host2 ssh host2 "$join_line"
refuses 65 'add a permanent host' host1 'lockfs leave'
id=$(ssh host1 grep ^id= /run/locks/.lockfs/hosts/host2)

echo "- the machine is replaced"
ssh host2 'systemctl stop lockfs; mv /var/lib/lockfs /var/lib/first; rm /etc/lockfs/lockfs.cluster.toml /etc/lockfs/lockfs.secret'
ssh host2 "$join_line"
ssh host2 flock /run/locks/job true
await fails prints "$id" ssh host1 cat /run/locks/.lockfs/hosts/host2

echo "- the first machine returns, and is the same host as before"
ssh host2 'systemctl stop lockfs; rm -r /var/lib/lockfs; mv /var/lib/first /var/lib/lockfs'
ssh host2 "$join_line"
ssh host2 flock /run/locks/job true
await prints "$id" ssh host1 cat /run/locks/.lockfs/hosts/host2

echo "- it does not return after an operator has removed it"
ssh host2 systemctl stop lockfs
await ssh host1 lockfs leave host2
fails start host2
prints 'was removed from it' tail -n 1 host2.log

echo "- with --reset it returns, and keeps its role unless a flag says otherwise"
for change in :transient --witness:witness :witness --witness=false:if-needed; do
	ssh host2 "ssh host1 lockfs invite | lockfs join --reset ${change%:*}" >out
	grep "^host2 .* ${change#*:} " out
	ssh host2 lockfs leave
	await fails ssh host2 lockfs ready
done
