# All daemons find the cluster through this name, which resolves to every voter.
apiVersion: v1
kind: Service
metadata:
  name: lockfs-voter
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "lockfs.labels" "voter" | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # a voter is ready only after it has found the others
  selector:
    {{- include "lockfs.labels" "voter" | nindent 4 }}
  ports:
    - name: gossip
      port: {{ include "lockfs.gossipPort" . }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: lockfs-voter
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "lockfs.labels" "voter" | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "lockfs.labels" "voter" | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: lockfs-voter
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "lockfs.labels" "voter" | nindent 4 }}
  annotations:
    {{- include "lockfs.checkedValues" . | nindent 4 }}
spec:
  serviceName: lockfs-voter
  replicas: {{ ternary 0 .Values.voters.replicas .Values.restoring }}
  updateStrategy:
    {{- if eq (toString .Values.voters.updateStrategy) "OnDelete" }}
    type: OnDelete
    rollingUpdate: null
    {{- else }}
    type: RollingUpdate
    rollingUpdate:
      partition: 0
    {{- end }}
  podManagementPolicy: Parallel # no voter is ready until a majority is running
  selector:
    matchLabels:
      {{- include "lockfs.labels" "voter" | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "lockfs.labels" "voter" | nindent 8 }}
      {{- with .Values.voters.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "lockfs.pod" . | nindent 6 }}
      {{- include "lockfs.priority" (list . .Values.voters.priorityClassName) | nindent 6 }}
      {{- include "lockfs.placement" .Values.voters | nindent 6 }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "lockfs.labels" "voter" | nindent 14 }}
      securityContext:
        {{- include "lockfs.voterUser" . | nindent 8 }}
      containers:
        - name: lockfs
          {{- include "lockfs.image" . | nindent 10 }}
          args:
            - mount
            - --witness
            - --moved=always # the volume moves between machines, and is never copied
            {{- include "lockfs.clusterFlags" . | nindent 12 }}
            {{- include "lockfs.settingsFlags" (list .Values.settings .Values.voters.settings) | indent 12 }}
          env:
            {{- include "lockfs.env" . | nindent 12 }}
          readinessProbe:
            httpGet:
              path: /readyz
              port: {{ include "lockfs.httpPort" . }}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            {{- include "lockfs.livenessProbe" . | nindent 12 }}
          resources: {{ toJson .Values.voters.resources }}
          securityContext:
            {{- include "lockfs.noPrivileges" . | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/lockfs
            - name: secret
              mountPath: /etc/lockfs
              readOnly: true
      volumes:
        - name: secret
          secret:
            secretName: {{ quote .Values.secretName }}
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.voters.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.voters.storage.size }}
