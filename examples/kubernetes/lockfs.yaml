# lockfs on every node of a cluster. Before you apply it, create the secret as README.md shows, and
# set the image.
apiVersion: v1
kind: Namespace
metadata:
  name: lockfs
  labels:
    pod-security.kubernetes.io/enforce: privileged
---
# The name by which the daemons find each other. It resolves to the addresses of all nodes that run
# one.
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
    rollingUpdate: # the next pod of a node takes over from the one that runs there
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      labels:
        app: lockfs
    spec:
      hostPID: true # the daemon sees the processes of all pods, and hands over to the next pod
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      terminationGracePeriodSeconds: 60 # more than --drain
      priorityClassName: system-node-critical
      tolerations:
        - operator: Exists
      containers:
        - name: lockfs
          image: lockfs:0.6.0-dev
          # Declare no ports: two pods of a node could not run at the same time. An IPv6
          # address needs the brackets, and an IPv4 address may have them.
          args:
            - mount
            - --take-over=if-running
            - --mkdir
            - --bind=[$(HOST_IP)]:7420
            - --http=[$(HOST_IP)]:7422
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
            - name: LOCKFS_INSTANCE # also for lockfs ready
              valueFrom:
                fieldRef:
                  fieldPath: metadata.uid
          readinessProbe: # not /readyz: there the daemon of the pod before answers until this one has taken over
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
            privileged: true # to mount for other pods
          volumeMounts:
            - name: data
              mountPath: /var/lib/lockfs
            - name: mounts
              mountPath: /run/lockfs
              mountPropagation: Bidirectional
            - name: secret
              mountPath: /etc/lockfs
              readOnly: true
      volumes:
        - name: data
          hostPath:
            path: /var/lib/lockfs
            type: DirectoryOrCreate
        - name: mounts # the directory above the mount point: a pod could not start on a mount whose daemon was killed
          hostPath:
            path: /run/lockfs
            type: DirectoryOrCreate
        - name: secret
          secret:
            secretName: lockfs
            defaultMode: 0400
