{{- /*
These changes are refused:

- A new port would give the agents new paths, and cut them off from the running voters.
- A new generation or number of voters would strand the running voters, except during a restore.
- A rollout restarts the last voter even while another is down, because it ignores the disruption
  budget. It is allowed if the last voter is the one that is down after a failed rollout.

Helm checks this first, so that a refused upgrade changes nothing. helm rollback, Argo CD and kubectl
skip that check, so an admission policy enforces the same rules.
*/}}
{{- $voterIsDown := print "a lockfs voter is down, so restarting another one would lose all locks; repair it first, "
  "or set voters.updateStrategy=OnDelete and delete only that voter's pod" }}

{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace "lockfs-voter" }}
{{- $runningPort := dig "metadata" "annotations" "lockfs/port" "7420" $running }}
{{- if and $running (ne $runningPort (include "lockfs.port" .)) }}
  {{- fail (printf "the release in this namespace has the port %s, which cannot change; install another release in a namespace of its own" $runningPort) }}
{{- end }}

{{- $replicas := dig "spec" "replicas" 0 $running | int64 }}
{{- if and $replicas (not .Values.restoring) }}
  {{- range $name, $wanted := dict "generation" .Values.generation "voters.replicas" .Values.voters.replicas }}
    {{- $current := dig "metadata" "annotations" (print "lockfs/" $name) $wanted $running | int64 }}
    {{- if ne $current (int64 $wanted) }}
      {{- $advice := printf "set it to %d in your values" $current }}
      {{- if and (eq $name "generation") (lt $current (int64 $wanted)) }}
        {{- $advice = "upgrade with restoring=true first, also to return to a restored generation after a rollback" }}
      {{- end }}
      {{- fail (printf "only a restore can change %s from %d to %d; %s" $name $current (int64 $wanted) $advice) }}
    {{- end }}
  {{- end }}

  {{- $status := $running.status | default dict }}
  {{- $isBareMajority := eq (int64 $status.readyReplicas) (div $replicas 2 | add1) }}
  {{- $isRollingOut := and (ne (dig "spec" "updateStrategy" "type" "" $running) "OnDelete")
    (ne (toString $status.currentRevision) (toString $status.updateRevision)) }}
  {{- $isAtLastVoter := and $isRollingOut (eq (int64 $status.currentReplicas) (sub $replicas 1)) }}
  {{- if and $isBareMajority (not $isAtLastVoter) (ne (toString .Values.voters.updateStrategy) "OnDelete") }}
    {{- fail $voterIsDown }}
  {{- end }}
{{- end }}

{{- $wantsPolicy := ne (toString .Values.admissionPolicy) "false" }}
{{- if and $wantsPolicy (semverCompare ">=1.30-0" .Capabilities.KubeVersion.Version) (.Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1") }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: lockfs{{ include "lockfs.suffix" $ }}
  labels:
    {{- include "lockfs.labels" "policy" | nindent 4 }}
spec:
  matchConstraints:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: {{ quote .Release.Namespace }}
    objectSelector: {}
    matchPolicy: Equivalent
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets, daemonsets]
        resourceNames: [lockfs-voter, lockfs-agent]
        scope: Namespaced
  matchConditions:
    - name: not-restoring
      expression: "[object, oldObject].all(o, o.metadata.?annotations[?'lockfs/restoring'].orValue('') != 'true')"
  variables:
    - name: dataDirectories
      expression: >-
        [object, oldObject].map(o, o.spec.template.spec.containers[0].env.filter(e, e.name == 'LOCKFS_DATA_DIR'))
    - name: isVoters
      expression: request.name == 'lockfs-voter'
    - name: wasRolling
      expression: oldObject.spec.updateStrategy.type == 'RollingUpdate'
    - name: startsRollout
      expression: >-
        object.spec.updateStrategy.type == 'RollingUpdate' &&
        (object.spec.template != oldObject.spec.template || !variables.wasRolling)
    - name: isBareMajority
      expression: dyn(oldObject.status).?readyReplicas.orValue(0) == dyn(oldObject.spec).replicas / 2 + 1
    - name: isAtLastVoter
      expression: >-
        variables.wasRolling && dyn(oldObject.status).currentRevision != dyn(oldObject.status).updateRevision &&
        dyn(oldObject.status).?currentReplicas.orValue(0) == dyn(oldObject.spec).replicas - 1
  validations:
    - expression: >-
        object.metadata.?annotations[?'lockfs/port'].orValue('7420') ==
        oldObject.metadata.?annotations[?'lockfs/port'].orValue('7420')
      message: the port of a lockfs release cannot change
    - expression: variables.dataDirectories[0] == variables.dataDirectories[1]
      message: only a restore can change the generation of lockfs; do not roll back across a restore
    - expression: >-
        [object, oldObject].exists(o, !o.metadata.?annotations[?'lockfs/voters.replicas'].hasValue()) ||
        object.metadata.annotations['lockfs/voters.replicas'] == oldObject.metadata.annotations['lockfs/voters.replicas']
      message: only a restore can change the number of lockfs voters
    - expression: "!(variables.isVoters && variables.startsRollout && variables.isBareMajority) || variables.isAtLastVoter"
      message: {{ quote $voterIsDown }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: lockfs{{ include "lockfs.suffix" $ }}
  labels:
    {{- include "lockfs.labels" "policy" | nindent 4 }}
spec:
  policyName: lockfs{{ include "lockfs.suffix" $ }}
  validationActions: [Deny]
{{- end }}
