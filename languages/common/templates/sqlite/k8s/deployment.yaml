apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{name}}
  labels:
    app: {{name}}
spec:
  replicas: 1
  selector:
    matchLabels:
      app: {{name}}
  template:
    metadata:
      labels:
        app: {{name}}
{{reuse}}
    spec:
      containers:
        - name: {{name}}
          image: {{name}}
          ports:
            - name: http
              containerPort: 8080
          volumeMounts:
            # The database `default` is stored in the volume of the same name.
            - name: default
              mountPath: /data
            - name: default-migrations
              mountPath: /migrations
          readinessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            initialDelaySeconds: 10
            timeoutSeconds: 5
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            # Concurrent requests share this limit.
            limits: {memory: {{memory}}}
      volumes:
        - name: default
          persistentVolumeClaim:
            claimName: {{name}}
        - name: default-migrations
          configMap:
            name: {{name}}-migrations
