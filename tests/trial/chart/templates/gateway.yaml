{{- /* The first device of each shop stores MQTT messages, and forwards them to the cloud. */}}
{{- if eq .Release.Name "gateway" }}
{{- range $shop := .Values.shops }}
{{- include "ledger" (dict "name" (print "gateway-" $shop) "app" "gateway" "class" "local" "image" $.Values.image
    "nodes" (printf "kubernetes.io/hostname: till-%s1" $shop) "ports" "{containerPort: 8080, hostPort: 8083}") }}
{{- end }}
{{- end }}
