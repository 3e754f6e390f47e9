# Three replicas of worker.py, which takes its locks with the Python package.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
  namespace: shop
spec:
  replicas: 3
  selector:
    matchLabels:
      app: worker
  template:
    metadata:
      labels:
        app: worker
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000 # the owner of the namespace's directory
        runAsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: worker
          image: shop:1
          command: [python3, /app/worker.py]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: locks
              mountPath: /run/lockfs
              mountPropagation: HostToContainer # the next agent's mount also appears here
              readOnly: true # prevents local lock files while no agent runs; locks still work
      volumes:
        - name: locks
          persistentVolumeClaim:
            claimName: locks
