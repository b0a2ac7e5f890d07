{{- /* A handler on each till, which passes each request to a ledger. It is released in waves of one shop. */}}
{{- if eq .Release.Name "kiosk" }}
apiVersion: v1
kind: ConfigMap
metadata: {name: kiosk}
data: {SETTING: {{ .Values.setting }}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: kiosk
  annotations: {dhow.dev/waves: "true", dhow.dev/waves-batch-size: "1", dhow.dev/waves-pause: 20s}
spec:
  selector: {matchLabels: {app: kiosk}}
  template:
    metadata:
      labels: {app: kiosk}
      annotations: {checksum/config: {{ sha256sum .Values.setting }}}
    spec:
      nodeSelector: {role: till}
      containers:
        - name: main
          image: {{ .Values.image }}
          envFrom: [{configMapRef: {name: kiosk}}]
          env: [{name: VERSION, value: {{ quote .Values.version }}}, {name: DEFECT, value: {{ .Values.defect }}}]
          ports: [{containerPort: 8080, hostPort: 8081}]
          readinessProbe: {httpGet: {path: /version, port: 8080}, periodSeconds: 3, timeoutSeconds: 5}
          livenessProbe: {httpGet: {path: /version, port: 8080}, periodSeconds: 3, timeoutSeconds: 5}
{{- end }}
