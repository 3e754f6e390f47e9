# The manual's procedures that restart daemons, in order to repair a host or to change a cluster.
boot 1 2 3
hosts='host1 host2 host3'

launch() { ssh "$1" systemctl start --no-block lockfs; }
stop() { ssh "$1" systemctl stop lockfs; }
is_healthy() { counts 3 ' (leader|voter) +alive' "$1" && ssh "$1" lockfs ready; }
await_healthy() { for host in $hosts; do await is_healthy "$host"; done; }
has_value() { [ "$(ssh "$1" cat /run/locks/value@pr)" = kept ]; }

# configure SETTING… gives every host these settings, as configuration management would.
configure() {
	for n in 1 2 3; do
		printf '%s\n' "bind = '10.0.0.$n'" "join = ['10.0.0.1', '10.0.0.2', '10.0.0.3']" "$@" >host$n/etc/lockfs/lockfs.cluster.toml
	done
}

# code_in PAGE START prints the first text between backticks that starts so, for these machines.
code_in() { grep -om 1 "\`$2[^\`]*\`" "$top/cmd/manual/$1" | head -n 1 | tr -d '`' | sed 's, /locks, /run/locks,' | grep .; }

configure 'insecure = true'
for host in $hosts; do launch "$host"; done
ssh host1 "$(block_of 'lockfs init')"
await_healthy
ssh host1 'echo kept >/run/locks/value'

echo "- all hosts restart with a secret in place of insecure"
lockfs keygen secret
for host in $hosts; do stop "$host"; done
configure "secret-file = '$dir/secret'"
for host in $hosts; do launch "$host"; done
await_healthy
has_value host2

echo "- a host becomes a witness, which may fail, and then an ordinary host again"
echo 'witness = true' >>host3/etc/lockfs/lockfs.toml
stop host3
start host3
await counts 1 '^host3 .* witness ' host1
fails ssh host3 mountpoint -q /run/locks
hold host1
ssh host3 "kill -KILL $(status host3 pid)"
release host2
sed -i '$d' host3/etc/lockfs/lockfs.toml
start host3
await_healthy
has_value host3

echo "- a backup that fails leaves the previous one"
back_up=$(grep '^ssh host1 .* snapshot save' "$top/cmd/manual/recovery.md")
eval "$back_up"
cp locks.snap saved.snap
stop host1
ssh host1 'mv /var/lib/lockfs /var/lib/away'
fails eval "$back_up"
cmp locks.snap saved.snap
ssh host1 'mv /var/lib/away /var/lib/lockfs'
start host1
await_healthy

# damage HOST corrupts a host's data, and removes it from the cluster.
damage() {
	stop "$1"
	ssh "$1" truncate --size 5000 /var/lib/lockfs/lockfs.db
	exits 74 ssh "$1" lockfs mount --config /etc/lockfs/lockfs.toml /run/locks
	await ssh host1 "$(code_in recovery.md 'lockfs leave NAME' | sed "s/NAME/$1/")"
}

echo "- a host with corrupt data is reset by hand"
damage host2
ssh host2 "exec $(code_in recovery.md 'lockfs mount --reset')" >reset.log 2>&1 &
await grep -qx ready reset.log
kill $!
wait $!
start host2
await_healthy
has_value host2

echo "- and with an invitation"
damage host2
ssh host1 lockfs invite | ssh host2 "$(code_in recovery.md 'lockfs join --reset')"
await_healthy
has_value host2

echo "- the whole cluster starts afresh, with certificates"
for host in $hosts; do stop "$host"; done
lockfs cert ca
lockfs keygen gossip.key
configure "tls-ca = '$dir/ca.pem'" "tls-cert = '/etc/lockfs/host.pem'" "tls-key = '/etc/lockfs/host-key.pem'" "gossip-key-file = '/etc/lockfs/gossip.key'"
daemons=()
for n in 1 2 3; do
	lockfs cert host host --address 10.0.0.$n --dir host$n/etc/lockfs --ca ca.pem --ca-key ca-key.pem
	cp gossip.key host$n/etc/lockfs
	ssh host$n "exec $(code_in recovery.md 'lockfs mount --reset')" >>host$n.log 2>&1 &
	daemons+=($!)
done
ssh host1 "$(block_of 'lockfs init')"
await_healthy
fails ssh host2 test -e /run/locks/value

echo "- the gossip key is changed on one host at a time, and locking continues"
lockfs keygen new.key
for n in 1 2 3; do
	cp new.key host$n/etc/lockfs/gossip.key
	hold host$((n % 3 + 1))
	kill "${daemons[n - 1]}"
	wait "${daemons[n - 1]}"
	start host$n
	release host$n
done
await_healthy
