apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{name}}
  labels:
    app: {{name}}
spec:
  replicas: 1
?volume   # The application may expect to be the only user of its files.
?volume   strategy: {type: Recreate}
  selector:
    matchLabels:
      app: {{name}}
  template:
    metadata:
      labels:
        app: {{name}}
?handler {{reuse}}
    spec:
      # Each Service would add variables such as NAME_PORT, which the application may take for its own settings.
      enableServiceLinks: false
      containers:
        - name: {{name}}
          image: {{name}}
          {{arguments}}
?ports           ports:
?server             - name: http
?server               containerPort: {{port}}
            {{container-ports}}
?server           readinessProbe:
?server             # This shows only that the port is open. Prefer `httpGet` if the application has a route for it.
?server             tcpSocket: {port: http}
?server             periodSeconds: 5
{{pod}}
