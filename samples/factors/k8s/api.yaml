apiVersion: apps/v1
kind: Deployment
metadata: {name: api}
spec:
  replicas: 1
  selector:
    matchLabels: {app: api}
  template:
    metadata:
      labels: {app: api}
    spec:
      containers:
        - name: api
          image: api
          env:
            - {name: subscriptions, value: "results.*"}
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            limits: {memory: 64Mi}
          ports: [{name: http, containerPort: 8080}]
          readinessProbe:
            httpGet: {path: /healthz, port: http}
          volumeMounts:
            # The SQLite database `default` is stored in the volume of the same name.
            - {name: default, mountPath: /data}
      volumes:
        - name: default
          persistentVolumeClaim: {claimName: jobs}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: jobs}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 100Mi}
---
apiVersion: v1
kind: Service
metadata: {name: api}
spec:
  selector: {app: api}
  ports:
    - {name: http, port: 80, targetPort: http}
    - {name: messages, port: 4223}
