{{/*
Objects have fixed names, because the agents' ports and paths allow only one release per cluster.
*/}}

{{/* The labels of a component, which also select its pods. The argument is its name. */}}
{{- define "lockfs.labels" -}}
app.kubernetes.io/name: lockfs
app.kubernetes.io/component: {{ . }}
{{- end }}

{{- define "lockfs.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{/* The fields that all pods share. */}}
{{- define "lockfs.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
{{- end }}

{{/* The argument is .Values.voters or .Values.agents. */}}
{{- define "lockfs.placement" -}}
priorityClassName: {{ .priorityClassName | default "" | quote }}
nodeSelector: {{ toJson .nodeSelector }}
tolerations: {{ toJson .tolerations }}
affinity:
  nodeAffinity: {{ toJson .nodeAffinity }}
  {{- if .separateNodes }}
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels:
            {{- include "lockfs.labels" "voter" | nindent 12 }}
  {{- end }}
{{- end }}

{{/*
The flags that all daemons share. The brackets are required for IPv6 addresses, and allowed for
IPv4. kubectl port-forward connects to the loopback address.
*/}}
{{- define "lockfs.clusterFlags" -}}
- --bind=[$(POD_IP)]:7420
- --http=[$(POD_IP)]:7422,127.0.0.1:7422
- --join=lockfs-voter.{{ .Release.Namespace }}.svc
- --voters={{ .Values.voters.replicas }}
- --secret-file=/etc/lockfs/lockfs.secret
{{- end }}

{{/* Turns a list of settings maps into flags. A later map overrides an earlier one. */}}
{{- define "lockfs.settingsFlags" -}}
{{- $reserved := list "advertise" "bind" "data-dir" "drain" "gossip" "http" "instance" "join" "name"
  "reset" "secret-file" "take-over" "transient" "vote" "voters" "witness" }}
{{- $settings := dict }}
{{- range . }}
  {{- $settings = mergeOverwrite $settings (. | default dict) }}
{{- end }}
{{- range $name, $value := $settings }}
  {{- if has $name $reserved }}
    {{- fail (printf "the chart manages the setting %q; remove it from your values" $name) }}
  {{- end }}
  {{- range ternary $value (list $value) (kindIs "slice" $value) }}
    {{- /* Without toJson, a large number would be printed with an exponent. */}}
- {{ printf "--%s=%s" $name (ternary . (toJson .) (kindIs "string" .)) | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The data directory is not a flag, so that commands under kubectl exec find it too. */}}
{{- define "lockfs.env" -}}
- name: LOCKFS_DATA_DIR
  value: /var/lib/lockfs/{{ int64 .Values.generation }}
- name: POD_IP
  valueFrom:
    fieldRef:
      fieldPath: status.podIP
{{- end }}

{{- define "lockfs.livenessProbe" -}}
httpGet:
  path: /healthz
  port: 7422
initialDelaySeconds: 30
timeoutSeconds: 5
failureThreshold: 6
{{- end }}

{{/*
The security context of a pod with a voter's volume. Without OnRootMismatch, kubelet would make all
files group-writable at each start, and the daemon refuses such a data directory.
*/}}
{{- define "lockfs.voterUser" -}}
runAsNonRoot: true
runAsUser: 7420
runAsGroup: 7420
fsGroup: 7420
fsGroupChangePolicy: OnRootMismatch
seccompProfile:
  type: RuntimeDefault
{{- end }}

{{- define "lockfs.noPrivileges" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end }}

{{/* The annotations of the StatefulSet and the DaemonSet, for upgrade_checks.yaml. */}}
{{- define "lockfs.checkedValues" -}}
lockfs/generation: {{ int64 .Values.generation | quote }}
lockfs/voters.replicas: {{ quote .Values.voters.replicas }}
lockfs/restoring: {{ quote .Values.restoring }}
{{- end }}
