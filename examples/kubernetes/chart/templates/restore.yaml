{{- if .Values.restoring }}
# A place to run lockfs snapshot restore on the first voter's volume.
apiVersion: v1
kind: Pod
metadata:
  name: lockfs-restore
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "lockfs.labels" "restore" | nindent 4 }}
spec:
  {{- include "lockfs.pod" . | nindent 2 }}
  {{- include "lockfs.priority" (list . .Values.voters.priorityClassName) | nindent 2 }}
  {{- /* With anti-affinity, this pod would keep a returning voter off its node for minutes. */}}
  {{- include "lockfs.placement" (omit .Values.voters "separateNodes") | nindent 2 }}
  hostname: lockfs-voter-0
  securityContext:
    {{- include "lockfs.voterUser" . | nindent 4 }}
  containers:
    - name: lockfs
      {{- include "lockfs.image" . | nindent 6 }}
      # The image has no sleep command, so an empty daemon on loopback keeps the pod running.
      args: [mount, --witness, --data-dir=/scratch/data]
      env:
        {{- include "lockfs.env" . | nindent 8 }}
      resources: {{ toJson .Values.voters.resources }}
      securityContext:
        {{- include "lockfs.noPrivileges" . | nindent 8 }}
      volumeMounts:
        - name: data
          mountPath: /var/lib/lockfs
        - name: scratch
          mountPath: /scratch
  volumes:
    - name: data
      persistentVolumeClaim:
        claimName: data-lockfs-voter-0
    - name: scratch
      emptyDir: {}
{{- end }}
