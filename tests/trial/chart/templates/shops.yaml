{{- /* The Sites, with a local ledger on each device, a replicated one in each shop, and an offline CronJob. */}}
{{- if eq .Release.Name "shops" }}
{{- range $shop := .Values.shops }}
---
apiVersion: dhow.dev/v1alpha1
kind: Site
metadata: {name: shop-{{ $shop }}}
spec: {replacePodsAfter: Never, heartbeatInterval: 5s, sharedServices: [default/web]}
{{- range $number := list 1 2 }}
{{- $device := printf "%s%d" $shop $number }}
{{- include "ledger" (dict "name" (print "ledger-" $device) "app" "ledger" "class" "local" "image" $.Values.image
    "nodes" (print "kubernetes.io/hostname: till-" $device) "ports" "{containerPort: 8080, hostPort: 8082}") }}
{{- end }}
{{- include "ledger" (dict "name" (print "book-" $shop) "app" "book" "class" "replicated" "image" $.Values.image
    "nodes" (print "dhow.dev/site: shop-" $shop) "ports" "") }}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: tick-{{ $shop }}, annotations: {dhow.dev/run-offline: "true"}}
{{- include "tick" (printf "kubernetes.io/hostname: till-%s2" $shop) }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata: {name: ledger}
spec: {internalTrafficPolicy: Local, selector: {app: ledger}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: book}
spec: {selector: {app: book}, ports: [{port: 80, targetPort: 8080}]}
{{- end }}
