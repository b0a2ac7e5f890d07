{{- /* The workers' replicated ledger, whose class replaces a lost copy after 10 s, and an ordinary CronJob. */}}
{{- if eq .Release.Name "cloud" }}
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: quick-rebuild}
provisioner: dhow.dev/replicated
volumeBindingMode: WaitForFirstConsumer
parameters: {rebuildAfterSeconds: "10"}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ledger}
spec:
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec:
      nodeSelector: {role: worker}
      containers: [{name: main, image: "{{ .Values.image }}", volumeMounts: [{name: default, mountPath: /data}]}]
  volumeClaimTemplates:
    - metadata: {name: default}
      spec: {storageClassName: quick-rebuild, accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: ledger}
spec: {type: NodePort, selector: {app: ledger}, ports: [{port: 80, targetPort: 8080, nodePort: 30081}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: tick}
{{- include "tick" "role: worker" }}
{{- end }}
