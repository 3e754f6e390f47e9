# A cluster with certificates of its own moves to a secret, while a lock is held.
boot 1 2
lockfs cert ca
lockfs keygen gossip.key
for n in 1 2; do
	lockfs cert host host$n --address 10.0.0.$n
	printf '%s\n' "bind = '10.0.0.$n'" "tls-ca = 'ca.pem'" "tls-cert = 'host$n.pem'" "tls-key = 'host$n-key.pem'" \
		"gossip-key-file = 'gossip.key'" >>host$n/etc/lockfs/lockfs.toml
done
echo "join = '10.0.0.1'" >>host2/etc/lockfs/lockfs.toml
start host1
start host2
hold host1
refuses 65 'has certificates of its own' host1 'lockfs invite'

hosts='host1 host2'
eval "$(block_of 'for host in' | sed '$d')"
round old new
await counts 2 ' certificates,' host1
refuses 65 'is moving from its own certificates' host1 'lockfs invite'
eval "$(block_of 'for host in' | tail -n 1)"
rm ./*.pem gossip.key
sed -i '/^tls-/d; /^gossip-key-file/d' host[12]/etc/lockfs/lockfs.toml
ssh host2 systemctl reload lockfs
await counts 2 " alive .* $(status host1 secret)( |\$)" host2
release host2

boot 3
changes_nothing host2 ssh host3 'ssh host2 lockfs invite | lockfs join'
counts 3 ' alive ' host3
