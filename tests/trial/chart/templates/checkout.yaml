{{- /* The Go server of the tills, with a ConfigMap and a claim for each device. It is released in waves of one shop. */}}
{{- if eq .Release.Name "checkout" }}
apiVersion: v1
kind: ConfigMap
metadata: {name: checkout}
data: {DATA: /data, SETTING: {{ .Values.setting }}}
{{- range $shop := .Values.shops }}
{{- range $number := list 1 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: till.node.till-{{ $shop }}{{ $number }}}
data: {TILL: till-{{ $shop }}{{ $number }}, TILL_SETTING: {{ $.Values.tillSetting }}}
{{- end }}
{{- end }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: checkout
  annotations: {dhow.dev/waves: "true", dhow.dev/waves-batch-size: "1", dhow.dev/waves-pause: 20s}
spec:
  selector: {matchLabels: {app: checkout}}
  # As in Kubernetes, a broken till counts as unavailable, so the default of 1 would leave no room for an update.
  updateStrategy: {rollingUpdate: {maxUnavailable: 2}}
  template:
    metadata:
      labels: {app: checkout}
      annotations:
        checksum/config: {{ print .Values.setting .Values.tillSetting | sha256sum }}
        dhow.dev/per-node: configmap/till, volume/data
    spec:
      nodeSelector: {role: till}
      containers:
        - name: main
          image: {{ .Values.image }}
          envFrom: [{configMapRef: {name: checkout}}, {configMapRef: {name: till}}]
          env:
            - {name: VERSION, value: {{ quote .Values.version }}}
            - {name: SCHEMA, value: {{ quote .Values.schema }}}
            - {name: DEFECT, value: {{ .Values.defect }}}
          ports: [{containerPort: 8080, hostPort: 8084}, {containerPort: 8090}]
          readinessProbe: {httpGet: {path: /ready, port: 8090}, periodSeconds: 1, timeoutSeconds: 5}
          volumeMounts: [{name: data, mountPath: /data}]
      volumes:
        - name: data
          ephemeral:
            volumeClaimTemplate:
              spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
{{- end }}
