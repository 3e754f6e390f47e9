# The three lines of the manual, while the first host holds a lock. Then the secret is changed.
boot 1 2 3 4

# type_line N types the Nth line of the page on its host.
type_line() {
	local line
	line=$(sed -n "s/^host$1\\$ //p" "$top/cmd/manual/cluster.md" | head -n 1 | grep .) || return
	ssh "host$1" "$line"
}

type_line 1
ssh host1 'echo kept >/run/locks/value'
hold host1
start host3 # a daemon with an empty tree gives way
type_line 2 >out 2>said
prints 'reach it at 10.0.0.1:7420' cat said
prints 'stored the secret in /etc/lockfs/lockfs.secret' cat said
[ "$(grep -c '^host[12] ' out)" = 2 ]
changes_nothing host1 type_line 3
await counts 3 ' (leader|voter) +alive' host1
[ "$(ssh host3 cat /run/locks/value)" = kept ]
[ "$(stat --format %a host[123]/etc/lockfs/lockfs.secret | sort -u)" = 600 ]
cmp host1/etc/lockfs/lockfs.toml host4/etc/lockfs/lockfs.toml

echo "- a reload does not move gossip to loopback"
echo "gossip = '127.0.0.1:7421'" >>host3/etc/lockfs/lockfs.toml
exits 65 ssh host3 lockfs reload 2>said
prints 'cannot send to a loopback address' cat said
sed -i '$d' host3/etc/lockfs/lockfs.toml

echo "- again, and with --reset, nothing changes"
changes_nothing host1 changes_nothing host2 type_line 2
changes_nothing host2 ssh host2 'ssh host3 lockfs invite | lockfs join --reset'
ssh host2 systemctl stop lockfs
refuses 65 'still lists it as a member' host2 'ssh host3 lockfs invite | lockfs join --reset'
type_line 2
fails prints old-2 describe host2

echo "- a fourth host joins by a file that was saved on Windows, and is removed"
{ printf '\xef\xbb\xbfWelcome!\r\n'; ssh host2 lockfs invite | fold -w 72 | sed 's/$/\r/'; } >invitation
ssh host4 lockfs join invitation
ssh host4 systemctl stop lockfs
ssh host1 lockfs leave --force host4
refuses 65 'pass --reset to join as a new host' host4 'lockfs join invitation'

echo "- the secret is changed in three rounds"
hosts='host1 host2 host3'
before=$(status host1 secret)
cp host1/etc/lockfs/lockfs.secret present
lockfs keygen early
exits 65 round early present 2>said
prints 'finish each round' cat said
round present
eval "$(block_of 'lockfs keygen new')"
fails ls old new
[ "$(status host1 secret)" != "$before" ]
await counts 3 " alive .* $(status host1 secret)( |\$)" host3
release host2

echo "- the old secret admits no host, and a new invitation mends a host that has missed the change"
ssh host3 systemctl stop lockfs
cp present host3/etc/lockfs/lockfs.secret
ssh host3 systemctl start --no-block lockfs
await prints 'same secret' status host3 waits-for
fails prints 'create a new cluster' status host3 waits-for
type_line 3
cmp host1/etc/lockfs/lockfs.secret host3/etc/lockfs/lockfs.secret
refuses 65 'does not have the secret of the invitation' host4 'lockfs join --reset invitation'
ssh host4 'ssh host3 lockfs invite | lockfs join --reset'
[ "$(ssh host4 cat /run/locks/held)" = released ]

echo "- the first host has lost its data, and the three lines are typed again"
ssh host1 'systemctl stop lockfs; rm -r /var/lib/lockfs /etc/lockfs/lockfs.secret /etc/lockfs/lockfs.cluster.toml'
type_line 1
refuses 65 'run lockfs leave --force host1 here' host2 'ssh host1 lockfs invite | lockfs join'
await prints 'looks for its cluster here' status host1 join-error

echo "- a host that has left says so"
ssh host4 lockfs leave
await prints 'this host left its cluster' ssh host4 lockfs status

echo "- a host that starts anew stops, and if it is overruled, warns that its old cluster still runs"
ssh host2 systemctl stop lockfs
ssh host2 'find /var/lib/lockfs -mindepth 1 -delete'
ssh host2 "sed -i '/^cluster-id /d; /^join /d' /etc/lockfs/lockfs.cluster.toml"
ssh host2 systemctl start --no-block lockfs
await prints ActiveState=failed ssh host2 systemctl show lockfs
prints 'looks for a member at this address' tail -n 1 host2.log
ssh host2 lockfs mount --allow-second-cluster --config /etc/lockfs/lockfs.toml /run/locks &>>host2.log &
await prints 'two clusters may grant the same locks' ssh host2 lockfs hosts
