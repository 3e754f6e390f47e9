# A job that succeeds at most once a day, even if Kubernetes starts it twice.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: report
  namespace: shop
spec:
  schedule: "0 3 * * *"
  timeZone: Etc/UTC # for another zone, also set CRON_TZ in the container
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          restartPolicy: Never
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000 # the owner of the namespace's directory
            runAsGroup: 1000
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: report
              image: shop:1
              command:
                - lockfs
                - run
                - --once-per=1d
                - --retry-failed # lets the retries of backoffLimit run the command again
                - --wait=10m # also waits for the agent on a new node
                - /run/lockfs/locks/shop/report
                - --
              args: [echo, the report runs]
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
