apiVersion: batch/v1
kind: Job
metadata:
  name: {{name}}-migrate
  annotations:
    # Each `dhow deploy` runs this Job, and updates the Deployment only after it has succeeded.
    dhow.dev/before-rollout: "true"
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      containers:
        - name: migrate
          image: {{name}}
          {{command}}
{{pod}}
