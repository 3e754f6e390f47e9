{{- range $namespace, $_ := .Values.namespaces }}
{{- $volume := print "lockfs-" $namespace (include "lockfs.suffix" $) }}
{{- if eq (lookup "v1" "PersistentVolume" "" $volume | dig "status" "phase" "") "Released" }}
  {{- fail (printf "the claim in the namespace %s was deleted, and a new one cannot bind to its volume; run kubectl delete pv %s, which deletes no data, and try again"
    $namespace $volume) }}
{{- end }}
---
# Pods reach their node's mount through a claim, because the baseline and restricted Pod Security
# levels forbid hostPath volumes.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: {{ $volume }}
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
    path: /run/lockfs{{ include "lockfs.suffix" $ }}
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
  volumeName: {{ $volume }}
  accessModes: [ReadWriteMany]
  resources:
    requests:
      storage: 1Mi
{{- end }}
