apiVersion: v1
kind: Service
metadata:
  name: {{name}}
  labels:
    app: {{name}}
spec:
  selector:
    app: {{name}}
  ports:
?server     - name: http
?server       port: 80
?server       targetPort: http
    {{service-ports}}
