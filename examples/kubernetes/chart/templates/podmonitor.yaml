{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: lockfs
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "lockfs.labels" "monitor" | nindent 4 }}
    {{- with .Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      app.kubernetes.io/name: lockfs
    matchExpressions:
      - key: app.kubernetes.io/component
        operator: In
        values: [voter, agent]
  podMetricsEndpoints:
    - interval: {{ .Values.podMonitor.interval }}
      # Agents cannot declare ports, so the port is added here: first for IPv4, then for IPv6.
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_ip]
          regex: "([^:]+)"
          replacement: "${1}:{{ include "lockfs.httpPort" . }}"
          targetLabel: __address__
        - sourceLabels: [__meta_kubernetes_pod_ip]
          regex: "(.*:.*)"
          replacement: "[${1}]:{{ include "lockfs.httpPort" . }}"
          targetLabel: __address__
{{- end }}
