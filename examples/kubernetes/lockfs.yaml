# Only for clusters of permanent nodes: replacing nodes destroys the quorum. Otherwise use the chart.
# This runs lockfs on every node, and any node may vote. See permanent-nodes.md.
apiVersion: v1
kind: Namespace
metadata:
  name: lockfs
  labels:
    pod-security.kubernetes.io/enforce: privileged
---
# The daemons discover each other through this name, which resolves to every node that runs one.
apiVersion: v1
kind: Service
metadata:
  name: lockfs
  namespace: lockfs
spec:
  clusterIP: None
  publishNotReadyAddresses: true # a daemon is ready only after it has joined the others
  selector:
    app: lockfs
  ports:
    - name: gossip
      port: 7421
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: lockfs
  namespace: lockfs
spec:
  selector:
    matchLabels:
      app: lockfs
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: # on each node, the new pod takes over from the running one
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      labels:
        app: lockfs
      annotations:
        kubectl.kubernetes.io/default-container: lockfs
    spec:
      hostPID: true # lets the daemon see processes in all pods, and hand over to the next pod
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      terminationGracePeriodSeconds: 60 # must exceed --drain
      priorityClassName: system-node-critical
      tolerations:
        - operator: Exists
      containers:
        - name: lockfs
          image: lockfs:0.14.0-dev
          # Do not declare ports, or the old and new pods could not run on a node at the same time.
          # The brackets are required for IPv6 addresses, and allowed for IPv4.
          args:
            - mount
            - --take-over=if-running
            - --mkdir
            - --bind=[$(HOST_IP)]:7420
            - --http=[$(HOST_IP)]:7422,127.0.0.1:7422
            - --join=lockfs.lockfs.svc
            - --secret-file=/etc/lockfs/lockfs.secret
            - --drain=30s
            - /run/lockfs/locks
          env:
            - name: HOST_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
            - name: LOCKFS_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: LOCKFS_INSTANCE # also used by lockfs ready
              valueFrom:
                fieldRef:
                  fieldPath: metadata.uid
          readinessProbe: # not /readyz: the previous pod answers it until this one has taken over
            exec:
              command: [lockfs, ready]
            timeoutSeconds: 5
          livenessProbe:
            httpGet:
              path: /healthz
              port: 7422
            initialDelaySeconds: 30
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
          securityContext:
            privileged: true # needed to share the mount with other pods
          volumeMounts:
            - name: data
              mountPath: /var/lib/lockfs
            - name: shared-memory
              mountPath: /dev/shm
            - name: mounts
              mountPath: /run/lockfs
              mountPropagation: Bidirectional
            - name: secret
              mountPath: /etc/lockfs
              readOnly: true
        # If the daemon's container crashes, this one terminates the programs that have lost their locks.
        - name: standby
          image: lockfs:0.14.0-dev # the same as above
          args: [standby]
          resources:
            requests:
              cpu: 10m
              memory: 32Mi
          securityContext:
            privileged: true # needed to inspect and kill the processes of other pods
          volumeMounts:
            - name: data
              mountPath: /var/lib/lockfs
            - name: shared-memory
              mountPath: /dev/shm
      volumes:
        - name: data
          hostPath:
            path: /var/lib/lockfs
            type: DirectoryOrCreate
        - name: shared-memory # where the standby and the next pod find the list of holders
          hostPath:
            path: /dev/shm
            type: Directory
        - name: mounts # the mount point's parent, because a pod cannot start on a killed daemon's mount
          hostPath:
            path: /run/lockfs
            type: DirectoryOrCreate
        - name: secret
          secret:
            secretName: lockfs
            defaultMode: 0400
