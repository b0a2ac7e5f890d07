apiVersion: apps/v1
kind: Deployment
metadata: {name: store}
spec:
  selector: {matchLabels: {app: store}}
  template:
    metadata: {labels: {app: store}}
    spec:
      nodeSelector: {kubernetes.io/hostname: dhow-agent-0}
      containers:
        - name: store
          image: store:1
          ports: [{containerPort: 8080}]
          env:
            - {name: DATABASE_URL, value: host=db.shop.svc.cluster.local user=shop dbname=postgres sslmode=disable}
---
apiVersion: v1
kind: Service
metadata: {name: store}
spec:
  selector: {app: store}
  ports: [{port: 80, targetPort: 8080}]
