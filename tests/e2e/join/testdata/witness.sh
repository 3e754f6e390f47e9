# The three lines of the page on the witness, whose machine has no FUSE. Then the first host fails.
boot 1 2 3
ssh host3 mount --bind /dev/null /dev/fuse

# type_line N types the last line of the page for host N. For host3 that is the line of a witness.
type_line() {
	local line
	line=$(sed -n "s/^host$1\\$ //p" "$top/cmd/manual/cluster.md" | tail -n 1 | grep .) || return
	ssh "host$1" "$line"
}

type_line 1
type_line 2
await prints 'only two voters' ssh host1 'lockfs hosts 2>&1'
refuses 65 'but not as a witness' host2 'ssh host1 lockfs invite | lockfs join --witness'
type_line 3 >out 2>said
fails grep 'only two' said
grep '^host3 .* witness ' out
changes_nothing host3 type_line 3
await counts 3 ' (leader|voter) +alive' host3
fails prints 'only two voters' ssh host3 'lockfs hosts 2>&1'
fails ssh host3 mountpoint /run/locks

hold host2
ssh host3 systemctl reload lockfs
ssh host1 systemctl stop lockfs
await counts 1 '^host2 +leader' host3
release host2

echo "- a host that starts alone names the first host by the address that invite gave it"
for host in host2 host3; do ssh $host systemctl stop lockfs; done
ssh host2 systemctl start --no-block lockfs
await prints 'host1 (10.0.0.1:7420)' status host2 missing
