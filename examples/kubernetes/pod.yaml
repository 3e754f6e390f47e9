# A pod that works under a lock, so that only one such pod works at a time. It accesses the node's
# directory through a PersistentVolumeClaim, because the baseline Pod Security level forbids
# hostPath volumes in pods. Each namespace needs its own volume and claim.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: lockfs-default
spec:
  storageClassName: ""
  accessModes: [ReadWriteMany]
  capacity:
    storage: 1Mi # required, but ignored
  claimRef:
    namespace: default
    name: locks
  hostPath:
    path: /run/lockfs
    type: Directory
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: locks
spec:
  storageClassName: ""
  volumeName: lockfs-default
  accessModes: [ReadWriteMany]
  resources:
    requests:
      storage: 1Mi
---
apiVersion: v1
kind: Pod
metadata:
  name: nightly
spec:
  restartPolicy: Never
  containers:
    - name: job
      image: debian:12
      command: [flock, /run/lockfs/locks/nightly, echo, the job runs]
      volumeMounts:
        - name: locks
          mountPath: /run/lockfs
          mountPropagation: HostToContainer # mounts created later also appear here
          readOnly: true # affects the directory, not the mount: prevents local lock files while no daemon runs
  volumes:
    - name: locks
      persistentVolumeClaim:
        claimName: locks
