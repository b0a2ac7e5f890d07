{{- define "dhow.labels" -}}
app.kubernetes.io/name: dhow
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* This and the templates of StatefulSets take (list ROOT COMPONENT). */}}
{{- define "dhow.selector" -}}
{{ include "dhow.labels" (first .) }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes (list ROOT SUFFIX) or (list ROOT SUFFIX NAMESPACE), and ends inside `labels`. */}}
{{- define "dhow.metadata" -}}
{{- $root := first . -}}
metadata:
  name: {{ $root.Release.Name }}-{{ index . 1 }}
  namespace: {{ index (append . "") 2 | default $root.Release.Namespace | quote }}
  labels:
    {{- include "dhow.labels" $root | nindent 4 }}
{{- end }}

{{- define "dhow.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.outerDomain }}
{{- end }}

{{- define "dhow.url" -}}
https://{{ .Release.Name }}-api.{{ include "dhow.domain" . }}:6443
{{- end }}

{{- define "dhow.adminURL" -}}
{{- $service := .Values.api.service -}}
{{- with .Values.api.publicNames -}}
https://{{ first . }}:{{ eq $service.type "NodePort" | ternary $service.nodePort $service.port }}
{{- else -}}
https://127.0.0.1:6443
{{- end }}
{{- end }}

{{/* What both StatefulSets share. It ends inside the container. */}}
{{- define "dhow.statefulSet" -}}
{{- $root := first . }}
{{- $pods := get $root.Values (last .) -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "dhow.metadata" . }}
spec:
  replicas: {{ $pods.replicas }}
  serviceName: {{ $root.Release.Name }}-{{ last . }}
  {{- /* No control node is ready before a majority runs. Updates still replace one Pod at a time. */}}
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "dhow.selector" . | nindent 6 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- /* Claim templates are immutable, so the API refuses another range even where the chart cannot. */}}
        annotations:
          dhow.dev/service-cidr: {{ $root.Values.network.serviceCIDR }}
          dhow.dev/storage: {{ printf "%s %s" $pods.storage.size $pods.storage.className | trim }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $pods.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $pods.storage.size }}
  template:
    metadata:
      labels:
        {{- include "dhow.selector" . | nindent 8 }}
      {{- with $pods.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      enableServiceLinks: false
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
        fsGroupChangePolicy: OnRootMismatch
        {{- range $key, $id := $root.Values.podSecurityContext }}
        {{ $key }}: {{ int64 $id }}
        {{- end }}
      {{- with $root.Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- range $key, $value := pick $pods "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      {{- if not $pods.affinity }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "dhow.selector" . | nindent 20 }}
      {{- end }}
      containers:
        - name: dhow
          image: {{ printf "%s:%s" $root.Values.image.repository ($root.Values.image.tag | default $root.Chart.AppVersion) | quote }}
          imagePullPolicy: {{ $root.Values.image.pullPolicy }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources: {{ toJson $pods.resources }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- if eq (last .) "control" }}
            - {name: KUBECONFIG, value: /data/dhow.kubeconfig}
            {{- end }}
            {{- range $pods.env }}
            - {{ toJson . }}
            {{- end }}
{{- end }}

{{/* Mounts and volumes. Takes (list PODS VOLUMES), where VOLUMES maps mount paths to sources. */}}
{{- define "dhow.volumes" }}
{{- $volumes := set (last .) "/tmp" (dict "emptyDir" dict) }}
{{- range (first .).secrets }}
{{- $_ := set $volumes (print "/etc/dhow/secrets/" .) (dict "secret" (dict "secretName" .)) }}
{{- end }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- range $path, $_ := $volumes }}
            - {name: volume-{{ sha256sum $path | trunc 8 }}, mountPath: {{ $path }}}
            {{- end }}
      volumes:
        {{- range $path, $source := $volumes }}
        - {{ set $source "name" (print "volume-" (sha256sum $path | trunc 8)) | toJson }}
        {{- end }}
{{- end }}

{{- define "dhow.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "dhow.metadata" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "dhow.selector" . | nindent 6 }}
{{- end }}
