# The page's recipe for configuration management, run as a script would: on all hosts at once, twice,
# and with the usual mistakes.
boot 1 2 3
lockfs keygen secret >/dev/null
configure() { # HOST BIND JOIN
	install -m 600 secret "$1/etc/lockfs/lockfs.secret"
	block_of 'bind = ' | sed "s/^bind = .*/bind = '$2'/; ${3:+s/^join = .*/join = '$3'/}" >"$1/etc/lockfs/lockfs.toml"
}

echo "- the host's own name is a loopback address, as Debian's installer leaves it"
printf '%s\n' '127.0.1.1 host1' '10.0.0.2 host2' >host1/etc/hosts
ssh host1 'echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind' # as beside keepalived
configure host1 host1:7420 host1,host2
exits 64 ssh host1 'lockfs mount --config /etc/lockfs/lockfs.toml --mkdir /run/locks 2>&1' >said
prints 'resolves to the loopback address 127.0.1.1 here (see /etc/hosts), which host2:7421 cannot reach' cat said
prints '/etc/hosts' exits 69 ssh host1 lockfs init --timeout 0
configure host1 host1:7420 host1,not-yet-known
prints '/etc/hosts' exits 64 ssh host1 'lockfs mount --config /etc/lockfs/lockfs.toml --mkdir /run/locks'
exits 64 ssh host1 'lockfs mount --join 10.0.0.2 --data-dir /run/data --mkdir /run/locks 2>&1' >said
prints 'it is a loopback address' cat said

echo "- a host that is in a cluster already only gets a warning"
alone='lockfs mount --data-dir /run/alone --mkdir /run/locks'
for join in '' '--join 10.0.0.2'; do
	ssh host1 "exec $alone $join" >said 2>&1 &
	await ssh host1 lockfs ready --data-dir /run/alone
	ssh host1 umount /run/locks
	wait $!
done
prints 'other machines cannot reach this host' cat said
exits 64 ssh host1 "$alone --join 10.0.0.2 --reset"

echo "- a reload corrects the settings of a daemon that waits, or leaves it alone"
configure host1 10.0.0.1:7420 10.0.0.9
ssh host1 systemctl start --no-block lockfs
await prints 'asking: 10.0.0.9' status host1 waits-for
pid=$(status host1 pid)
configure host1 10.0.0.1:7420 0.0.0.0
exits 64 ssh host1 'lockfs reload 2>&1' >said
prints 'the running daemon goes on' cat said
configure host1 host1:7420 host1,host2
prints '/etc/hosts' exits 64 ssh host1 lockfs reload
configure host1 10.0.0.1:7420
for _ in {1..10}; do # the restart must not overtake the answer
	prints restarted ssh host1 lockfs reload
	await prints 'asking: 10.0.0.1:7421,10.0.0.2' status host1 waits-for
done
[ "$(status host1 pid)" = "$pid" ]
ssh host1 systemctl stop lockfs
configure host1 host1:7420 host1,host2 # its data directory exists, but has no cluster
prints '/etc/hosts' exits 64 ssh host1 'lockfs mount --config /etc/lockfs/lockfs.toml --mkdir /run/locks'

echo "- init comes before the daemons, on all hosts at once"
inits=()
for n in 1 2 3; do
	configure host$n 10.0.0.$n:7420
	ssh host$n "$(block_of 'lockfs init') --timeout 5m" >init$n &
	inits+=($!)
done
for n in 1 2 3; do ssh host$n systemctl start --no-block lockfs; done
for pid in "${inits[@]}"; do wait "$pid"; done
[ "$(cat init[123] | grep -c '^cluster created$')" = 1 ]
await counts 3 ' (leader|voter) +alive' host1
for n in 1 2 3; do [ "$(ssh host$n lockfs init)" = 'already in a cluster; nothing changed' ]; done
[ "$(status host1 failure-tolerance)" = 1 ]

echo "- the advice on a member whose service is down leads to the service"
await ssh host3 lockfs ready
ssh host3 'systemctl stop lockfs; mkdir -p /run/systemd/system'
prints 'systemctl start lockfs' exits 69 ssh host3 lockfs hosts
prints 'systemctl start lockfs' exits 64 ssh host3 lockfs mount /run/locks
await prints 'failure-tolerance is 0: the cluster cannot survive another voter failure until you start or replace host3' ssh host1 'lockfs hosts 2>&1'
prints 'lockfs_failure_tolerance 0' ssh host1 'grep tolerance /run/locks/.lockfs/metrics'
prints 'failure-tolerance: 0' ssh host1 'script -qec "lockfs hosts" /dev/null'
