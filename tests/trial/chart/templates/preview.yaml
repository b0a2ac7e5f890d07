{{- /* One short-lived environment of the second team. */}}
{{- if eq .Release.Name "preview" }}
{{- include "ledger" (dict "name" "preview" "app" "preview" "class" "local" "image" .Values.image
    "nodes" "role: worker" "ports" "") }}
---
apiVersion: v1
kind: Service
metadata: {name: preview}
spec: {selector: {app: preview}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: preview}
spec:
  rules:
    - host: {{ .Release.Namespace }}.test
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: preview, port: {number: 80}}}}]}
{{- end }}
