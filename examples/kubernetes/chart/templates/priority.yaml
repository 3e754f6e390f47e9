{{- $classes := list .Values.voters.priorityClassName .Values.agents.priorityClassName }}
{{- if and (has "lockfs" $classes) (.Capabilities.APIVersions.Has "scheduling.k8s.io/v1") }}
---
# A voter can wait for room, or for a new node, so it need not evict lock holders.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: lockfs{{ include "lockfs.suffix" $ }}
  labels:
    {{- include "lockfs.labels" "priority" | nindent 4 }}
description: lockfs daemons take priority over applications, but never preempt them.
value: 1000000000
preemptionPolicy: Never
{{- end }}
{{- if or (has "system-node-critical" $classes) (has "system-cluster-critical" $classes) }}
---
# GKE admits pods of these classes only to namespaces that have a quota for them.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: lockfs
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "lockfs.labels" "priority" | nindent 4 }}
spec:
  hard:
    pods: 100k
  scopeSelector:
    matchExpressions:
      - scopeName: PriorityClass
        operator: In
        values: [system-node-critical, system-cluster-critical]
{{- end }}
