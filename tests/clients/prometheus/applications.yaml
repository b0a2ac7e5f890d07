# Applications that the test makes fail, and one that stays healthy.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: enforced}
provisioner: dhow.dev/local
volumeBindingMode: WaitForFirstConsumer
parameters: {enforceSize: "true"}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: full}
spec: {storageClassName: enforced, accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: steady}
spec:
  selector: {matchLabels: {app: steady}}
  template:
    metadata: {labels: {app: steady}}
    spec:
      containers: [{name: web, image: dhow.dev/static, ports: [{containerPort: 80}], volumeMounts: [{name: www, mountPath: /www}]}]
      volumes: [{name: www, emptyDir: {}}]
---
apiVersion: v1
kind: Service
metadata: {name: steady}
spec: {selector: {app: steady}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: failing}
spec:
  selector: {matchLabels: {app: failing}}
  template:
    metadata: {labels: {app: failing}}
    spec:
      containers: [{name: web, image: "ledger:1", ports: [{containerPort: 80}]}]
---
apiVersion: v1
kind: Service
metadata: {name: failing}
spec: {selector: {app: failing}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: full}
spec:
  selector: {matchLabels: {app: full}}
  template:
    metadata: {labels: {app: full}}
    spec:
      containers: [{name: web, image: "ledger:1", ports: [{containerPort: 80}], volumeMounts: [{name: default, mountPath: /data}]}]
      volumes: [{name: default, persistentVolumeClaim: {claimName: full}}]
---
apiVersion: v1
kind: Service
metadata: {name: full}
spec: {selector: {app: full}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: crashing}
spec:
  selector: {matchLabels: {app: crashing}}
  template:
    metadata: {labels: {app: crashing}}
    spec:
      containers: [{name: web, image: dhow.dev/toolbox, args: [sh, -c, exit 1]}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: halted, annotations: {dhow.dev/waves: "true", dhow.dev/waves-timeout: 10s}}
spec:
  selector: {matchLabels: {app: halted}}
  template:
    metadata: {labels: {app: halted}}
    spec:
      containers: [{name: web, image: dhow.dev/static, ports: [{containerPort: 80}], volumeMounts: [{name: www, mountPath: /www}]}]
      volumes: [{name: www, emptyDir: {}}]
