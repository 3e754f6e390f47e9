# A pod that does its work under a lock: of several such pods, one at a time works. It gets the
# directory of its node through a claim, since the Pod Security level baseline refuses a hostPath in
# a pod. Each namespace needs a volume and a claim of its own.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: lockfs-default
spec:
  storageClassName: ""
  accessModes: [ReadWriteMany]
  capacity:
    storage: 1Mi # required, and without effect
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
          mountPropagation: HostToContainer # a mount that comes later appears here, too
          readOnly: true # the directory, not the mount in it: without a daemon no file can be made and locked here
  volumes:
    - name: locks
      persistentVolumeClaim:
        claimName: locks
