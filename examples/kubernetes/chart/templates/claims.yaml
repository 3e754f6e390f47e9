{{- range $namespace, $_ := .Values.namespaces }}
---
# Pods reach their node's mount through a claim, because the baseline and restricted Pod Security
# levels forbid hostPath volumes.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: lockfs-{{ $namespace }}
  labels:
    {{- include "lockfs.labels" "claim" | nindent 4 }}
spec:
  storageClassName: ""
  accessModes: [ReadWriteMany]
  capacity:
    storage: 1Mi # required, but ignored
  claimRef:
    namespace: {{ quote $namespace }}
    name: locks
  hostPath:
    path: /run/lockfs
    type: Directory
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: locks
  namespace: {{ quote $namespace }}
  labels:
    {{- include "lockfs.labels" "claim" | nindent 4 }}
spec:
  storageClassName: ""
  volumeName: lockfs-{{ $namespace }}
  accessModes: [ReadWriteMany]
  resources:
    requests:
      storage: 1Mi
{{- end }}
