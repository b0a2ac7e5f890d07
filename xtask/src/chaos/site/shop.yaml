# Each device has something that the others lack: the ledger, a subscription, a schedule.
apiVersion: dhow.dev/v1alpha1
kind: Site
metadata: {name: shop}
spec: {replacePodsAfter: Never, heartbeatInterval: 5s}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ledger}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 150Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: ledger, labels: {app: ledger}}
spec:
  nodeSelector: {kubernetes.io/hostname: a1}
  volumes: [{name: default, persistentVolumeClaim: {claimName: ledger}}]
  containers: [{name: c, image: "ledger:1.0", volumeMounts: [{name: default, mountPath: /data}]}]
---
apiVersion: v1
kind: Service
metadata: {name: ledger}
spec: {type: NodePort, selector: {app: ledger}, ports: [{port: 8080, nodePort: 30081}]}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: sales}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: sales}
spec:
  nodeSelector: {kubernetes.io/hostname: a2}
  volumes: [{name: data, persistentVolumeClaim: {claimName: sales}}]
  containers:
    - name: c
      image: "sales:1.0"
      env: [{name: RECORD, value: /data/received}]
      volumeMounts: [{name: data, mountPath: /data}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: tick, annotations: {dhow.dev/run-offline: "true"}}
spec:
  schedule: "@every 5s"
  jobTemplate:
    spec:
      template:
        spec:
          nodeSelector: {kubernetes.io/hostname: a3}
          restartPolicy: OnFailure
          containers: [{name: c, image: "tool:1.0", command: [tool, resolve, ledger.default.svc.cluster.local]}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: front}
spec:
  selector: {matchLabels: {app: front}}
  template:
    metadata: {labels: {app: front}}
    spec:
      containers: [{name: c, image: "front:0"}]
