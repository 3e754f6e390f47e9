# The steps of cluster.sh that test examples/kubernetes/lockfs.yaml, on a single node.
locks=/run/lockfs/locks

run_manifest() {
	run_steps boot install update bad_update undo new_secret drain stop crash reboot earlier_version going_back
}

on() { at node1 "$@"; }
patch_daemons() { in_lockfs patch daemonset lockfs --type json --patch "[$1]"; }
add_argument() { patch_daemons '{"op": "add", "path": "/spec/template/spec/containers/0/args/1", "value": "'"$1"'"}'; }
set_min_ready() { patch_daemons '{"op": "add", "path": "/spec/minReadySeconds", "value": '"$1"'}'; }
undo() { type_section permanent-nodes.md Operate; }

pods() { in_lockfs get pods --output name; }
has_pods() { [ "$(pods | wc -l)" = "$1" ]; }
daemon_pid() { on lockfs status $locks | awk '$1 == "pid" {print $2}' | grep .; }
is_new_daemon() { local pid; pid=$(daemon_pid) && [ "$pid" != "$1" ] && on lockfs ready; } # PID

await_rollout() {
	in_lockfs rollout status --timeout 3m daemonset/lockfs
	await has_pods 1
}

# hold starts a pod that holds a lock until the file /run/lockfs/release exists. Then it writes the
# value "released", which is possible only if it still has the lock.
hold() {
	on rm -f /run/lockfs/release
	on kubectl delete pod --ignore-not-found holder
	local script="exec 9<>$locks/held; trap exit TERM; until [ -e /run/lockfs/release ]; do sleep 0.1; done; printf released >\&9"
	on sh -c "printf before >$locks/held"
	sed "s/name: nightly/name: holder/; s|command: .*|command: [bash, -c, '$script']|" examples/kubernetes/pod.yaml | on kubectl apply -f -
	await is_held
}

is_held() { exits 99 on flock --nonblock --conflict-exit-code 99 $locks/held true; }

release() {
	on touch /run/lockfs/release
	on kubectl wait --for=jsonpath='{.status.phase}'=Succeeded --timeout=2m pod/holder
}

# keeps_lock COMMAND… checks that a pod keeps its lock throughout COMMAND.
keeps_lock() {
	hold
	"$@"
	is_held
	release
	[ "$(on cat $locks/held)" = released ]
}

# replaces_daemon COMMAND… checks that COMMAND starts an update that replaces the daemon.
replaces_daemon() {
	local before
	before=$(daemon_pid)
	"$@"
	await_rollout
	is_new_daemon "$before"
}

test_boot() {
	write_earlier_image
	add_node node1
	on kubectl label namespace default pod-security.kubernetes.io/enforce=baseline
}

test_install() {
	type_section permanent-nodes.md Deploy
	prints 'the job runs' kubectl logs nightly
}

test_update() { keeps_lock replaces_daemon add_argument --max-waiters=1000; }

test_bad_update() { keeps_lock bad_update; }

bad_update() {
	local pid pod
	pid=$(daemon_pid) pod=$(pods)
	patch_daemons '{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": "--secret-file=/etc/lockfs/typo"}'
	await prints 'typo: no such file' in_lockfs logs --selector app=lockfs
	await prints 'CrashLoopBackOff' in_lockfs get pods
	prints '1 1' in_lockfs get daemonset lockfs --output jsonpath='{.status.numberReady} {.status.numberAvailable}'
	fails in_lockfs rollout status --timeout 1s daemonset/lockfs
	undo
	await_rollout
	[ "$(daemon_pid) $(pods)" = "$pid $pod" ]
}

test_undo() { keeps_lock undo_in_the_middle; }

# undo_in_the_middle rolls back an update while the new pod is serving and the old one still exists.
# minReadySeconds keeps both around for as long as the test needs.
undo_in_the_middle() {
	local pid pod
	pid=$(daemon_pid) pod=$(pods)
	set_min_ready 3600
	add_argument --max-locks=100000
	await is_new_daemon "$pid"
	in_lockfs wait --for=condition=Ready --timeout=2m pods --all
	has_pods 2
	undo
	set_min_ready 0
	await_rollout
	[ "$(daemon_pid) $(pods)" = "$pid $pod" ]
}

secret() { on lockfs status $locks | awk '$1 == "secret" {print $2}' | grep .; }

test_new_secret() {
	local before after
	before=$(secret)
	keeps_lock replaces_daemon type_section README.md 'Rotate the secret'
	after=$(secret)
	[[ $after != "$before" && $after != *,* ]]
}

# test_earlier_version starts over with the earlier version, so that the cluster has a format level
# that both versions support. It uses certificates, which no other step does. The current version
# then takes over. The earlier version has no standby, so that container keeps its image.
test_earlier_version() {
	local version flags=(tls-ca=ca.pem tls-cert=node.pem tls-key=node-key.pem gossip-key-file=gossip.key)
	in_lockfs delete daemonset/lockfs secret/lockfs
	await has_pods 0
	on sh -ec 'rm -r /var/lib/lockfs; mkdir keys; cd keys; lockfs cert ca; lockfs keygen gossip.key; lockfs cert host node --address "$0"' \
		"$(on kubectl get node node1 --output jsonpath='{.status.addresses[?(@.type=="InternalIP")].address}')"
	on kubectl -n lockfs create secret generic lockfs --from-file=keys
	sed "0,/image: .*/s||image: lockfs:earlier|; s|,127.0.0.1:7422||; s|^\( *- --\)secret-file=.*|$(printf '\\1%s\\n' "${flags[@]/=/=/etc/lockfs/}")|" \
		examples/kubernetes/lockfs.yaml | on kubectl apply -f -
	await in_lockfs exec daemonset/lockfs -- lockfs init
	await_rollout
	keeps_lock replaces_daemon in_lockfs set image daemonset/lockfs "lockfs=$(awk '$1 == "image:" {print $2; exit}' examples/kubernetes/lockfs.yaml)"
	version=$(on lockfs version | cut -d" " -f2 | grep .)
	prints "$version" on lockfs status $locks
}

test_going_back() { keeps_lock back_and_forth; }

back_and_forth() {
	replaces_daemon in_lockfs set image daemonset/lockfs lockfs=lockfs:earlier
	replaces_daemon undo
}

test_drain() {
	local pid
	pid=$(daemon_pid)
	hold
	on kubectl drain --ignore-daemonsets --force node1
	on flock --timeout 60 $locks/held true
	[ "$(daemon_pid)" = "$pid" ]
	on kubectl uncordon node1
}

test_stop() {
	local pid
	pid=$(daemon_pid)
	hold
	in_lockfs delete pods --all --wait=false
	await prints draining on cat $locks/.lockfs/status
	release
	await is_new_daemon "$pid"
	await_rollout
	[ "$(on cat $locks/held)" = released ]
}

test_crash() {
	local pid
	pid=$(daemon_pid)
	hold
	on kill -KILL "$pid"
	await is_new_daemon "$pid"
	await prints before on kubectl exec holder -- cat $locks/held
	await on flock --nonblock $locks/held true # on the only node, this sets off the default fence
	await prints finishedAt on kubectl get pod holder --output 'jsonpath={.status.containerStatuses[0].state}'
	on kubectl delete pod holder
}

# test_reboot simulates a power failure: all of the node's processes are killed, and /run is lost.
test_reboot() {
	on sh -c "echo kept >$locks/value"
	power_off node1
	power_on node1
	await prints kept on cat $locks/value
	keeps_lock true
}
