{{- define "lockfs.directoriesPod" -}}
metadata:
  labels:
    {{- include "lockfs.labels" "directories" | nindent 4 }}
spec:
  {{- include "lockfs.pod" . | nindent 2 }}
  {{- /* This pod needs an agent's node. If it tolerated every taint too, it could get a dead one. */}}
  {{- $tolerations := list }}
  {{- range concat (.Values.agents.tolerations | default list) (.Values.voters.tolerations | default list) }}
    {{- if .key }}
      {{- $tolerations = append $tolerations . }}
    {{- end }}
  {{- end }}
  {{- $placement := pick .Values.agents "nodeSelector" "nodeAffinity" }}
  {{- include "lockfs.placement" (set $placement "tolerations" $tolerations) | nindent 2 }}
  restartPolicy: OnFailure
  terminationGracePeriodSeconds: 1
  containers:
    - name: mkdir
      image: {{ quote .Values.shellImage }}
      command:
        - sh
        - -ec
        - |
          echo "waiting for this node's agent; a new cluster needs lockfs init"
          until [ -e /run/lockfs-admin/locks/.lockfs/status ]; do sleep 1; done
          cd /run/lockfs-admin/locks
          umask 077
          {{- range $namespace, $directory := .Values.namespaces }}
          mkdir -p {{ $namespace }}
          chown {{ int64 $directory.user }}:{{ dig "group" $directory.user $directory | int64 }} {{ $namespace }}
          chmod {{ $directory.mode | default "2770" }} {{ $namespace }}
          {{- end }}
          echo "the directories are ready"
      resources:
        requests:
          cpu: 10m
          memory: 16Mi
      securityContext:
        runAsUser: 0
      volumeMounts:
        - name: admin-mounts
          mountPath: /run/lockfs-admin
          mountPropagation: HostToContainer
          readOnly: true # affects the directory, not the mount in it
  volumes:
    - name: admin-mounts
      hostPath:
        path: /run/lockfs-admin{{ include "lockfs.suffix" $ }}
        type: DirectoryOrCreate
{{- end }}

{{- if and .Values.namespaces (not .Values.restoring) }}
{{- $pod := include "lockfs.directoriesPod" . }}
# Creates each namespace's directory. As a hook, it would make helm install wait for lockfs init.
apiVersion: batch/v1
kind: Job
metadata:
  name: lockfs-directories-{{ sha256sum $pod | trunc 8 }} # a Job's pod cannot be changed
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "lockfs.labels" "directories" | nindent 4 }}
spec:
  backoffLimit: 100
  template:
    {{- $pod | nindent 4 }}
{{- end }}
