{{- /* The web application, which records orders and the gateways' messages in PostgreSQL. */}}
{{- if eq .Release.Name "web" }}
apiVersion: v1
kind: Secret
metadata: {name: web}
stringData: {DATABASE_URL: "postgres://dhow:{{ .Values.password }}@198.51.100.1/postgres?sslmode=disable"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {role: worker}
      containers:
        - name: main
          image: {{ .Values.image }}
          envFrom: [{secretRef: {name: web}}]
          env: [{name: VERSION, value: {{ quote .Values.version }}}]
          readinessProbe: {httpGet: {path: /version, port: 8080}, periodSeconds: 3, timeoutSeconds: 5}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
    - host: web.test
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
{{- end }}
