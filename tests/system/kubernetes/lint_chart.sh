#!/usr/bin/env bash
# Lints and renders the Helm chart, without a cluster. tests/scripts/lint.sh installs Helm for it.
set -eu -o pipefail
cd "$(dirname "$0")/../../../examples/kubernetes"

fail() {
	echo "examples/kubernetes/chart: $*" >&2
	exit 1
}

# renders TEXT FLAG… checks that the chart passes the linter with these flags, and renders TEXT.
renders() {
	local output
	helm lint --quiet --strict chart "${@:2}"
	output=$(helm template chart "${@:2}")
	[[ $output == *"$1"* ]] || fail "with the flags '${*:2}', the output lacks $1"
}

# declares TEMPLATE LINE FLAG… checks that one template renders LINE, including its indentation.
declares() {
	local output
	output=$(helm template chart --show-only "templates/$1" "${@:3}")
	grep -qxF -e "$2" <<<"$output" || fail "with the flags '${*:3}', $1 lacks the line '$2'"
}

# refuses TEXT FLAG… checks that rendering fails with a message that contains TEXT.
refuses() {
	local output
	if output=$(helm template chart "${@:2}" 2>&1); then
		fail "the flags '${*:2}' are accepted"
	fi
	[[ $output == *"$1"* ]] || fail "with the flags '${*:2}', the error lacks $1: $output"
}

image=$(awk '$1 == "image:" {print $2; exit}' lockfs.yaml)
grep -qF -e "--from=$image " app/Dockerfile || fail "../app/Dockerfile does not use $image"
renders "image: \"$image\""
renders 'chown 1000:1000 shop' --values my-values.yaml
renders 'chown 1000660000:0 shop' --set-json 'namespaces.shop={"user": 1000660000, "group": 0}'
renders '"--max-nodes=2000000"' --set-json 'settings={"max-nodes": 2000000}'
renders '"--linearizable=false"' --set settings.linearizable=true,agents.settings.linearizable=false
renders --squash-root --set squashRoot=true
renders 'release: prometheus' --set podMonitor.enabled=true,podMonitor.labels.release=prometheus
renders 'name: lockfs-restore' --set restoring=true,generation=2
renders 'replicas: 0' --set restoring=true,generation=2
renders 'enable-ds-eviction":"false","kubectl.kubernetes.io/default-container":"lockfs","team":"shop"' --set enabled=true,agents.podAnnotations.team=shop
renders '{"team":"shop"}' --set voters.podAnnotations.team=shop
renders 'kind: ResourceQuota'
renders 'priorityClassName: "system-node-critical"'
renders 'priorityClassName: "lockfs.7430"' --set port=7430
renders ']:7420' --set port=null
renders 'kind: ValidatingAdmissionPolicy' --set admissionPolicy=null
renders 'kind: ValidatingAdmissionPolicy' --kube-version 1.30.1-gke.1

# The README describes these. The annotation has an effect only on the pods, not on the DaemonSet.
declares agents.yaml '      annotations: {"cluster-autoscaler.kubernetes.io/enable-ds-eviction":"false","kubectl.kubernetes.io/default-container":"lockfs"}'
declares agents.yaml '      priorityClassName: "system-node-critical"'
declares agents.yaml '      priorityClassName: "lockfs"' --set agents.priorityClassName=lockfs
declares agents.yaml '            - --drain=30s' --set agents.priorityClassName=lockfs
declares agents.yaml '          args: [standby]' --set agents.standbyResources=null --kube-version 1.29.0
declares agents.yaml '              value: "json"' --set settings.log-format=text,agents.settings.log-format=json
declares voters.yaml '      priorityClassName: "lockfs"'
declares priority.yaml 'value: 1000000000' --set agents.priorityClassName=lockfs,voters.priorityClassName=other
declares priority.yaml 'preemptionPolicy: Never' --set agents.priorityClassName=lockfs,voters.priorityClassName=other
declares priority.yaml '        values: [system-node-critical, system-cluster-critical]'

[[ $(helm template chart --set admissionPolicy=false) != *AdmissionPolicy* ]] ||
	fail "admissionPolicy=false renders a policy"

if helm template chart --values my-values.yaml --set port=7430,podMonitor.enabled=true |
	grep -E '(:|port: )742[012]| path: /(run|var)/[^.]*$'; then
	fail "a second release shares these ports or paths with the first"
fi

refuses port --set port=7421
refuses squashroot --set squashroot=true
refuses replicas --set voters.replicas=2
refuses mode --set namespaces.shop.user=1000,namespaces.shop.mode=770
refuses 'the chart manages the setting "transient"' --set agents.settings.transient=false
