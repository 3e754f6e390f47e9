# The steps of cluster.sh that test the Helm chart and its recipe, on three nodes.
# shellcheck disable=SC2154 # cluster.sh sets dir
# shellcheck disable=SC2016 # other shells expand the quoted variables
shop=/run/lockfs/locks/shop
journal=$dir/shared/journal/workers

run_chart() {
	step nodes add_three_nodes
	run_steps helm_install examples monitor failed_job journal helm_upgrade helm_rollback bad_values \
		eviction voter_down full_node second_release new_namespace rotation \
		replace_nodes lost_volume agent_crash dead_node restore reinstall lost_quorum uninstall new_cluster
}

follow() { type_section README.md "$1"; }
helm() { at control helm -n lockfs "$@"; }
helm_upgrade() { helm upgrade lockfs ./chart -f my-values.yaml "$@"; }
in_shop() { kubectl -n shop "$@"; }
in_worker() { in_shop exec deployment/worker -- "$@"; }
in_agent() { in_lockfs exec daemonset/lockfs-agent -- "$@"; }
daemon_uids() { in_lockfs get pods --selector controller-revision-hash --output jsonpath='{range .items[*]}{.metadata.uid}{"\n"}{end}'; }
node_of() { kubectl -n "$1" get pod "$2" --output jsonpath='{.spec.nodeName}'; } # NAMESPACE POD
first_worker() { in_shop get pods --selector app=worker --output jsonpath='{.items[0].metadata.name}'; }
tolerates_failure() { in_agent lockfs status | grep -E '^failure-tolerance +1$'; }

await_healthy() {
	in_lockfs rollout status --timeout 10m statefulset,daemonset
	await tolerates_failure
}

journal_exceeds() { [ "$(wc -l <"$journal")" -gt "$1" ]; }
await_progress() { await journal_exceeds $(($(wc -l <"$journal") + 10)); }

# check_journal fails unless each worker finished before the next started, with a higher token.
check_journal() {
	local - event token last_event=finished last_token=0
	await_progress
	set +x
	while read -r event _ _ token; do # not awk, whose numbers cannot hold a token
		case "$last_event $event" in
		'finished started') [ "$token" -gt "$last_token" ] ;;
		'started finished') [ "$token" = "$last_token" ] ;;
		*) false ;;
		esac || { echo "$token $event after $last_token $last_event"; return 1; }
		last_event=$event
		last_token=$token
	done <"$journal"
	echo "$(grep -c finished "$journal") locks"
}

# holding_on NODES COMMAND… checks that a process on each of the nodes keeps a lock during COMMAND.
holding_on() {
	local node holder holders=()
	rm -f "$dir"/shared/journal/{release,held-*}
	for node in $1; do
		at "$node" setpriv --reuid 1000 --regid 1000 --clear-groups lockfs run "$shop/$node" -- \
			sh -c "cd /shared/journal; touch held-$node; until [ -e release ]; do sleep 1; done" &
		holders+=($!)
		await test -e "$dir/shared/journal/held-$node"
	done
	"${@:2}"
	touch "$dir/shared/journal/release"
	for holder in "${holders[@]}"; do wait "$holder"; done
	check_journal
}

# replaces_all_daemons COMMAND… checks that no voter's or agent's pod outlives COMMAND's rollout.
replaces_all_daemons() {
	local before
	before=$(daemon_uids)
	"$@"
	await_healthy
	await has_none_of "$before"
}

has_none_of() {
	local uids
	uids=$(daemon_uids) && ! grep -F "$1" <<<"$uids"
}

test_helm_install() {
	follow Install
	await_healthy
	[ "$(at node1 stat -c '%u:%g %a' $shop)" = '1000:1000 2770' ]
}

test_examples() {
	kubectl label namespace shop pod-security.kubernetes.io/enforce=restricted
	follow 'Take locks'
	prints 'the report runs' in_shop logs job/first
	await prints 'finished with token' in_shop logs deployment/worker
}

test_monitor() {
	follow Monitor
	at control bash -ec '
		kubectl -n lockfs port-forward daemonset/lockfs-agent 7422 &
		trap "kill $!" EXIT
		curl --fail --retry 60 --retry-delay 1 --retry-connrefused http://127.0.0.1:7422/status.json | grep lockfs-voter-2'
}

test_failed_job() {
	sed 's/report$/broken/; s/args: .*/args: ["false"]/; s/backoffLimit: .*/backoffLimit: 1/' \
		examples/kubernetes/app/cronjob.yaml | kubectl apply -f -
	in_shop create job broken --from=cronjob/broken
	in_shop wait --for=condition=Failed --timeout=5m job/broken
	in_shop delete cronjob/broken
}

# test_journal makes the example's workers append their output to one file, which outlives the nodes.
test_journal() {
	install -d -o 1000 "${journal%/*}"
	install -o 1000 /dev/null "$journal"
	kubectl label namespace shop pod-security.kubernetes.io/enforce-
	in_shop patch deployment worker --patch '{"spec": {"template": {"spec": {
		"volumes": [{"name": "journal", "hostPath": {"path": "/shared/journal"}}],
		"containers": [{
			"name": "worker",
			"command": ["sh", "-c", "exec python3 /app/worker.py >>/journal/workers 2>>/journal/errors"],
			"volumeMounts": [{"name": "journal", "mountPath": "/journal"}]}]}}}}'
	in_shop rollout status --timeout 5m deployment/worker
	check_journal
}

# test_helm_upgrade changes the image and a setting, adds a namespace, and squashes root.
test_helm_upgrade() {
	local node image
	image=$(in_lockfs get pod lockfs-voter-0 --output jsonpath='{.spec.containers[0].image}')
	for node in node1 node2 node3; do
		at $node ctr -n k8s.io images tag "docker.io/library/$image" docker.io/library/lockfs:next
	done
	at control cp my-values.yaml original.yaml
	at control tee my-values.yaml <<-END
		image: {tag: next}
		namespaces: {shop: {user: 1000}, default: {user: 1000660000, group: 0, mode: "700"}}
		settings: {max-locks: 2000000}
		squashRoot: true
	END
	holding_on 'node1 node2 node3' replaces_all_daemons follow Upgrade
	at control mv original.yaml my-values.yaml
	await prints '1000660000:0 700' at node1 stat -c '%u:%g %a' /run/lockfs/locks/default

	in_worker lockfs run --persistent $shop/orphan true
	prints 'no permission' at node1 lockfs revoke $shop/orphan
	in_agent lockfs revoke /run/lockfs-admin/locks/shop/orphan
}

test_helm_rollback() { holding_on 'node1 node2 node3' replaces_all_daemons helm rollback lockfs; }

test_bad_values() {
	prints 'only a restore can change generation from 1 to 2' helm_upgrade --set generation=2
	prints 'only a restore can change voters.replicas from 3 to 5' helm_upgrade --set voters.replicas=5
	prints 'has the port 7420, which cannot change' helm_upgrade --set port=7430
	prints 'cannot change' in_lockfs annotate --overwrite daemonset/lockfs-agent lockfs/port=7430
	holding_on 'node1 node2 node3' apply_and_undo_typo
}

apply_and_undo_typo() {
	helm_upgrade --set settings.typo=1
	await prints typo in_lockfs logs lockfs-voter-2
	await prints typo in_lockfs logs --selector app.kubernetes.io/component=agent
	await_progress
	helm rollback lockfs
	await_healthy
}

agent_on() { in_lockfs get pods --selector app.kubernetes.io/component=agent --field-selector "spec.nodeName=$1" --output name; }
has_one_agent() { [ "$(agent_on "$1" | wc -l)" = 1 ]; }

test_eviction() { holding_on node1 evict_agent node1; }

evict_agent() {
	local pod
	await has_one_agent "$1"
	pod=$(agent_on "$1")
	kubectl create --raw "/api/v1/namespaces/lockfs/pods/${pod#pod/}/eviction" -f - <<-END
		{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "${pod#pod/}"}}
	END
	in_lockfs wait --for=delete --timeout=5m "$pod"
	await_healthy
}

test_voter_down() { holding_on 'node1 node2 node3' change_while_voter_is_down; }

# change_while_voter_is_down tries each way to start a rollout, and then repairs the voter with new
# values, which tolerate its node's taint.
change_while_voter_is_down() {
	local node
	node=$(node_of lockfs lockfs-voter-0)
	kubectl taint node "$node" broken:NoSchedule
	in_lockfs delete pod lockfs-voter-0
	in_lockfs wait --for=jsonpath='{.status.readyReplicas}'=2 --timeout=5m statefulset/lockfs-voter

	prints 'voter is down' helm_upgrade --set image.tag=next
	prints 'voter is down' in_lockfs rollout restart statefulset
	prints 'voter is down' helm rollback lockfs 2
	await_progress

	helm_upgrade --set voters.updateStrategy=OnDelete --set-json 'voters.tolerations=[{"key": "broken"}]'
	in_lockfs delete pod lockfs-voter-0
	in_lockfs wait --for=jsonpath='{.status.readyReplicas}'=3 --timeout=5m statefulset/lockfs-voter
	kubectl taint node "$node" broken-
	helm_upgrade
	await_healthy
}

test_full_node() { holding_on node1 restart_agents_on_full_node node1; }

# restart_agents_on_full_node leaves 50m of the node's CPU free, which is too little for a second agent.
restart_agents_on_full_node() {
	local cores
	await has_one_agent "$1"
	cores=$(kubectl get node "$1" --output jsonpath='{.status.allocatable.cpu}')
	kubectl create -f - <<-END
		apiVersion: v1
		kind: Pod
		metadata: {name: filler}
		spec:
		  nodeSelector: {kubernetes.io/hostname: $1}
		  terminationGracePeriodSeconds: 1
		  containers: [{name: filler, image: "busybox:1.37", resources: {requests: {cpu: $((cores * 1000 - 250))m}}}]
	END
	kubectl wait --for=condition=Ready --timeout=5m pod/filler
	in_lockfs rollout restart daemonset
	await prints NotFound kubectl get pod/filler
	await_healthy
}

test_second_release() { holding_on node1 add_and_remove_release; }

add_and_remove_release() {
	local tree=/run/lockfs.7430/locks
	follow 'Install a second release'
	await prints Bound kubectl -n staging get pvc/locks
	await at node1 test -d $tree/staging
	exits 1 at node1 test -e /run/lockfs/locks/staging
	at node1 mkdir $tree/shop
	at node1 lockfs run --wait 60 $tree/shop/node1 true # held in the first release
	at control helm -n lockfs-staging uninstall lockfs --wait
	kubectl delete namespace lockfs-staging staging
	kubectl get priorityclass/lockfs validatingadmissionpolicy/lockfs
}

test_new_namespace() {
	local values=(--set namespaces.preview.user=1000)
	kubectl create namespace preview
	helm_upgrade "${values[@]}"
	await prints Bound kubectl -n preview get pvc/locks
	kubectl delete namespace preview
	kubectl create namespace preview
	await prints Released kubectl get pv/lockfs-preview
	prints 'kubectl delete pv lockfs-preview' helm_upgrade "${values[@]}"
	kubectl delete pv lockfs-preview
	helm_upgrade "${values[@]}"
	await prints Bound kubectl -n preview get pvc/locks
	helm_upgrade
}

test_rotation() { holding_on 'node1 node2 node3' replaces_all_daemons follow 'Rotate the secret'; }

remove_node() {
	kubectl drain --ignore-daemonsets --timeout 10m "$1"
	power_off "$1"
	kubectl delete node "$1"
}

# test_replace_nodes waits only for Kubernetes, as a cloud's upgrade does. The first new node arrives
# before the drain, the second after it, and the third also reuses the old one's name.
test_replace_nodes() {
	in_worker sh -c "echo kept >$shop/value"
	add_node node4
	holding_on 'node2 node3' remove_node node1
	await at node4 test -e $shop
	holding_on node4 replace_other_nodes
	[ "$(at node3 cat $shop/value)" = kept ]
	# Since test_journal, workers may only have waited for a new node's mount.
	exits 1 grep -v 'not on a lockfs mount' "$dir/shared/journal/errors"
}

replace_other_nodes() {
	remove_node node2
	await_progress
	prints 'disruption budget' kubectl drain --ignore-daemonsets --timeout 20s node3
	add_node node5
	remove_node node3
	await_progress
	add_node node3
	await at node3 test -e $shop
	await_healthy
}

test_lost_volume() {
	holding_on node4 follow "Replace a voter's volume"
	await_healthy
}

test_agent_crash() {
	local worker node pid
	worker=$(first_worker)
	node=$(node_of shop "$worker")
	pid=$(at "$node" lockfs status | awk '$1 == "pid" {print $2}')
	at "$node" kill -KILL "$pid"
	await fails at "$node" kill -0 "$pid"
	await in_shop exec "$worker" -- lockfs run $shop/value true
	await_healthy
}

test_dead_node() {
	local node
	node=$(node_of lockfs lockfs-voter-0)
	power_off "$node"
	kubectl delete node "$node"
	add_node node6
	await prints node6 node_of lockfs lockfs-voter-0
	await_healthy
	in_shop rollout status --timeout 5m deployment/worker
	await_progress
}

next_token() { in_worker lockfs run $shop/value printenv LOCKFS_TOKEN; }

test_restore() {
	local token revision
	revision=$(helm status lockfs | sed -n 's/^REVISION: //p')
	follow 'Back up'
	in_worker sh -c "echo later >$shop/value"
	token=$(next_token)
	follow Restore
	await_healthy
	prints 'do not roll back across a restore' helm rollback lockfs "$revision"
	[ "$(in_worker cat $shop/value)" = kept ]
	[ "$(next_token)" -gt "$token" ]
	await_progress
}

# test_reinstall also makes all voters return at once, at new addresses.
test_reinstall() {
	in_shop delete deployment/worker cronjob/report
	helm uninstall lockfs --wait
	in_lockfs wait --for=delete --timeout=5m pods --all
	helm install lockfs ./chart -f my-values.yaml
	await_healthy
	follow 'Take locks'
	[ "$(in_worker cat $shop/value)" = kept ]
}

# test_lost_quorum saves the backup that test_new_cluster restores.
test_lost_quorum() {
	in_worker sh -c "echo rescued >$shop/value"
	in_lockfs delete {pvc/data-,pod/}lockfs-voter-{1,2}
	in_lockfs wait --for=condition=Ready=false --timeout=5m pod/lockfs-voter-0
	follow 'Back up'
}

test_uninstall() {
	follow Uninstall
	exits 1 at node6 grep fuse.lockfs /proc/mounts
	fails prints lockfs-shop kubectl get persistentvolumes
}

# test_new_cluster restores the backup after everything else is gone, including the secret.
test_new_cluster() {
	local node
	for node in $(kubectl get nodes --output name); do
		at "${node#node/}" rm -r /var/lib/lockfs-agent
	done
	kubectl delete namespace shop
	at control rm lockfs.secret
	at control tee my-values.yaml <examples/kubernetes/my-values.yaml
	at control bash -ec "$(sed -n '/^kubectl create namespace shop/,/^helm .* install/p' examples/kubernetes/README.md)"
	follow Restore
	await_healthy
	[ "$(at node6 cat $shop/value)" = rescued ]
}
