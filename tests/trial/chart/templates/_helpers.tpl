{{/* A ledger with its claim. The dictionary has a name, an app, a class, a selector of nodes and optional ports. */}}
{{- define "ledger" }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: {{ .name }}}
spec:
  storageClassName: {{ .class }}
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 16Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ .name }}}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {name: {{ .name }}}}
  template:
    metadata: {labels: {name: {{ .name }}, app: {{ .app }}}}
    spec:
      nodeSelector: { {{ .nodes }} }
      volumes: [{name: default, persistentVolumeClaim: {claimName: {{ .name }}}}]
      containers:
        - name: main
          image: {{ .image }}
          env: [{name: SPIN_VARIABLE_SESSION, value: {{ .name }}}]
          ports: [{{ .ports }}]
          volumeMounts: [{name: default, mountPath: /data}]
{{- end }}

{{/* The schedule and template of a CronJob that calls /tick of the Service `ledger`, on the selected nodes. */}}
{{- define "tick" }}
spec:
  # An ordinary CronJob has at most one Job a minute.
  schedule: "@every 10s"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  # A run that an event has disturbed is not a failure to report five minutes later.
  failedJobsHistoryLimit: 0
  jobTemplate:
    spec:
      activeDeadlineSeconds: 20
      template:
        spec:
          nodeSelector: { {{ . }} }
          restartPolicy: OnFailure
          containers: [{name: main, image: "tool:0", command: [tool, call, "ledger:80", "GET /tick HTTP/1.0\r\n\r\n"]}]
{{- end }}
