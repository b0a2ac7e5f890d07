apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{name}}
  labels:
    app: {{name}}
spec:
  # Every minute.
  schedule: "* * * * *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 300
      template:
        metadata:
          labels:
            app: {{name}}
        spec:
          restartPolicy: Never
          containers:
            - name: {{name}}
              image: {{name}}
              resources:
                requests: {cpu: 10m, memory: 16Mi}
                limits: {memory: {{memory}}}
